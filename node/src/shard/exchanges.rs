//! Anti-entropy status: the outcomes and times of a shard's Merkle tree exchanges. They are tracked
//! here because the core has no clock.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use cartwheel_protocol::{Compared, TreeId};
use parking_lot::Mutex;

/// A shard's anti-entropy status, readable from other threads.
#[derive(Debug, Default)]
pub(crate) struct Exchanges {
    /// Number of exchanges in a full anti-entropy cycle: one per tree and peer.
    rotation: AtomicU64,
    /// Number of partitions whose Merkle trees are still being built.
    left: AtomicU64,
    /// Number of exchanges whose trees are known to be equal.
    equal: AtomicU64,
    trees: Mutex<BTreeMap<TreeId, TreeExchanges>>,
}

/// Exchange statistics of one Merkle tree since the node started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TreeExchanges {
    /// End of the last exchange that compared the whole tree.
    pub(crate) last: Instant,
    /// Number of keys that were found to differ.
    pub(crate) repaired: u64,
}

impl Exchanges {
    /// Resets the status for a new view, which may have different owners. `left`, the number of
    /// partitions to scan, is stored first so that a thread that sees the new `rotation` cannot
    /// mistake unbuilt trees for complete ones.
    pub(crate) fn adopted(&self, rotation: usize, left: usize) {
        self.building(left);
        self.set_equal(0);
        self.rotation.store(rotation as u64, Ordering::Release);
    }

    /// Sets the number of exchanges whose trees are known to be equal.
    pub(crate) fn set_equal(&self, equal: usize) {
        self.equal.store(equal as u64, Ordering::Release);
    }

    /// Sets the number of partitions whose trees are still being built.
    pub(crate) fn building(&self, left: usize) {
        self.left.store(left as u64, Ordering::Relaxed);
    }

    /// Records the outcome of an exchange. Abandoned exchanges are ignored.
    pub(crate) fn ended(&self, tree: TreeId, outcome: Compared, now: Instant) {
        let repaired = match outcome {
            Compared::Equal => 0,
            Compared::Differed(keys) => keys.into(),
            Compared::Missed => return,
        };
        let mut trees = self.trees.lock();
        let seen = trees.entry(tree).or_insert(TreeExchanges { last: now, repaired: 0 });
        seen.last = now;
        seen.repaired += repaired;
    }

    /// Returns the number of exchanges in a full cycle, and how many of their tree pairs are known
    /// to be equal.
    pub(crate) fn equal(&self) -> (u64, u64) {
        let rotation = self.rotation.load(Ordering::Acquire);
        (rotation, rotation.min(self.equal.load(Ordering::Acquire)))
    }

    /// Returns the number of partitions whose trees are still being built.
    pub(crate) fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Returns the time since the tree's last exchange and the total number of differing keys
    /// found.
    pub(crate) fn of(&self, tree: TreeId) -> Option<(Duration, u64)> {
        self.trees.lock().get(&tree).map(|seen| (seen.last.elapsed(), seen.repaired))
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::key::Partition;

    use super::*;

    const TREE: TreeId = TreeId { partition: Partition(3), n: 3 };

    #[test]
    fn repaired_keys_add_up_and_missed_exchanges_do_not_count() {
        let exchanges = Exchanges::default();
        let now = Instant::now();
        exchanges.ended(TREE, Compared::Missed, now);
        assert!(exchanges.of(TREE).is_none());
        exchanges.ended(TREE, Compared::Differed(2), now);
        exchanges.ended(TREE, Compared::Equal, now);
        exchanges.ended(TREE, Compared::Differed(3), now);
        assert_eq!(exchanges.of(TREE).map(|(_, repaired)| repaired), Some(5));
    }
}
