//! Shard progress: the view that each shard uses, and whether it has caught up or drained.

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    membership::{
        change::Progress,
        detector::Evidence,
        machine::{Membership, ShardReport, clocks::ReapRequest},
        message::MemberMessage,
        step::{MemberEffect, MemberEffects},
    },
    replica::Report,
    ring::view::ViewId,
};

/// The maximum number of peers to which a node broadcasts its progress directly.
const SMALL_CLUSTER: usize = 16;

impl Membership {
    pub(super) fn handle_report(
        &mut self,
        shard: u16,
        report: Report,
        effects: &mut MemberEffects,
    ) {
        let shard = self.shards.get_mut(usize::from(shard));
        let shard = shard.expect("the driver numbers shards from zero");
        match report {
            Report::Responded(node) => {
                return self.observe_peer(Evidence::Responded(node), effects);
            }
            Report::Silent(node) => return self.observe_peer(Evidence::Silent(node), effects),
            Report::Newer(node) => return self.request_view(node, effects),
            Report::Adopted(view) => shard.view = shard.view.max(Some(view)),
            Report::Corrupt(view) => return self.request_bump(view, effects),
            Report::CaughtUp(view) => shard.caught_up = shard.caught_up.max(Some(view)),
            Report::Drained(view) => shard.drained = shard.drained.max(Some(view)),
            Report::ComparedAll(view) => shard.compared_all = shard.compared_all.max(Some(view)),
            Report::Reap { view, page, floor, min_age_ms } => {
                let round = ReapRequest { above: view, page, floor, min_age_ms };
                return self.request_round(round, effects);
            }
            Report::Compared { .. }
            | Report::Judged { .. }
            | Report::Reaped(_)
            | Report::ReapEnded { .. } => return,
        }

        self.update_own_row(effects);
        self.stage_own_forget();
        self.stage_forget_of_predecessor();
        self.propose_if_due(effects);
    }

    /// Requests a peer's newer view. Limited to once per gossip period, because shards report every
    /// message that carries a newer view.
    fn request_view(&mut self, node: NodeId, effects: &mut MemberEffects) {
        if !self.has_requested_view && self.adopting.is_none() {
            self.has_requested_view = true;
            effects.push(MemberEffect::Send { to: node, message: MemberMessage::AskView });
        }
    }

    /// Updates this node's row with the progress of its slowest shard.
    fn update_own_row(&mut self, effects: &mut MemberEffects) {
        let least = |of: fn(&ShardReport) -> Option<ViewId>| {
            let reports = self.shards.iter().map(of);
            mutant!(FinishAfterFirstShard, return reports.max().flatten());
            reports.min().flatten()
        };
        let view = least(|shard| shard.view);
        let caught_up = least(|shard| shard.caught_up);
        let Some(row) = self.roster.row_mut(self.me) else { return };
        let before = (row.view, row.caught_up);
        row.view = row.view.max(view);
        row.caught_up = row.caught_up.max(caught_up);
        if (row.view, row.caught_up) != before {
            self.broadcast_progress(effects);
        }
    }

    /// Broadcasts this node's progress to the other members. Large clusters rely on gossip instead.
    fn broadcast_progress(&self, effects: &mut MemberEffects) {
        let (Some(view), Some(mine)) = (&self.view, self.roster.row(self.me)) else { return };
        let members = view.layouts().flat_map(|layout| layout.members()).map(|member| member.id);
        let mut others: Vec<NodeId> = members.filter(|node| *node != self.me).collect();
        others.sort_unstable();
        others.dedup();
        if others.len() > SMALL_CLUSTER {
            return;
        }
        for to in others {
            let beats = Arc::from([]);
            let rows = Arc::from([mine.clone()]);
            let staged = Arc::from([]);
            let message = MemberMessage::GossipOk { beats, rows, staged, wants: None };
            effects.push(MemberEffect::Send { to, message });
        }
    }

    /// The progress that `node` last reported.
    pub(super) fn progress(&self, node: NodeId) -> Progress {
        let row = self.roster.row(node);
        row.map(|row| Progress { view: row.view, caught_up: row.caught_up }).unwrap_or_default()
    }
}
