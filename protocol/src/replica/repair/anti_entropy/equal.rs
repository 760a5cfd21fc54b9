//! Equal pairs: the trees that are known to equal a partner's, and that a rotation therefore skips.
//!
//! Two equal trees can only come to differ if one of them changes. Its owner then forgets the pair
//! and compares it in its next rotation, as it does with all pairs after a restart or in a new
//! view. Skipping the others delays no repair.
//!
//! Each rotation still rechecks one equal tree per partner, in turn. That message also reveals a
//! dead connection to an idle peer, long before its heartbeat times out.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::{id::NodeId, merkle::TreeId, replica::repair::anti_entropy::exchange::Pair};

/// The pairs whose last comparison found equal roots, and whose local tree has not changed since.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct EqualPairs {
    pairs: BTreeSet<Pair>,
    /// The equal tree that this rotation rechecks with each partner.
    rechecks: BTreeMap<NodeId, TreeId>,
}

impl EqualPairs {
    pub(super) fn insert(&mut self, pair: Pair) {
        self.pairs.insert(pair);
    }

    pub(super) fn forget(&mut self, pair: Pair) {
        self.pairs.remove(&pair);
    }

    /// Forgets all pairs of a tree that has changed.
    pub(super) fn forget_tree(&mut self, tree: TreeId) {
        let with = |partner| Pair { tree, partner: NodeId(partner) };
        while let Some(pair) = self.pairs.range(with(0)..=with(u64::MAX)).next().copied() {
            self.pairs.remove(&pair);
        }
    }

    /// Advances each partner's recheck to its next equal tree, or wraps around to its first.
    pub(super) fn begin_rotation(&mut self) {
        let previous = core::mem::take(&mut self.rechecks);
        let is_later = |pair: &&Pair| Some(&pair.tree) > previous.get(&pair.partner);
        for pair in self.pairs.iter().filter(is_later).chain(&self.pairs) {
            self.rechecks.entry(pair.partner).or_insert(pair.tree);
        }
    }

    /// Returns whether this rotation compares the pair.
    pub(super) fn is_due(&self, pair: Pair) -> bool {
        !self.pairs.contains(&pair) || self.rechecks.get(&pair.partner) == Some(&pair.tree)
    }

    pub(super) fn len(&self) -> usize {
        self.pairs.len()
    }
}
