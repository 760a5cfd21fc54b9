//! An owner's Merkle trees, kept in memory and updated by every write (paper §4.7).
//!
//! An owner has a tree for each partition and each replication factor for which it owns the
//! partition in some layout of its view. Never-written, absent and corrupt records contribute
//! nothing, and neither does node-local metadata. A branch's hash is the sum of its records'
//! digests, which is as good as a hash of hashes unless an adversary crafts collisions.
//!
//! At startup, and for newly owned partitions, trees are built by a scan ([`super::tree_scan`]). A
//! write behind the scan's cursor updates the unfinished tree, and a write ahead of it is picked up
//! by the scan.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::ops::Bound;

use crate::{
    id::NodeId,
    key::{Key, Partition, RecordKey, Shard},
    merkle::{Branch, KeptTrees, Sum, Tree, TreeId},
    replica::repair::anti_entropy::{busy::BusyTrees, equal::EqualPairs},
    ring::view::View,
};

/// The trees of a shard.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Trees {
    complete: BTreeMap<TreeId, Tree>,
    /// The partitions to be scanned.
    queue: BTreeSet<Partition>,
    scan: Option<Scan>,
    /// The partition most recently queued for a periodic rescan.
    rescanned: Option<Partition>,
    /// Every change of a complete tree removes its pairs from here.
    pub(super) equal: EqualPairs,
    /// Every write to a tree is noted here.
    pub(crate) busy: BusyTrees,
}

/// A scan of one partition, which builds its trees.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Scan {
    partition: Partition,
    /// The last key that was scanned: it and all before it are in the trees.
    cursor: Option<Key>,
    /// The unfinished trees, by replication factor.
    trees: BTreeMap<u8, Tree>,
}

/// The assignment of trees to nodes. Only owners have trees, because a fallback's copies are hints.
#[derive(Clone, Copy)]
pub(crate) struct TreeOwners<'a> {
    pub(crate) view: &'a View,
    pub(crate) me: NodeId,
}

impl<'a> TreeOwners<'a> {
    fn has_tree(self, node: NodeId, id: TreeId) -> bool {
        mutant!(ExchangeWithFallbacks, return true);
        self.view.owns(node, id.partition, id.n)
    }

    /// Returns the ids of this node's trees for `partition`.
    fn own_of(self, partition: Partition) -> impl Iterator<Item = TreeId> + 'a {
        let sizes = self.view.layout().sizes().into_iter();
        let ids = sizes.map(move |n| TreeId { partition, n });
        ids.filter(move |id| self.has_tree(self.me, *id))
    }

    /// Returns the ids of this node's trees in `shard`.
    pub(crate) fn own(self, shard: Shard) -> impl Iterator<Item = TreeId> + 'a {
        let mine = self.view.partitions().iter().filter(move |p| shard.holds(*p));
        mine.flat_map(move |partition| self.own_of(partition))
    }

    /// Returns the nodes to compare a tree with, sorted. A node that is catching up is excluded
    /// until the layout change finishes, because it fetches the whole partition anyway.
    pub(crate) fn partners(self, id: TreeId) -> Vec<NodeId> {
        let TreeId { partition, n } = id;
        let catches_up = |node: NodeId| self.view.must_catch_up(node, partition, n);
        if catches_up(self.me) {
            return Vec::new();
        }
        let mut partners = self.view.owners(partition, n).to_vec();
        partners.extend_from_slice(self.view.next_owners(partition, n).unwrap_or_default());
        mutant!(ExchangeWithFallbacks, partners.extend(self.view.fallbacks(partition, n)));
        partners.retain(|node| *node != self.me && !catches_up(*node));
        partners.sort_unstable();
        partners.dedup();
        partners
    }
}

impl Trees {
    /// Restores a shard's trees from those saved at the last clean shutdown.
    pub(crate) fn from_kept(kept: &KeptTrees, shard: Shard) -> Self {
        let own = kept.0.iter().filter(|(id, _)| shard.holds(id.partition));
        Self { complete: own.cloned().collect(), ..Self::default() }
    }

    /// Returns the trees to save at shutdown: those that are complete and need no rebuild.
    pub(crate) fn into_kept(mut self) -> KeptTrees {
        self.queue.extend(self.scan.map(|scan| scan.partition));
        self.complete.retain(|id, _| !self.queue.contains(&id.partition));
        KeptTrees(self.complete.into_iter().collect())
    }

    /// Drops the trees of partitions that the node does not own any more, and queues those that it
    /// newly owns. A tree belongs to its partition and not to a view, so all others stay,
    /// unfinished ones too.
    pub(crate) fn retain_owned(&mut self, owned: &BTreeSet<TreeId>) {
        let first = |partition| TreeId { partition, n: 0 };
        let last = |partition| TreeId { partition, n: u8::MAX };
        let sizes = |partition| owned.range(first(partition)..=last(partition)).map(|id| id.n);
        self.complete.retain(|id, _| owned.contains(id));
        self.queue.retain(|partition| sizes(*partition).next().is_some());
        let is_valid = |scan: &Scan| scan.trees.keys().copied().eq(sizes(scan.partition));
        self.scan = self.scan.take().filter(is_valid);
        let scanned = self.scan.as_ref().map(|scan| scan.partition);
        let is_missing =
            |id: &&TreeId| !self.complete.contains_key(id) && Some(id.partition) != scanned;
        self.queue.extend(owned.iter().filter(is_missing).map(|id| id.partition));
    }

