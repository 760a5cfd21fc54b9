//! The barrier: makes every write that was acknowledged before it durable on all its owners, while
//! clients go on writing (rule B1).
//!
//! The caller's [`Barrier`] has every shard of every listed node run four *passes*. Each begins
//! when all shards have finished the one before, and ends with an fsync.
//!
//! 1. An empty pass. All shards now have the same single layout, so a copy is dropped only after an
//!    owner in that layout has stored it (H1).
//! 2. Every shard pushes its hints. Each earlier write is now on at least one owner.
//! 3. Every owner pushes the records that another owner may lack. Each write is now on all owners.
//! 4. An empty pass, because the Merkle trees of the third also covered unsynced writes.
//!
//! A pass visits each record once, so later writes cannot keep it from finishing. Requests in
//! flight need not end: a coordinator stores a write in the step that begins it.
//!
//! A restart, a layout change and a corrupt record can each undo the work of a pass. They end the
//! shard's *session*, and the barrier begins again. A view bump does not.

mod pass;
pub(crate) mod passes;

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::{Incarnation, NodeId},
    ring::view::ViewId,
};

/// The passes of a barrier, in order.
const PASSES: [PassScope; 4] =
    [PassScope::Nothing, PassScope::Hints, PassScope::Everything, PassScope::Nothing];

/// The caller's side of a barrier. Any number of barriers may run at once.
///
/// The caller polls all listed nodes in rounds that do not overlap. In each round it gives
/// [`Barrier::request`], if any, to every shard as [`crate::Input::Barrier`], then reads that
/// shard's [`crate::Replica::barrier_status`], and passes the results to [`Barrier::observe`].
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Barrier {
    /// The index of the current pass in `PASSES`.
    pass: usize,
    /// Whether every shard has accepted the request for the current pass.
    is_requested: bool,
    /// The statuses after the last request that every shard accepted.
    accepted: Vec<BarrierStatus>,
}

/// The records that a pass pushes to their owners. Each scope includes those before it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum PassScope {
    /// No records: the pass is only an fsync.
    Nothing,
    /// The records that the node does not own.
    Hints,
    /// All records.
    Everything,
}

/// The state of one shard's passes, which it numbers from 1.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
pub struct BarrierStatus {
    /// The shard's node.
    pub node: NodeId,
    /// The node's process.
    pub incarnation: Incarnation,
    /// The shard's view.
    pub view: ViewId,
    /// The number of nodes that the view lists.
    pub listed: usize,
    /// The first pass of the session. `None` if the shard has accepted no request since it started,
    /// changed its layout or found a corrupt record.
    pub session: Option<u64>,
    /// The pass that serves the last accepted request.
    pub requested: u64,
    /// The last finished pass.
    pub finished: u64,
    /// An owner whose response to the current pass is overdue.
    pub overdue: Option<NodeId>,
}

impl Barrier {
    /// Returns the pass to request in the next round, or `None` if the round only reads statuses.
    pub fn request(&self) -> Option<PassScope> {
        (!self.is_requested).then_some(self.scope())
    }

    /// Returns the scope of the current pass.
    pub fn scope(&self) -> PassScope {
        PASSES[self.pass]
    }

    /// Returns whether all shards have accepted the first request since the barrier last began.
    pub fn has_begun(&self) -> bool {
        !self.accepted.is_empty()
    }

    /// Takes the statuses of a round, and returns whether the barrier is complete. They MUST be
    /// grouped by node, include all shards of each, and have the same order in every round. A round
    /// that lacks a node changes nothing.
    pub fn observe(&mut self, statuses: &[BarrierStatus]) -> bool {
        let Some(first) = statuses.first() else { return false };
        let epoch = self.accepted.first().unwrap_or(first).view.epoch();
        if statuses.iter().any(|status| status.session.is_none() || status.view.epoch() != epoch) {
            *self = Self::default();
            return false;
        }
        if statuses.chunk_by(|left, right| left.node == right.node).count() != first.listed {
            return false;
        }

        // Earlier progress is void if a shard has restarted or begun another session.
        let session = |status: &BarrierStatus| (status.node, status.incarnation, status.session);
        if self.has_begun() && !statuses.iter().map(session).eq(self.accepted.iter().map(session)) {
            *self = Self::default();
            return false;
        }

        if !self.is_requested {
            self.accepted = statuses.to_vec();
            self.is_requested = true;
        }
        if self.unfinished(statuses).next().is_some() {
            return false;
        }

        if self.pass + 1 == PASSES.len() {
            return true;
        }
        self.pass += 1;
        self.is_requested = false;
        false
    }

    /// Returns those of a round's statuses whose shards have yet to finish the requested pass.
    ///
    /// A shard must also have adopted the view bumps from before that request. Its next pass then
    /// ignores an old acknowledgement for a record that has since been corrupted and repaired (W1).
    pub fn unfinished<'a>(
        &'a self,
        statuses: &'a [BarrierStatus],
    ) -> impl Iterator<Item = &'a BarrierStatus> {
        let newest = self.accepted.iter().map(|status| status.view).max();
        statuses.iter().zip(&self.accepted).filter_map(move |(now, accepted)| {
            (now.finished < accepted.requested || Some(now.view) < newest).then_some(now)
        })
    }
}

impl fmt::Display for PassScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nothing => "nothing",
            Self::Hints => "hints",
            Self::Everything => "everything",
        })
    }
}
