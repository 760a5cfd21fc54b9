//! Pending operator requests to accept the loss of a corrupt record (rule W1).

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    id::{NodeId, RequestId},
    key::RecordKey,
    layout::view::Era,
    requests::reply_to::ReplyTo,
};

/// The table, by request.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct LossRequests(BTreeMap<RequestId, LossRequest>);

/// One request.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct LossRequest {
    pub(crate) reply_to: ReplyTo,
    pub(crate) key: RecordKey,
    /// The era in which the owners in `lost` answered.
    era: Era,
    /// The owners whose copies are damaged too.
    lost: Vec<NodeId>,
    /// Whether the mark is gone; the client is told when that is durable.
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

    pub(crate) fn insert(&mut self, id: RequestId, reply_to: ReplyTo, key: RecordKey, era: Era) {
        let request = LossRequest { reply_to, key, era, lost: Vec::new(), is_written: false };
        self.0.insert(id, request);
    }

    pub(crate) fn remove(&mut self, id: RequestId) -> Option<LossRequest> {
        self.0.remove(&id)
    }

    /// Whether the loss of this record is to be accepted.
    pub(crate) fn awaits(&self, key: &RecordKey) -> bool {
        self.0.values().any(|request| request.key == *key)
    }

    /// The records whose marks are still there, each once.
    pub(crate) fn open_keys(&self) -> Vec<RecordKey> {
        let open = self.0.values().filter(|request| !request.is_written);
        let keys: BTreeSet<&RecordKey> = open.map(|request| &request.key).collect();
        keys.into_iter().cloned().collect()
    }

    /// The requests for a record whose mark is still there.
    pub(crate) fn open_for(&self, key: &RecordKey) -> Vec<RequestId> {
        let open = self.0.iter().filter(|(_, known)| known.key == *key && !known.is_written);
        open.map(|(id, _)| *id).collect()
    }

    /// Notes that the mark is gone.
    pub(crate) fn set_written(&mut self, id: RequestId) {
        if let Some(request) = self.0.get_mut(&id) {
            request.is_written = true;
        }
    }

    /// Notes that an owner's copy is damaged too. Answers of another era do not count.
    pub(crate) fn add_lost(&mut self, key: &RecordKey, owner: NodeId, era: Era) {
        for request in self.0.values_mut().filter(|known| known.key == *key) {
            if request.era != era {
                (request.era, request.lost) = (era, Vec::new());
            }
            if !request.lost.contains(&owner) {
                request.lost.push(owner);
            }
        }
    }

    /// Forgets what owners have told of a record: the own copy is damaged once more, and they may
    /// have taken in since what is lost now.
    pub(crate) fn forget_answers(&mut self, key: &RecordKey) {
        let of_key = self.0.values_mut().filter(|known| known.key == *key);
        of_key.for_each(|known| known.lost.clear());
    }
}

impl LossRequest {
    /// Whether the owner has told in this era that its copy is damaged too.
    pub(crate) fn has_lost(&self, owner: NodeId, era: Era) -> bool {
        self.era == era && self.lost.contains(&owner)
    }
}
