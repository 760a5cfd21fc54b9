//! Outcomes of a shard's exchanges of trees, with their times: the core has no clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use cartwheel_protocol::{Compared, TreeId, id::NodeId, key::Partition};

/// A tree, and the owner with which it is compared.
type Pair = (TreeId, NodeId);

/// State of a shard's exchanges that other threads may read.
#[derive(Debug, Default)]
pub(crate) struct Exchanges {
    /// Number of exchanges in a rotation: one for each tree and partner.
    rotation: AtomicU64,
    /// Number of partitions whose trees are not complete yet.
    left: AtomicU64,
    outcomes: Mutex<Outcomes>,
}

/// Outcomes of the exchanges.
#[derive(Debug, Default)]
struct Outcomes {
    /// Pairs whose last exchange found equal trees, unless the shard has written to the partition
    /// since.
    equal: BTreeSet<Pair>,
    trees: BTreeMap<TreeId, TreeExchanges>,
}

/// Exchanges of one tree since the node started.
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

    /// Notes that the shard has a new view, perhaps with other owners. `left` partitions are to be
    /// scanned. It is stored first, so that whoever sees the new rotation does not take trees for
    /// complete that have not been begun.
    pub(crate) fn adopted(&self, rotation: usize, left: usize) {
        self.building(left);
        self.rotation.store(rotation as u64, Ordering::Release);
        self.outcomes().equal.clear();
    }

    /// Notes that the shard has written to these partitions, so that their trees may differ again.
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

    /// Notes how many partitions' trees are not complete.
    pub(crate) fn building(&self, left: usize) {
        self.left.store(left as u64, Ordering::Relaxed);
    }

    /// Notes the end of an exchange. One that was given up says nothing.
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

    /// Number of exchanges in a rotation, and number of those whose trees are known to be equal.
    pub(crate) fn equal(&self) -> (u64, u64) {
        let rotation = self.rotation.load(Ordering::Acquire);
        (rotation, rotation.min(self.outcomes().equal.len() as u64))
    }

    /// Number of partitions whose trees are not complete.
    pub(crate) fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Time since the last exchange of a tree, and number of its keys that were found to differ.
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
        assert_eq!(exchanges.left(), 5, "its trees are not whole yet");
        let other = TreeId { partition: Partition(4), n: 3 };
        for pair in [(TREE, WITH), (TREE, WITH), (TREE, NodeId(8)), (other, WITH)] {
            exchanges.ended(pair, Compared::Equal, now);
        }
        assert_eq!(exchanges.equal(), (3, 3));
        exchanges.wrote([Partition(3)].into_iter());
        assert_eq!(exchanges.equal(), (3, 1));
        exchanges.ended((other, WITH), Compared::Missed, now);
        assert_eq!(exchanges.equal(), (3, 1), "a missed exchange says nothing");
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
