//! Availability: which buckets have no quorum while a node cannot reach some of its peers (rule
//! I7).
//!
//! This is a dry run of the coordinator's own state machines, in which every reachable node
//! responds. Slots, fallbacks, zones and joint views therefore count as they do for a request.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    bucket::Bucket,
    id::NodeId,
    key::{Key, Partition, RecordKey},
    message::{ReadResult, Sender},
    replica::coordinator::quorum::{read::Get, write::Put},
    requests::{
        request::Access,
        validate::{Placement, default_quorum},
    },
    ring::view::View,
    versions::object::Object,
};

/// One member's links to its peers.
#[derive(Clone, Copy, Debug)]
pub struct Connectivity<'a> {
    /// The member.
    pub me: NodeId,
    /// Its view.
    pub view: &'a View,
    /// The peers from which it gets no response.
    pub unreachable: &'a BTreeSet<NodeId>,
    /// Its [`Config::fallbacks`](crate::Config::fallbacks).
    pub fallbacks: bool,
}

impl<'a> Connectivity<'a> {
    /// Returns the open buckets in which reads or writes of some keys miss the default quorum
    /// because of the unreachable peers. The quorum is strict in buckets of atomic registers.
    ///
    /// Only the requests that this member coordinates count. Those that it forwards depend on the
    /// links of the owner.
    pub fn buckets_without_quorum(&self, access: Access) -> Vec<&'a Bucket> {
        if self.unreachable.is_empty() {
            return Vec::new();
        }
        let mut outcomes = BTreeMap::new();
        let lacks_quorum = |bucket: &&Bucket| {
            let quorum = default_quorum(bucket, access, bucket.is_atomic);
            let settings = (bucket.n, quorum, bucket.spread, bucket.is_atomic);
            *outcomes.entry(settings).or_insert_with(|| self.lacks_quorum(bucket, access, quorum))
        };
        let open = self.view.layout().live_buckets().filter(|bucket| !bucket.is_closed());
        open.filter(lacks_quorum).collect()
    }

    fn lacks_quorum(&self, bucket: &Bucket, access: Access, quorum: u8) -> bool {
        let Self { view, .. } = self;
        let n = bucket.n;
        let mut tried = BTreeSet::new();
        let misses_owner = |at: &Partition| view.all_owners(*at, n).any(|node| !self.reaches(node));
        let affected = view.partitions().iter().filter(misses_owner);
        affected
            .filter(|at| self.coordinates(*at, n))
            .filter(|at| tried.insert((view.owners(*at, n), view.next_owners(*at, n))))
            .any(|partition| {
                let key = RecordKey { partition, key: Key::new(bucket.name.clone(), []) };
                let placement = Placement { key, bucket, quorum };
                match access {
                    Access::Read => !self.can_read(placement),
                    Access::Write => !self.can_write(placement),
                }
            })
    }

    fn can_write(&self, placement: Placement<'_>) -> bool {
        let Self { view, .. } = self;
        let sender = |node| Sender { node, view: view.id() };
        let strict = placement.bucket.is_atomic;
        let fallbacks = self.reachable_fallbacks(&placement);
        let mut put = Put::new(placement, Object::new(), view, strict);
        for owner in put.missing().filter(|owner| self.reaches(*owner)).collect::<Vec<_>>() {
            put.count(sender(owner), owner, view);
        }
        for fallback in fallbacks {
            if put.has_quorum(view) {
                break;
            }
            if let Some(&slot) = put.slots_needing_fallback(view).first() {
                put.add_fallback(slot, fallback);
                put.count(sender(fallback), slot, view);
            }
        }
        put.has_quorum(view)
    }

    fn can_read(&self, placement: Placement<'_>) -> bool {
        let Self { view, .. } = self;
        let strict = placement.bucket.is_atomic;
        let fallbacks = self.reachable_fallbacks(&placement);
        let mut get = Get::new(placement, view, strict, false);
        for owner in get.missing_owners().filter(|owner| self.reaches(*owner)).collect::<Vec<_>>() {
            get.count(owner, ReadResult::Absent, view.id());
        }
        for fallback in fallbacks {
            if get.has_quorum() || strict {
                break;
            }
            get.add_fallback(fallback);
            get.count(fallback, ReadResult::Absent, view.id());
        }
        get.has_quorum()
    }

    fn reachable_fallbacks(&self, Placement { key, bucket, .. }: &Placement<'_>) -> Vec<NodeId> {
        let fallbacks = self.view.fallbacks(key.partition, bucket.n);
        fallbacks.filter(|node| self.fallbacks && self.reaches(*node)).collect()
    }

    /// Returns whether the member is an owner, or reaches no owner to forward to (F1).
    fn coordinates(&self, partition: Partition, n: u8) -> bool {
        self.view.owns(self.me, partition, n)
            || !self.view.owners(partition, n).iter().any(|owner| self.reaches(*owner))
    }

    fn reaches(&self, node: NodeId) -> bool {
        !self.unreachable.contains(&node)
    }
}
