//! Suspicion: the events that make a node suspect a peer or clear the suspicion (paper §4.8.3).
//! `detector.rs` weighs them against each other.

use alloc::vec::Vec;

use crate::{
    id::NodeId,
    membership::{
        detector::{Evidence, Opinion},
        machine::Membership,
        roster::Status,
        step::{MemberEffect, MemberEffects},
    },
};

impl Membership {
    /// Weighs what this node itself saw of a peer.
    pub(super) fn weigh_evidence(&mut self, evidence: Evidence, effects: &mut MemberEffects) {
        if let Evidence::Answered(node) | Evidence::Opened(node) = evidence {
            self.still.insert(node, 0);
        }
        tell(self.detector.weigh(evidence), effects);
    }

    /// Takes note of a heartbeat that has advanced.
    pub(super) fn weigh_heartbeat(&mut self, node: NodeId, effects: &mut MemberEffects) {
        self.still.insert(node, 0);
        tell(self.detector.weigh_heartbeat(node, true), effects);
    }

    /// Counts the periods in which heartbeats have not advanced, and suspects the members, and the
    /// former ones that drain, that were still for too long.
    pub(super) fn suspect_still_members(&mut self, effects: &mut MemberEffects) {
        let Some(view) = self.view.clone() else { return };
        let listed =
            view.layouts().flat_map(|layout| layout.members().iter().chain(layout.draining()));
        let mut members: Vec<NodeId> = listed.map(|member| member.id).collect();
        members.sort_unstable();
        members.dedup();
        self.still.retain(|node, _| members.binary_search(node).is_ok());
        members.retain(|node| *node != self.me);
        for node in members {
            let periods = self.still.entry(node).or_default();
            *periods = self.config.suspect_after.min(*periods + 1);
            if *periods == self.config.suspect_after {
                tell(self.detector.weigh_heartbeat(node, false), effects);
            }
        }
    }

    /// Whether a member's heartbeat has not advanced for as long as brings a suspicion.
    pub(super) fn is_still(&self, node: NodeId) -> bool {
        self.still.get(&node).is_some_and(|periods| *periods >= self.config.suspect_after)
    }

    /// Gossips with the suspected peers too, one after the other: a peer that answers is taken
    /// back. Two nodes that met a silence of each other, and have nothing else to say, would
    /// suspect each other for ever.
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

/// Tells the shards of an opinion that has changed.
fn tell(changed: Option<Opinion>, effects: &mut MemberEffects) {
    if let Some(Opinion { node, suspected }) = changed {
        effects.push(MemberEffect::Suspect { node, suspected });
    }
}
