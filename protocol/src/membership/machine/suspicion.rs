//! Suspicion: feeds heartbeats and request outcomes to the failure detector in `detector.rs` (paper
//! §4.8.3).

use alloc::vec::Vec;

use crate::{
    id::NodeId,
    membership::{
        detector::{Evidence, SuspicionChange},
        machine::Membership,
        roster::Status,
        step::{MemberEffect, MemberEffects},
    },
};

impl Membership {
    /// Passes a direct observation of a peer to the failure detector.
    pub(super) fn observe_peer(&mut self, evidence: Evidence, effects: &mut MemberEffects) {
        if let Evidence::Responded(node) | Evidence::Opened(node) = evidence {
            self.missed_heartbeats.insert(node, 0);
        }
        notify_shards(self.detector.observe(evidence), effects);
    }

    /// Records that a peer's heartbeat has advanced.
    pub(super) fn observe_heartbeat(&mut self, node: NodeId, effects: &mut MemberEffects) {
        self.missed_heartbeats.insert(node, 0);
        notify_shards(self.detector.observe_heartbeat(node, true), effects);
    }

    /// Counts one more period since the last heartbeat of each member and draining node, and
    /// suspects the nodes that reach `suspect_after`.
    pub(super) fn check_heartbeats(&mut self, effects: &mut MemberEffects) {
        let Some(view) = self.view.clone() else { return };
        let listed =
            view.layouts().flat_map(|layout| layout.members().iter().chain(layout.draining()));
        let mut members: Vec<NodeId> = listed.map(|member| member.id).collect();
        members.sort_unstable();
        members.dedup();
        self.missed_heartbeats.retain(|node, _| members.binary_search(node).is_ok());
        members.retain(|node| *node != self.me);
        for node in members {
            let periods = self.missed_heartbeats.entry(node).or_default();
            *periods = self.config.suspect_after.min(*periods + 1);
            if *periods == self.config.suspect_after {
                notify_shards(self.detector.observe_heartbeat(node, false), effects);
            }
        }
    }

    /// Whether a node's heartbeat has not advanced for `suspect_after` periods.
    pub(super) fn has_heartbeat_timed_out(&self, node: NodeId) -> bool {
        self.missed_heartbeats
            .get(&node)
            .is_some_and(|periods| *periods >= self.config.suspect_after)
    }

    /// Gossips with the next suspected peer, round-robin; a response clears the suspicion. Without
    /// this probe, two idle nodes that timed out on each other could stay suspected forever.
    pub(super) fn probe_suspected(&mut self, effects: &mut MemberEffects) {
        let is_known =
            |node: &NodeId| self.roster.row(*node).is_some_and(|row| row.status != Status::Removed);
        let suspected: Vec<NodeId> =
            self.detector.suspected().into_iter().filter(is_known).collect();
        let later = suspected.iter().find(|node| Some(**node) > self.probed);
        self.probed = later.or(suspected.first()).copied();
        if let Some(to) = self.probed {
            self.send_digest(to, effects);
        }
    }
}

/// Notifies the shards if a peer's suspicion state has changed.
fn notify_shards(changed: Option<SuspicionChange>, effects: &mut MemberEffects) {
    if let Some(SuspicionChange { node, suspected }) = changed {
        effects.push(MemberEffect::Suspect { node, suspected });
    }
}
