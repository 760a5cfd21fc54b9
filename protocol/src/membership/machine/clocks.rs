//! Clocks: the wall clocks of all listed nodes bound the floor of a reap round (T1).
//!
//! A floor takes effect as soon as its view is adopted, even if the round fails, and every later
//! view inherits it. Cart additions at or below the floor are refused, so a floor in the future,
//! caused by clock skew on a client or the reaping node, would block all additions until that time.
//! The initiator of a round therefore first reads the clocks of all listed nodes, and does not
//! start the round if the floor is too far ahead of the slowest. Readings are cached for one gossip
//! period; a stale reading only makes the check stricter.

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

/// How far a floor may be ahead of the slowest clock, in milliseconds (one hour).
pub const CLOCK_MARGIN_MS: u64 = 3_600_000;

/// The clocks that were read in this period, and the reap round that waits for them.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Clocks {
    /// Each node's wall clock, in milliseconds since the Unix epoch.
    known: BTreeMap<NodeId, u64>,
    wanted: Option<ReapRequest>,
}

/// A shard's request to start a reap round.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct ReapRequest {
    /// The view to bump.
    pub(super) above: ViewId,
    pub(super) page: Arc<ReapPage>,
    /// The newest add id that the round would remove.
    pub(super) floor: Option<AddId>,
}

impl Membership {
    /// Discards the clock readings and any waiting round at the start of a gossip period.
    pub(super) fn forget_clocks(&mut self) {
        self.clocks = Clocks::default();
    }

    /// Whether the clocks of all listed nodes allow a round's floor. If readings are missing,
    /// requests them and returns `false`; the round is retried when they arrive.
    pub(super) fn clocks_allow(
        &mut self,
        round: &ReapRequest,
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

    /// Delivers this node's clock reading to the requester, which may be this node itself.
    pub(super) fn send_clock(&mut self, asker: NodeId, now_ms: u64, effects: &mut MemberEffects) {
        if asker == self.me {
            return self.add_clock(asker, now_ms, effects);
        }
        effects.push(MemberEffect::Send { to: asker, message: MemberMessage::Clock(now_ms) });
    }

    /// Records a clock reading, and retries the waiting reap round once all readings have arrived.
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
