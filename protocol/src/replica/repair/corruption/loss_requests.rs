//! Pending operator requests to accept the loss of a corrupt record (rule W1).

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    id::{NodeId, RequestId},
    key::RecordKey,
    replica::coordinator::reply_to::ReplyTo,
    ring::view::Epoch,
};

/// The pending accept-loss requests, by request id.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct LossRequests(BTreeMap<RequestId, LossRequest>);

/// A pending accept-loss request.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct LossRequest {
    pub(crate) reply_to: ReplyTo,
    pub(crate) key: RecordKey,
    /// The epoch in which the owners in `lost` responded.
    epoch: Epoch,
    /// The other owners whose copies are corrupt too.
    lost: Vec<NodeId>,
    /// Whether the corruption mark has been cleared, so that the response only awaits the fsync.
    pub(crate) is_written: bool,
}

impl LossRequests {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_full(&self, max: usize) -> bool {
        self.0.len() >= max
    }

    pub(crate) fn contains(&self, id: RequestId) -> bool {
        self.0.contains_key(&id)
    }

    pub(crate) fn get(&self, id: RequestId) -> Option<&LossRequest> {
        self.0.get(&id)
    }

    pub(crate) fn insert(
        &mut self,
        id: RequestId,
        reply_to: ReplyTo,
        key: RecordKey,
        epoch: Epoch,
    ) {
        let request = LossRequest { reply_to, key, epoch, lost: Vec::new(), is_written: false };
        self.0.insert(id, request);
    }

    pub(crate) fn remove(&mut self, id: RequestId) -> Option<LossRequest> {
        self.0.remove(&id)
    }

    /// Returns whether a request for `key` is pending.
    pub(crate) fn awaits(&self, key: &RecordKey) -> bool {
        self.0.values().any(|request| request.key == *key)
    }

    /// Returns the distinct keys of the requests that have not cleared their mark yet.
    pub(crate) fn open_keys(&self) -> Vec<RecordKey> {
        let open = self.0.values().filter(|request| !request.is_written);
        let keys: BTreeSet<&RecordKey> = open.map(|request| &request.key).collect();
        keys.into_iter().cloned().collect()
    }

    /// Returns the requests for `key` that have not cleared its mark yet.
    pub(crate) fn open_for(&self, key: &RecordKey) -> Vec<RequestId> {
        let open = self.0.iter().filter(|(_, known)| known.key == *key && !known.is_written);
        open.map(|(id, _)| *id).collect()
    }

    /// Records that the request has cleared the corruption mark.
    pub(crate) fn set_written(&mut self, id: RequestId) {
        if let Some(request) = self.0.get_mut(&id) {
            request.is_written = true;
        }
    }

    /// Records that an owner's copy is corrupt too, discarding responses from other epochs.
    pub(crate) fn add_lost(&mut self, key: &RecordKey, owner: NodeId, epoch: Epoch) {
        for request in self.0.values_mut().filter(|known| known.key == *key) {
            if request.epoch != epoch {
                (request.epoch, request.lost) = (epoch, Vec::new());
            }
            if !request.lost.contains(&owner) {
                request.lost.push(owner);
            }
        }
    }

    /// Discards the owners' responses after the local copy was corrupted again. The owners may have
    /// received the newly lost writes since they responded.
    pub(crate) fn forget_responses(&mut self, key: &RecordKey) {
        let of_key = self.0.values_mut().filter(|known| known.key == *key);
        of_key.for_each(|known| known.lost.clear());
    }
}

impl LossRequest {
    /// Returns whether `owner` has reported a corrupt copy in `epoch`.
    pub(crate) fn has_lost(&self, owner: NodeId, epoch: Epoch) -> bool {
        self.epoch == epoch && self.lost.contains(&owner)
    }
}
