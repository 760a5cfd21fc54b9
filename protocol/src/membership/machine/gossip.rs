//! Gossip: in each period a node sends a digest of its state to a random peer, and the two exchange
//! what the other lacks (paper §4.8.1).

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    membership::{
        machine::Membership,
        message::{GossipDigest, MemberMessage},
        roster::{Beat, Row, Status},
        runs::LastSeenIncarnation,
        step::{Choice, MemberEffect, MemberEffects, MemberTimer},
    },
    ring::{
        LayoutHash, Staged,
        view::{View, ViewId},
    },
};

/// The number of periods between gossip exchanges with a seed, which reunite the cluster after a
/// network partition.
const SEED_EVERY: u64 = 10;

impl Membership {
    /// Starts a gossip period: increments the heartbeat, runs failure detection and picks a peer.
    pub(super) fn begin_period(&mut self, effects: &mut MemberEffects) {
        self.has_requested_view = false;
        self.forget_clocks();
        let after_ms = self.config.gossip_every_ms;
        effects.push(MemberEffect::SetTimer { timer: MemberTimer::Gossip, after_ms });
        if let Some(row) = self.roster.row_mut(self.me) {
            row.heartbeat = row.heartbeat.saturating_add(1);
        }
        self.check_heartbeats(effects);
        self.stage_own_join();
        self.stage_own_forget();
        self.has_bumped = false;
        self.maybe_bump(effects);
        let among = self.partners().len() as u64;
        if among > 0 {
            effects.push(MemberEffect::Choose { choice: Choice::Partner, among });
        }
        self.probe_suspected(effects);
        self.propose_if_due(effects);
    }

    /// Returns the candidate gossip peers: the seeds in every tenth period or while the node has no
    /// view, and otherwise all known nodes that are not removed.
    fn partners(&self) -> Vec<NodeId> {
        let heartbeat = self.roster.row(self.me).map_or(0, |row| row.heartbeat);
        let seeds = self.seeds.iter().copied();
        if (heartbeat.is_multiple_of(SEED_EVERY) || self.view.is_none()) && !self.seeds.is_empty() {
            return seeds.collect();
        }
        let is_partner = |row: &&Row| row.node != self.me && row.status != Status::Removed;
        self.roster.rows().filter(is_partner).map(|row| row.node).collect()
    }

    /// Starts a gossip exchange with the candidate at index `number`.
    pub(super) fn gossip_with(&self, number: u64, effects: &mut MemberEffects) {
        let partners = self.partners();
        let Some(to) = partners.get(number as usize).copied() else { return };
        if self.view.is_none() {
            effects.push(MemberEffect::Send { to, message: MemberMessage::AskView });
        }
        self.send_digest(to, effects);
    }

    /// Sends this node's gossip digest and view id.
    pub(super) fn send_digest(&self, to: NodeId, effects: &mut MemberEffects) {
        let view = self.view.as_deref().map(|view| (view.id(), newest_hash(view)));
        let message = MemberMessage::Gossip { digest: self.digest(), view };
        effects.push(MemberEffect::Send { to, message });
    }

    /// Summarizes this node's roster and staged changes.
    pub(super) fn digest(&self) -> GossipDigest {
        GossipDigest {
            row_digests: self.roster.digests(),
            staged: self.staged.keys().copied().collect(),
        }
    }

    /// Sends the updates that a peer is missing according to its digest. Passing this node's digest
    /// as `wants` requests the peer's updates in return.
    pub(super) fn respond_to_gossip(
        &self,
        to: NodeId,
        theirs: &GossipDigest,
        wants: Option<GossipDigest>,
        effects: &mut MemberEffects,
    ) {
        let (beats, rows) = self.roster.updates_for(&theirs.row_digests);
        mutant!(GossipWithoutProgress, let rows = Vec::new());
        let is_lacking = |staged: &&Staged| theirs.staged.binary_search(&staged.id).is_err();
        let readable = self.staged.values().filter(|staged| self.may_gossip(to, staged));
        let staged: Arc<[Staged]> = readable.filter(is_lacking).cloned().collect();
        if beats.is_empty() && rows.is_empty() && staged.is_empty() && wants.is_none() {
            return;
        }
        let beats = beats.into();
        let rows = rows.into();
        let message = MemberMessage::GossipOk { beats, rows, staged, wants };
        effects.push(MemberEffect::Send { to, message });
    }

    /// Merges heartbeat-only updates into the roster.
    pub(super) fn merge_heartbeats(&mut self, beats: &[Beat], effects: &mut MemberEffects) {
        for Beat { node, heartbeat, start, commits } in beats {
            let Some(row) = self.roster.row_mut(*node).filter(|row| row.heartbeat < *heartbeat)
            else {
                continue;
            };
            row.heartbeat = *heartbeat;
            if *node != self.me {
                // A delayed response to a digest sent before this node restarted may refer to a
                // different incarnation than the row does.
                if row.run.start == *start {
                    row.run.commits = row.run.commits.max(*commits);
                }
                self.observe_heartbeat(*node, effects);
            }
        }
    }

    /// Merges gossiped rows into the roster.
    pub(super) fn merge_rows(&mut self, rows: &[Row], effects: &mut MemberEffects) {
        let mut has_moved = false;
        for row in rows {
            if row.node == self.me {
                self.merge_own_row(row, effects);
                continue;
            }
            let changes = self.roster.merge(row);
            has_moved |= changes.label;
            if changes.heartbeat {
                self.observe_heartbeat(row.node, effects);
            }
        }
        if has_moved {
            effects.push(MemberEffect::Addresses);
        }
    }

    /// Merges a peer's copy of this node's row, to recover the state lost in a restart. Stops the
    /// process if the row is from a newer incarnation.
    fn merge_own_row(&mut self, row: &Row, effects: &mut MemberEffects) {
        let Some(mine) = self.roster.row_mut(self.me) else { return };
        if row.run.follows(&mine.run) {
            let node = row.node;
            let run = row.run;
            let address = row.label.address.clone();
            effects.push(MemberEffect::Displaced(LastSeenIncarnation { node, run, address }));
        }
        mine.heartbeat = mine.heartbeat.max(row.heartbeat);
        mine.status = mine.status.max(row.status);
        mine.view = mine.view.max(row.view);
        mine.caught_up = mine.caught_up.max(row.caught_up);
    }

    /// Warns the operator if a peer has a different layout in the same epoch.
    pub(super) fn compare_layouts(
        &self,
        from: NodeId,
        theirs: Option<(ViewId, LayoutHash)>,
        effects: &mut MemberEffects,
    ) {
        if let (Some((id, hash)), Some(view)) = (theirs, &self.view)
            && id.epoch() == view.id().epoch()
            && hash != newest_hash(view)
        {
            effects.push(MemberEffect::Disagrees { node: from, epoch: id.epoch() });
        }
    }
}

/// The hash of the view's newest layout.
fn newest_hash(view: &View) -> LayoutHash {
    view.next().unwrap_or(view.layout()).hash()
}
