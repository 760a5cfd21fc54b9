//! Membership checks: the views that shards receive, and the state that members persist and gossip.

use cartwheel_properties::{
    KnownRow, Property, Violation, claims::MemberStep, describe_save, known_rows, lost_knowledge,
    violated_by,
};
use cartwheel_protocol::{
    id::NodeId,
    membership::{MemberEffect, MemberInput, MemberMessage, PersistentState},
    view::{View, ViewId},
};

use super::{Checks, Disks};

/// A node's gossip state, by peer.
pub(crate) type Known = std::collections::BTreeMap<NodeId, KnownRow>;

impl Checks<'_> {
    /// Checks a view that a node installs in its shards.
    pub(crate) fn check_view(&mut self, host: usize, view: &View) {
        let node = self.hosts[host].id();
        let latest_ms = self.wall_clock_ms().saturating_sub(self.ghost.min_age_ms.unwrap_or(0));
        let deleted = view.layout().buckets().iter().filter(|bucket| bucket.is_deleted());
        deleted.for_each(|bucket| self.ghost.ledger.bucket_deleted(&bucket.name));
        let finishes = view.next().is_none() && !self.ghost.decrees.is_known(view);
        let unseen = finishes.then(|| self.ghost.decrees.unseen(view, |node| self.seen_by(node)));
        self.ghost.decrees.awaits(view, 1);
        self.ghost.decrees.view_installed(node, view, latest_ms);
        if let Some(why) = unseen.flatten() {
            self.ghost.decrees.violate(Property::ChangesReachQuorum, why);
        }
        self.note_decrees();
    }

    /// Returns a node's current view, or its last one if the node is down.
    fn seen_by(&self, node: NodeId) -> Option<ViewId> {
        let host = &self.hosts[self.host_of(node)?];
        let saved = || host.disk.saved().map(|saved| saved.view.id());
        let given = host.process.as_ref().and_then(|process| process.membership.view());
        host.adopted.or(given.map(|view| view.id())).or_else(saved)
    }

    /// Records that a shard has caught up in `view`. A node has caught up once all its shards have.
    pub(crate) fn shard_caught_up(&mut self, host: usize, shard: u16, view: ViewId) {
        let node = self.hosts[host].id();
        let process = &mut self.ghost.processes[host];
        process.shards[usize::from(shard)].caught_up = Some(view.epoch());
        if process.shards.iter().all(|shard| shard.caught_up == Some(view.epoch())) {
            self.ghost.decrees.shard_caught_up(node, view);
        }
    }

    /// Checks the state that a member is about to persist against its previous state.
    pub(crate) fn check_save(&mut self, host: usize, saved: &PersistentState) {
        let before = self.hosts[host].disk.saved();
        if let Some(before) = before
            && let Some(property) = violated_by(&before, saved)
        {
            self.ghost
                .decrees
                .violate(property, describe_save(self.hosts[host].id(), &before, saved));
            self.note_decrees();
        }
    }

    /// Checks the proposals, votes and decisions of a step against the members' disks.
    pub(crate) fn check_paxos(
        &mut self,
        node: NodeId,
        input: &MemberInput,
        effects: &[MemberEffect],
    ) {
        if self.ghost.skips_claims {
            return;
        }
        let durable = &|node| {
            let host = self.host_of(node).filter(|_| !self.ghost.rolled_back.contains(&node))?;
            self.hosts[host].disk.durable_saved()
        };
        if let Err(violation) = (MemberStep { node, input, effects, durable }).check() {
            self.ghost.decrees.violate(violation.property, format!("{violation}."));
            self.note_decrees();
        }
    }

    /// Returns a snapshot of a node's gossip state if `message` is a gossip response.
    pub(crate) fn known_before(&self, host: usize, message: &MemberMessage) -> Option<Known> {
        let is_gossip = matches!(message, MemberMessage::GossipOk { .. });
        is_gossip.then(|| self.known(host)).flatten()
    }

    pub(crate) fn known(&self, host: usize) -> Option<Known> {
        Some(known_rows(self.hosts[host].process.as_ref()?.membership.rows()))
    }

    /// Checks that a node's gossip state has not regressed since `before`.
    pub(crate) fn check_known(&mut self, host: usize, before: &Known) {
        let node = self.hosts[host].id();
        if let Some(why) = self.known(host).and_then(|now| lost_knowledge(node, &now, before)) {
            self.ghost.decrees.violate(Property::GossipStateIsMonotonic, why);
            self.note_decrees();
        }
    }

    /// Records the view that a shard is about to adopt. Returns whether its epoch changes.
    pub(crate) fn note_view(&mut self, host: usize, shard: u16, view: &View) -> bool {
        self.judge_disk(host, shard, view);
        self.ghost.ledger.adopted(view.id());
        let newest = self.ghost.adopted.entry(self.hosts[host].id()).or_insert(view.id());
        *newest = view.id().max(*newest);
        let Some(process) = &self.hosts[host].process else { return false };
        let has_waited = self.now_us < process.slow_until_us;
        let before = process.shards[usize::from(shard)].view.as_ref();
        if shard == 0 && before.is_some_and(|of| of.id().layout != view.id().layout) {
            self.plan_probes(host, view);
        }
        let Some(before) = before else { return true };
        let has_other_layouts = before.id().epoch() != view.id().epoch();
        if has_waited || (has_other_layouts && self.settings.disk.slow_ppm > 0) {
            self.ghost.slow_view_changes_us.push(self.now_us);
        }
        has_other_layouts
    }

    /// Checks strict reads after a shard has adopted a view.
    pub(crate) fn check_reads(&mut self, has_other_layouts: bool) {
        let disks = Disks { hosts: self.hosts, must_run: false };
        let checked = self.ghost.ledger.viewed(has_other_layouts, &disks);
        self.record_violation(checked);
    }

    fn note_decrees(&mut self) {
        let Some((property, why)) = self.ghost.decrees.violated().zip(self.ghost.decrees.why())
        else {
            return;
        };
        let why = why.to_owned();
        if let (Some(trace), None) = (&mut self.member_trace, &self.ghost.violation) {
            trace.add_omitted(self.now_us);
        }
        self.record_violation(Err(Violation { property, about: None, why }));
    }
}
