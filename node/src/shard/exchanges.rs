//! Anti-entropy status: the outcomes and times of a shard's Merkle tree exchanges. They are tracked
//! here because the core has no clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use cartwheel_protocol::{Compared, TreeId, id::NodeId, key::Partition};

/// A Merkle tree and the replica that it is compared with.
type Pair = (TreeId, NodeId);

/// A shard's anti-entropy status, readable from other threads.
#[derive(Debug, Default)]
pub(crate) struct Exchanges {
    /// Number of exchanges in a full anti-entropy cycle: one per tree and peer.
    rotation: AtomicU64,
    /// Number of partitions whose Merkle trees are still being built.
    left: AtomicU64,
    outcomes: Mutex<Outcomes>,
}

#[derive(Debug, Default)]
struct Outcomes {
    /// Pairs whose last exchange found equal trees. A write to the partition removes its pairs.
    equal: BTreeSet<Pair>,
    trees: BTreeMap<TreeId, TreeExchanges>,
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
    fn outcomes(&self) -> MutexGuard<'_, Outcomes> {
        self.outcomes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resets the status for a new view, which may have different owners. `left`, the number of
    /// partitions to scan, is stored first so that a thread that sees the new `rotation` cannot
    /// mistake unbuilt trees for complete ones.
    pub(crate) fn adopted(&self, rotation: usize, left: usize) {
        self.building(left);
        self.rotation.store(rotation as u64, Ordering::Release);
        self.outcomes().equal.clear();
    }

    /// Records writes to these partitions, whose trees are then no longer known to be equal.
    pub(crate) fn wrote(&self, partitions: impl Iterator<Item = Partition>) {
        let mut outcomes = self.outcomes();
        for partition in partitions {
            let tree = |n| TreeId { partition, n };
            let pairs = (tree(0), NodeId(0))..=(tree(u8::MAX), NodeId(u64::MAX));
            while let Some(pair) = outcomes.equal.range(pairs.clone()).next().copied() {
                outcomes.equal.remove(&pair);
            }
        }
    }

    /// Sets the number of partitions whose trees are still being built.
    pub(crate) fn building(&self, left: usize) {
        self.left.store(left as u64, Ordering::Relaxed);
    }

    /// Records the outcome of an exchange. Abandoned exchanges are ignored.
    pub(crate) fn ended(&self, (tree, with): Pair, outcome: Compared, now: Instant) {
        let mut outcomes = self.outcomes();
        let repaired = match outcome {
            Compared::Equal => {
                outcomes.equal.insert((tree, with));
                0
            }
            Compared::Differed(keys) => {
                outcomes.equal.remove(&(tree, with));
                keys.into()
            }
            Compared::Missed => return,
        };
        let seen = outcomes.trees.entry(tree).or_insert(TreeExchanges { last: now, repaired: 0 });
        seen.last = now;
        seen.repaired += repaired;
    }

    /// Returns the number of exchanges in a full cycle, and how many of their tree pairs are known
    /// to be equal.
    pub(crate) fn equal(&self) -> (u64, u64) {
        let rotation = self.rotation.load(Ordering::Acquire);
        (rotation, rotation.min(self.outcomes().equal.len() as u64))
    }

    /// Returns the number of partitions whose trees are still being built.
    pub(crate) fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Returns the time since the tree's last exchange and the total number of differing keys
    /// found.
    pub(crate) fn of(&self, tree: TreeId) -> Option<(Duration, u64)> {
        let outcomes = self.outcomes();
        outcomes.trees.get(&tree).map(|seen| (seen.last.elapsed(), seen.repaired))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TREE: TreeId = TreeId { partition: Partition(3), n: 3 };

    const WITH: NodeId = NodeId(7);

    #[test]
    fn equal_trees_count_once_each_until_their_partition_is_written_to() {
        let exchanges = Exchanges::default();
        let now = Instant::now();
        exchanges.adopted(3, 5);
        assert_eq!(exchanges.left(), 5, "the trees are still being built");
        let other = TreeId { partition: Partition(4), n: 3 };
        for pair in [(TREE, WITH), (TREE, WITH), (TREE, NodeId(8)), (other, WITH)] {
            exchanges.ended(pair, Compared::Equal, now);
        }
        assert_eq!(exchanges.equal(), (3, 3));
        exchanges.wrote([Partition(3)].into_iter());
        assert_eq!(exchanges.equal(), (3, 1));
        exchanges.ended((other, WITH), Compared::Missed, now);
        assert_eq!(exchanges.equal(), (3, 1), "a missed exchange is ignored");
        exchanges.ended((other, WITH), Compared::Differed(2), now);
        assert_eq!(exchanges.equal(), (3, 0));
        exchanges.ended((other, WITH), Compared::Equal, now);
        exchanges.adopted(3, 0);
        assert_eq!(exchanges.equal(), (3, 0), "there may be other owners");
    }

    #[test]
    fn repaired_keys_add_up_and_missed_exchanges_do_not_count() {
        let exchanges = Exchanges::default();
        let now = Instant::now();
        exchanges.ended((TREE, WITH), Compared::Missed, now);
        assert!(exchanges.of(TREE).is_none());
        exchanges.ended((TREE, WITH), Compared::Differed(2), now);
        exchanges.ended((TREE, WITH), Compared::Equal, now);
        exchanges.ended((TREE, WITH), Compared::Differed(3), now);
        assert_eq!(exchanges.of(TREE).map(|(_, repaired)| repaired), Some(5));
    }
}
