//! Shard progress: the view that each shard uses, and whether it has caught up or drained.

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    layout::view::ViewId,
    membership::{
        change::Progress,
        detector::Evidence,
        machine::{Membership, ShardReport, clocks::WantedRound},
        message::MemberMessage,
        step::{MemberEffect, MemberEffects},
    },
    rules::Mutant,
    step::Fact,
};

/// The number of other members up to which a node tells them of its progress directly.
const SMALL_CLUSTER: usize = 16;

impl Membership {
    /// Takes a shard's report.
    pub(super) fn take_report(&mut self, shard: u16, fact: Fact, effects: &mut MemberEffects) {
        let shard = self.shards.get_mut(usize::from(shard));
        let shard = shard.expect("the driver numbers shards from zero");
        match fact {
            Fact::Answered(node) => return self.weigh_evidence(Evidence::Answered(node), effects),
            Fact::Silent(node) => return self.weigh_evidence(Evidence::Silent(node), effects),
            Fact::Newer(node) => return self.ask_for_view(node, effects),
            Fact::Adopted(view) => shard.view = shard.view.max(Some(view)),
            Fact::Damaged(view) => return self.want_above(view, effects),
            Fact::CaughtUp(view) => shard.caught_up = shard.caught_up.max(Some(view)),
            Fact::Drained(view) => shard.drained = shard.drained.max(Some(view)),
            Fact::ComparedAll(view) => shard.compared_all = shard.compared_all.max(Some(view)),
            Fact::Reap { view, page, floor } => {
                return self.reap(WantedRound { above: view, page, floor }, effects);
            }
            Fact::Compared { .. }
            | Fact::Judged { .. }
            | Fact::Reaped(_)
            | Fact::ReapEnded { .. } => return,
        }
        self.update_own_row(effects);
        self.stage_own_forget();
        self.stage_forget_of_predecessor();
        self.propose_if_due(effects);
    }

    /// Asks a peer for its newer view. Once a period is enough: every message of a newer view
    /// brings a report.
    fn ask_for_view(&mut self, node: NodeId, effects: &mut MemberEffects) {
        if !self.has_asked && self.adopting.is_none() {
            self.has_asked = true;
            effects.push(MemberEffect::Send { to: node, message: MemberMessage::AskView });
        }
    }

    /// Brings this node's row up to the progress of its slowest shard.
    fn update_own_row(&mut self, effects: &mut MemberEffects) {
        let least = |of: fn(&ShardReport) -> Option<ViewId>| {
            let reports = self.shards.iter().map(of);
            if self.config.rules.mutant(Mutant::FirstShardReports) {
                return reports.max().flatten();
            }
            reports.min().flatten()
        };
        let view = least(|shard| shard.view);
        let caught_up = least(|shard| shard.caught_up);
        let Some(row) = self.roster.row_mut(self.me) else { return };
        let before = (row.view, row.caught_up);
        row.view = row.view.max(view);
        row.caught_up = row.caught_up.max(caught_up);
        if (row.view, row.caught_up) != before {
            self.tell_progress(effects);
        }
    }

    /// Tells all other members at once how far this node is, if the cluster is small. In a large
    /// one gossip does.
    fn tell_progress(&self, effects: &mut MemberEffects) {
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

    /// The progress that a node has told of.
    pub(super) fn progress(&self, node: NodeId) -> Progress {
        let row = self.roster.row(node);
        row.map(|row| Progress { view: row.view, caught_up: row.caught_up }).unwrap_or_default()
    }
}