    /// Queues a rebuild of a partition's trees. Returns `false` if it was already queued.
    pub(crate) fn queue(&mut self, partition: Partition) -> bool {
        self.queue.insert(partition)
    }

    /// Returns whether a record contributes to a tree, complete or not.
    pub(crate) fn counts(&mut self, key: &RecordKey, n: u8) -> bool {
        self.trees_of(key, n).next().is_some()
    }

    /// Replaces the contribution of a record that [counts](Self::counts).
    pub(crate) fn update(&mut self, key: &RecordKey, n: u8, depth: u8, before: Sum, after: Sum) {
        let leaf = Branch::of(&key.key, depth).digits;
        for tree in self.trees_of(key, n) {
            tree.replace(leaf, before, after);
        }
        let id = TreeId { partition: key.partition, n };
        self.equal.forget_tree(id);
        self.busy.note_write(id);
    }

    /// Returns a record's complete tree, and its unfinished one if the scan has passed the record.
    fn trees_of(&mut self, key: &RecordKey, n: u8) -> impl Iterator<Item = &mut Tree> {
        let complete = self.complete.get_mut(&TreeId { partition: key.partition, n });
        let scan = self.scan.as_mut().filter(|scan| scan.partition == key.partition);
        let scan =
            scan.filter(|scan| scan.cursor.as_ref().is_some_and(|cursor| key.key <= *cursor));
        complete.into_iter().chain(scan.and_then(|scan| scan.trees.get_mut(&n)))
    }

    /// Returns the number of pairs of a tree and a partner that are known to be equal.
    pub(crate) fn equal_pairs(&self) -> usize {
        self.equal.len()
    }

    /// Returns the tree `id` if it is complete.
    pub(crate) fn tree(&self, id: TreeId) -> Option<&Tree> {
        self.complete.get(&id)
    }

    /// Returns the ids of the complete trees after `id`, or of all if it is `None`.
    pub(crate) fn after(&self, id: Option<TreeId>) -> impl Iterator<Item = TreeId> + '_ {
        let from = id.map_or(Bound::Unbounded, Bound::Excluded);
        self.complete.range((from, Bound::Unbounded)).map(|(id, _)| *id)
    }

    /// The complete trees with their roots.
    pub(crate) fn roots(&self, depth: u8) -> impl Iterator<Item = (TreeId, Sum)> + '_ {
        self.complete.iter().map(move |(id, tree)| (*id, tree.sum(Branch::ROOT, depth)))
    }

    /// The number of partitions that are still to be scanned.
    pub(crate) fn left(&self) -> usize {
        self.queue.len() + usize::from(self.scan.is_some())
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.left() == 0
    }

    /// Queues the next partition in rotation, although its trees are complete.
    pub(crate) fn queue_rescan(&mut self) {
        let last = self.rescanned.map(|partition| TreeId { partition, n: u8::MAX });
        let next = self.after(last).next().or_else(|| self.after(None).next());
        self.rescanned = next.map(|id| id.partition);
        self.queue.extend(self.rescanned);
    }

    /// Returns the start of the scan's next page, dequeuing a partition if no scan is in progress.
    pub(crate) fn next_page(&mut self, owners: TreeOwners<'_>) -> Option<RecordKey> {
        if self.scan.is_none() {
            let partition = self.queue.pop_first()?;
            self.begin(owners, partition);
        }
        let scan = self.scan.as_ref()?;
        let partition = scan.partition;
        Some(match &scan.cursor {
            None => RecordKey::start_of(partition),
            Some(key) => RecordKey { partition, key: key.clone() }.successor(),
        })
    }

    fn begin(&mut self, owners: TreeOwners<'_>, partition: Partition) {
        let trees = owners.own_of(partition).map(|id| (id.n, Tree::default())).collect();
        self.scan = Some(Scan { partition, cursor: None, trees });
    }

    /// Adds a scanned record to its tree and advances the cursor. `found` is `None` if the record
    /// contributes nothing. Returns `false` if the key's partition is not being scanned.
    pub(crate) fn add_scanned(
        &mut self,
        key: RecordKey,
        depth: u8,
        found: Option<Scanned>,
    ) -> bool {
        let scan = self.scan.as_mut().filter(|scan| scan.partition == key.partition);
        let Some(scan) = scan else { return false };
        if let Some(Scanned { n, sum }) = found
            && let Some(tree) = scan.trees.get_mut(&n)
        {
            let leaf = Branch::of(&key.key, depth).digits;
            tree.replace(leaf, Sum::default(), sum);
        }
        scan.cursor = Some(key.key);
        true
    }

    /// Advances the scan to partition `below`, completing the trees of the partitions that it
    /// passes.
    pub(crate) fn pass_below(&mut self, owners: TreeOwners<'_>, below: Partition) {
        while let Some(Scan { partition, .. }) = self.scan
            && partition < below
        {
            for (n, tree) in self.scan.take().into_iter().flat_map(|scan| scan.trees) {
                let id = TreeId { partition, n };
                if self.complete.get(&id) != Some(&tree) {
                    self.equal.forget_tree(id);
                    self.complete.insert(id, tree);
                }
            }
            let after = (Bound::Excluded(partition), Bound::Included(below));
            let next = self.queue.range(after).next().copied();
            if let Some(next) = next {
                self.queue.remove(&next);
                self.begin(owners, next);
            }
        }
    }
}

/// A record that a scan has read.
pub(crate) struct Scanned {
    /// The replication factor of its bucket.
    pub(crate) n: u8,
    /// Its contribution to its leaf.
    pub(crate) sum: Sum,
}
