//! Busy trees: a tree that is being written is compared once per period, not in every rotation.
//!
//! Such a tree nearly always differs from its partner's by the writes in flight, which replication
//! delivers anyway. A rotation skips a pair only if all of these hold (V5):
//!
//! - The pair's exchange has completed in this period and view, and nothing since suggests that a
//!   side has missed writes, as a suspicion, a reconnection or a full disk would.
//! - The tree was written since the previous rotation began.
//! - The shard is still being written, which it watches for a moment before the rotation. So the
//!   end of a load delays repair only by that moment.

use alloc::collections::BTreeSet;
use core::mem;

use crate::{id::NodeId, merkle::TreeId, replica::repair::anti_entropy::exchange::Pair};

/// The pairs that a rotation skips because their tree is being written.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct BusyTrees {
    /// The pairs that need no further exchange in this period while their tree is busy.
    compared: BTreeSet<Pair>,
    /// The trees that are busy in this rotation.
    busy: BTreeSet<TreeId>,
    /// The trees that were written since `busy` was determined.
    written: BTreeSet<TreeId>,
    /// Whether the next rotation has been delayed to watch for writes.
    is_watching: bool,
}

impl BusyTrees {
    /// Records a completed exchange. Returns whether it is the first, which begins a period.
    pub(super) fn insert(&mut self, pair: Pair) -> bool {
        let is_first = self.compared.is_empty();
        self.compared.insert(pair);
        is_first
    }

    pub(super) fn note_write(&mut self, tree: TreeId) {
        if !self.compared.is_empty() {
            self.written.insert(tree);
        }
    }

    /// Makes all pairs with a partner due, because either side may have missed writes.
    pub(crate) fn forget_partner(&mut self, partner: NodeId) {
        self.compared.retain(|pair| pair.partner != partner);
    }

    /// Makes all pairs due.
    pub(crate) fn end_period(&mut self) {
        *self = Self::default();
    }

    /// Determines the busy trees of the next rotation. Returns `false` if the caller must first
    /// watch for writes, and then call again.
    pub(super) fn maybe_begin_rotation(&mut self) -> bool {
        let written = mem::take(&mut self.written);
        if mem::take(&mut self.is_watching) && !written.is_empty() {
            self.busy.extend(written);
            return true;
        }
        self.busy = written;
        self.is_watching = !self.busy.is_empty();
        !self.is_watching
    }

    /// Returns whether this rotation skips the pair.
    pub(super) fn skips(&self, pair: Pair) -> bool {
        self.busy.contains(&pair.tree) && self.compared.contains(&pair)
    }
}
