//! Clocks: the wall clocks of all listed nodes bound the floor of a reap round (T1).
//!
//! A floor takes effect as soon as its view is adopted, even if the round fails, and every later
//! view inherits it. Cart additions at or below the floor are refused, so a floor from a fast clock
//! would refuse retries early, or even new additions. The initiator of a round therefore first
//! reads the clocks of all listed nodes, and lowers the floor to the slowest of them minus the
//! run's minimum age. Readings are cached for one gossip period; a stale one only lowers the limit.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};

use crate::{
    id::{AddId, NodeId},
    membership::{
        machine::Membership,
        message::MemberMessage,
        step::{MemberEffect, MemberEffects},
    },
    ring::{
        reap_page::ReapPage,
        view::{View, ViewId},
    },
};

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
    /// How far the floor must stay behind the slowest clock, in milliseconds.
    pub(super) min_age_ms: u64,
}

/// Returns the floor of a reap round: `wanted`, unless that is younger than `min_age_ms` by the
/// slowest of the listed nodes' clocks, which are in milliseconds since the Unix epoch.
///
/// # Panics
///
/// If there is no clock.
pub fn allowed_floor(wanted: Option<AddId>, clocks_ms: Vec<u64>, min_age_ms: u64) -> Option<AddId> {
    let slowest_ms = *clocks_ms.iter().min().expect("a view lists at least one node");
    mutant!(FloorFromMedianClock, let slowest_ms = mutants::median(clocks_ms));
    mutant!(FloorIgnoresAge, let min_age_ms = 0);
    let limit_ms = slowest_ms.saturating_sub(min_age_ms);
    wanted.map(|floor| if floor.time_ms() > limit_ms { AddId::first_at(limit_ms) } else { floor })
}

impl Membership {
    /// Discards the clock readings at the start of a gossip period, unless a round waits for more:
    /// a busy node may take longer than a period to respond.
    pub(super) fn forget_clocks(&mut self) {
        if self.clocks.wanted.is_none() {
            self.clocks.known.clear();
        }
    }

    /// Handles a shard's request for a round. Cached readings that would lower its floor are
    /// taken again, as are those of an abandoned round.
    pub(super) fn request_round(&mut self, round: ReapRequest, effects: &mut MemberEffects) {
        let needed_ms = round.floor.map(|floor| floor.time_ms().saturating_add(round.min_age_ms));
        match self.clocks.wanted.take() {
            None => self.clocks.known.retain(|_, now_ms| Some(*now_ms) >= needed_ms),
            Some(earlier) if earlier != round => self.clocks.known.clear(),
            Some(_) => {}
        }
        self.reap(round, effects);
    }

    /// Returns the round with a floor that the clocks of all listed nodes allow. If readings are
    /// missing, requests them and returns `None`; the round is retried when they arrive.
    pub(super) fn limit_floor(
        &mut self,
        mut round: ReapRequest,
        view: &View,
        effects: &mut MemberEffects,
    ) -> Option<ReapRequest> {
        let floor_ms = round.floor.map_or(0, AddId::time_ms);
        if floor_ms == 0 {
            return Some(round);
        }
        mutant!(FloorWithoutClock, return Some(round));
        let listed = view.listed();
        let is_unknown = |node: &NodeId| !self.clocks.known.contains_key(node);
        let unknown: Vec<NodeId> = listed.iter().copied().filter(is_unknown).collect();
        if unknown.is_empty() {
            let clocks_ms = listed.iter().map(|node| self.clocks.known[node]).collect();
            round.floor = allowed_floor(round.floor, clocks_ms, round.min_age_ms);
            return Some(round);
        }
        self.clocks.wanted = Some(round);
        for node in unknown {
            effects.push(if node == self.me {
                MemberEffect::ReadClock { asker: self.me }
            } else {
                MemberEffect::Send { to: node, message: MemberMessage::AskClock }
            });
        }
        None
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

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `floor-from-median-clock`: returns the median of the clocks.
    pub(super) fn median(mut clocks_ms: Vec<u64>) -> u64 {
        clocks_ms.sort_unstable();
        clocks_ms[clocks_ms.len() / 2]
    }
}
