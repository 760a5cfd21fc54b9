//! Gossip: in each period a node sends a digest of its state to a random peer, and the two exchange
//! what the other lacks (paper §4.8.1).

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    layout::{
        LayoutHash, Staged,
        view::{View, ViewId},
    },
    membership::{
        machine::Membership,
        message::{GossipDigest, MemberMessage},
        roster::{Beat, Row, Status},
        runs::Sighting,
        step::{Choice, MemberEffect, MemberEffects, MemberTimer},
    },
    rules::Mutant,
};

/// In every period with a multiple of this number a node gossips with a seed, so that halves that
/// healed become one cluster again.
const SEED_EVERY: u64 = 10;

impl Membership {
    /// Begins a gossip period: the heartbeat advances, silent nodes are suspected, and a partner is
    /// chosen.
    pub(super) fn begin_period(&mut self, effects: &mut MemberEffects) {
        self.has_asked = false;
        self.forget_clocks();
        let after_ms = self.config.gossip_every_ms;
        effects.push(MemberEffect::SetTimer { timer: MemberTimer::Gossip, after_ms });
        if let Some(row) = self.roster.row_mut(self.me) {
            row.heartbeat = row.heartbeat.saturating_add(1);
        }
        self.suspect_still_members(effects);
        self.stage_own_join();
        self.stage_own_forget();
        self.has_raised = false;
        self.maybe_raise(effects);
        let among = self.partners().len() as u64;
        if among > 0 {
            effects.push(MemberEffect::Choose { choice: Choice::Partner, among });
        }
        self.probe_suspected(effects);
        self.propose_if_due(effects);
    }

    /// The nodes with which this one may gossip now: all that it knows of. In every tenth period,
    /// and while it has no view, these are its seeds only.
    fn partners(&self) -> Vec<NodeId> {
        let heartbeat = self.roster.row(self.me).map_or(0, |row| row.heartbeat);
        let seeds = self.seeds.iter().copied();
        if (heartbeat.is_multiple_of(SEED_EVERY) || self.view.is_none()) && !self.seeds.is_empty() {
            return seeds.collect();
        }
        let is_partner = |row: &&Row| row.node != self.me && row.status != Status::Removed;
        self.roster.rows().filter(is_partner).map(|row| row.node).collect()
    }

    /// Gossips with the partner that was chosen by its number.
    pub(super) fn gossip_with(&self, number: u64, effects: &mut MemberEffects) {
        let partners = self.partners();
        let Some(to) = partners.get(number as usize).copied() else { return };
        if self.view.is_none() {
            effects.push(MemberEffect::Send { to, message: MemberMessage::AskView });
        }
        self.send_digest(to, effects);
    }

    /// Sends this node's digest, with the view that it goes by.
    pub(super) fn send_digest(&self, to: NodeId, effects: &mut MemberEffects) {
        let view = self.view.as_deref().map(|view| (view.id(), newest_hash(view)));
        let message = MemberMessage::Gossip { digest: self.digest(), view };
        effects.push(MemberEffect::Send { to, message });
    }

    /// This node's knowledge in digest.
    pub(super) fn digest(&self) -> GossipDigest {
        GossipDigest {
            row_digests: self.roster.digests(),
            staged: self.staged.keys().copied().collect(),
        }
    }

    /// Sends what the other node lacks by its digest. With `wants`, this node's own digest, it asks
    /// for what this node lacks.
    pub(super) fn answer_gossip(
        &self,
        to: NodeId,
        theirs: &GossipDigest,
        wants: Option<GossipDigest>,
        effects: &mut MemberEffects,
    ) {
        let (beats, mut rows) = self.roster.lacked_by(&theirs.row_digests);
        if self.config.rules.mutant(Mutant::GossipWithoutProgress) {
            rows.clear();
        }
        let is_lacking = |staged: &&Staged| theirs.staged.binary_search(&staged.id).is_err();
        let staged: Arc<[Staged]> = self.staged.values().filter(is_lacking).cloned().collect();
        if beats.is_empty() && rows.is_empty() && staged.is_empty() && wants.is_none() {
            return;
        }
        let beats = beats.into();
        let rows = rows.into();
        let message = MemberMessage::GossipOk { beats, rows, staged, wants };
        effects.push(MemberEffect::Send { to, message });
    }

    /// Merges heartbeats that came without rows.
    pub(super) fn merge_heartbeats(&mut self, beats: &[Beat], effects: &mut MemberEffects) {
        for Beat { node, heartbeat, start, commits } in beats {
            let Some(row) = self.roster.row_mut(*node).filter(|row| row.heartbeat < *heartbeat)
            else {
                continue;
            };
            row.heartbeat = *heartbeat;
            if *node != self.me {
                // What was asked for before a restart may tell of a run that is not known yet.
                if row.run.start == *start {
                    row.run.commits = row.run.commits.max(*commits);
                }
                self.weigh_heartbeat(*node, effects);
            }
        }
    }

    /// Merges rows.
    pub(super) fn merge_rows(&mut self, rows: &[Row], effects: &mut MemberEffects) {
        let mut has_moved = false;
        for row in rows {
            if row.node == self.me {
                self.merge_own_row(row, effects);
                continue;
            }
            let news = self.roster.merge(row, self.config.rules);
            has_moved |= news.label;
            if news.heartbeat {
                self.weigh_heartbeat(row.node, effects);
            }
        }
        if has_moved {
            effects.push(MemberEffect::Addresses);
        }
    }

    /// Goes on beyond what others know of an earlier run of this node.
    fn merge_own_row(&mut self, row: &Row, effects: &mut MemberEffects) {
        let Some(mine) = self.roster.row_mut(self.me) else { return };
        if row.run.follows(&mine.run) {
            let node = row.node;
            let run = row.run;
            let address = row.label.address.clone();
            effects.push(MemberEffect::Displaced(Sighting { node, run, address }));
        }
        mine.heartbeat = mine.heartbeat.max(row.heartbeat);
        mine.status = mine.status.max(row.status);
        mine.view = mine.view.max(row.view);
        mine.caught_up = mine.caught_up.max(row.caught_up);
    }

    /// Tells operators when a peer goes by another layout under the same number.
    pub(super) fn compare_layouts(
        &self,
        from: NodeId,
        theirs: Option<(ViewId, LayoutHash)>,
        effects: &mut MemberEffects,
    ) {
        if let (Some((id, hash)), Some(view)) = (theirs, &self.view)
            && id.era() == view.id().era()
            && hash != newest_hash(view)
        {
            effects.push(MemberEffect::Disagrees { node: from, era: id.era() });
        }
    }
}

/// The hash of the layout that a view leads to.
fn newest_hash(view: &View) -> LayoutHash {
    view.next().unwrap_or(view.layout()).hash()
}
