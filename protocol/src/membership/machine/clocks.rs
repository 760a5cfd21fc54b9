//! Clocks: the wall clocks of all listed nodes bound the floor of a reap round (T1).
//!
//! A floor binds as soon as a view with it is adopted, whether the round succeeds or not, and every
//! later view carries it: additions at or below it are refused. One from the future, because a
//! client or the node that reaps has a wrong clock, would refuse all additions until then. So
//! whoever raises a round first asks all listed nodes for their clocks, and raises no view whose
//! floor lies beyond the least of them. A clock that was read earlier in the period is behind at
//! most, which errs on the safe side.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};

use crate::{
    id::{AddId, NodeId},
    layout::{
        reap_page::ReapPage,
        view::{View, ViewId},
    },
    membership::{
        machine::Membership,
        message::MemberMessage,
        step::{MemberEffect, MemberEffects},
    },
    rules::Mutant,
};

/// The amount by which a floor may lie beyond the least clock, in milliseconds: an hour.
pub const CLOCK_MARGIN_MS: u64 = 3_600_000;

/// The clocks that were read in this period, and the reap round that waits for them.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Clocks {
    /// In milliseconds since 1970.
    known: BTreeMap<NodeId, u64>,
    wanted: Option<WantedRound>,
}

/// A reap round that a shard wants to begin.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct WantedRound {
    /// The view to raise.
    pub(super) above: ViewId,
    pub(super) page: Arc<ReapPage>,
    /// The newest add_id that goes with the page.
    pub(super) floor: Option<AddId>,
}

impl Membership {
    /// Forgets the clocks at the start of a period.
    pub(super) fn forget_clocks(&mut self) {
        self.clocks = Clocks::default();
    }

    /// Whether the clocks of all listed nodes allow a round's floor. If some are not known they are
    /// asked for, and the round goes on when they have come.
    pub(super) fn clocks_allow(
        &mut self,
        round: &WantedRound,
        view: &View,
        effects: &mut MemberEffects,
    ) -> bool {
        let Some(floor_ms) = round.floor.map(AddId::time_ms) else { return true };
        if floor_ms <= CLOCK_MARGIN_MS || self.config.rules.mutant(Mutant::FloorWithoutClock) {
            return true;
        }
        let listed = view.listed();
        let is_unknown = |node: &NodeId| !self.clocks.known.contains_key(node);
        let unknown: Vec<NodeId> = listed.iter().copied().filter(is_unknown).collect();
        if unknown.is_empty() {
            let least = listed.iter().filter_map(|node| self.clocks.known.get(node)).min();
            return least.is_some_and(|least| floor_ms <= least.saturating_add(CLOCK_MARGIN_MS));
        }
        self.clocks.wanted = Some(round.clone());
        for node in unknown {
            effects.push(if node == self.me {
                MemberEffect::ReadClock { asker: self.me }
            } else {
                MemberEffect::Send { to: node, message: MemberMessage::AskClock }
            });
        }
        false
    }

    /// Passes this node's clock on to whoever has asked for it, perhaps this node itself.
    pub(super) fn tell_clock(&mut self, asker: NodeId, now_ms: u64, effects: &mut MemberEffects) {
        if asker == self.me {
            return self.add_clock(asker, now_ms, effects);
        }
        effects.push(MemberEffect::Send { to: asker, message: MemberMessage::Clock(now_ms) });
    }

    /// Notes a node's clock, and begins the reap round that waits for it if it was the last one.
    pub(super) fn add_clock(&mut self, node: NodeId, now_ms: u64, effects: &mut MemberEffects) {
        self.clocks.known.insert(node, now_ms);
        let listed = self.newest().map_or_else(Vec::new, |view| view.listed());
        if listed.iter().all(|node| self.clocks.known.contains_key(node))
            && let Some(round) = self.clocks.wanted.take()
        {
            self.reap(round, effects);
        }
    }
}
