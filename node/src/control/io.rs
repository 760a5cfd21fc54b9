//! The I/O of the control thread, and the snapshot of membership that it publishes.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_driver::control::{Incarnations, Io};
use cartwheel_protocol::{
    Input,
    id::NodeId,
    membership::{
        LastSeenIncarnation, MemberEffect, MemberEffects, MemberInput, MemberMessage, Membership,
        RowDigest,
    },
    view::{Epoch, View},
};
use cartwheel_rpc::members::Standing;

use super::{Parts, Snapshot, reachability::Reachability, staging, suspicions::Suspicions};
use crate::committer::{Commit, Write};

/// The node, as the driver of its membership sees it.
pub(super) struct ControlIo {
    pub(super) parts: Parts,
    pub(super) suspicions: Suspicions,
    reachability: Reachability,
    /// Peers with a conflicting layout, and the epoch of the conflict, so that each is logged once.
    pub(super) disagreeing: BTreeMap<NodeId, Epoch>,
    /// The epoch of the last view that was logged.
    pub(super) logged_epoch: Option<Epoch>,
    /// When the node began to serve.
    pub(super) started: Instant,
    /// Time of the last view change.
    pub(super) changed: Instant,
    /// Whether addresses may have changed since the last snapshot.
    pub(super) has_new_addresses: bool,
    /// Whether the committer has stopped the node.
    pub(super) has_stopped: bool,
    /// The reason why this process must stop, if there is one.
    pub(super) failure: Option<String>,
}

impl ControlIo {
    pub(super) fn new(parts: Parts) -> Self {
        Self {
            parts,
            suspicions: Suspicions::new(),
            reachability: Reachability::default(),
            disagreeing: BTreeMap::new(),
            logged_epoch: None,
            started: Instant::now(),
            changed: Instant::now(),
            has_new_addresses: false,
            has_stopped: false,
            failure: None,
        }
    }

    pub(super) fn check_reachability(&mut self, at_peer: RowDigest) {
        if self.reachability.is_confirmed() {
            return;
        }
        if let Some(own) = self.parts.membership.rows().find(|row| row.node == self.parts.me) {
            self.reachability.observe(own.digest(), at_peer);
        }
        self.publish();
    }

    /// Publishes the suspicions that are no longer brief.
    pub(super) fn publish_lasting_suspicions(&mut self) {
        if !self.parts.membership.suspected().is_empty() {
            self.publish();
        }
    }

    /// Publishes a new membership snapshot without brief suspicions, and logs any change in this
    /// node's status.
    pub(super) fn publish(&mut self) {
        self.has_new_addresses = false;
        let Parts { me, membership, snapshot, .. } = &self.parts;
        let members = membership.view().map(|view| view.layout().members());
        if matches!(members, Some([only]) if only.id == *me) {
            self.reachability.confirm();
        }
        let is_reachable = self.reachability.is_confirmed();
        let mut now = Snapshot { is_reachable, ..Snapshot::new(*me, membership) };
        now.suspected.retain(|node| !self.suspicions.is_brief(*node, Instant::now()));
        self.suspicions.count(now.suspected.len());
        let before = snapshot.send_replace(now.clone()).standing;
        if before == now.standing {
            return;
        }
        match now.standing {
            Standing::Draining => tracing::warn!(
                "this node was removed from the cluster: it hands off its data and accepts no \
                 requests; keep it running until `cartwheel wait` succeeds"
            ),
            // The advice depends on the store, which `server::removal` reads on another thread.
            Standing::Removed => {}
            Standing::NoView | Standing::Joining => tracing::info!("this node is not a member yet"),
            Standing::Member => tracing::info!("this node is a member"),
        }
    }

    fn adopt(&mut self, view: &Arc<View>) {
        self.changed = Instant::now();
        self.log_view(view);
        self.parts.dialer.transport.require_wire_version(view.wire_version());
        self.parts.clock.set_view(view);
        self.parts.router.adopt(view);
        self.publish();
    }
}

impl Io for ControlIo {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        self.parts.router.clock().since_1970().as_millis() as u64
    }

    fn random(&mut self, bound: u64) -> u64 {
        rand::random_range(0..bound)
    }

    fn membership(&self) -> &Membership {
        &self.parts.membership
    }

    fn step(&mut self, input: MemberInput, effects: &mut MemberEffects) {
        self.parts.membership.step(input, effects);
        if self.parts.joins_without_zone && self.failure.is_none() {
            self.failure = staging::missing_zone(self.parts.me, &self.parts.membership);
        }
        if self.failure.is_some() {
            // The effects are dropped as in a crash, so no peer learns of a refused join.
            effects.clear();
        }
        self.has_new_addresses |= effects.contains(&MemberEffect::Addresses);
    }

    fn incarnations(&self) -> &Incarnations {
        &self.parts.incarnations
    }

    fn durable_commits(&self) -> u64 {
        self.parts.writer.watermarks.commits()
    }

    fn commit(&mut self, writes: Vec<Write>) -> u64 {
        let writer = &mut self.parts.writer;
        writer.step += 1;
        let commit = Commit { shard: writer.shard, step: writer.step, writes, dead_bytes: 0 };
        // Sending fails if the committer has halted the node; the write will never be durable.
        self.has_stopped |= writer.commits.send(commit).is_err();
        writer.step
    }

    fn send(&mut self, to: NodeId, message: MemberMessage) {
        self.parts.dialer.send(to, &self.parts.clock.stamp(to, message));
    }

    fn query_clock(&mut self, peer: NodeId) {
        if let Some(query) = self.parts.clock.query() {
            self.send(peer, query);
        }
    }

    fn set_peers(&mut self, peers: &BTreeMap<NodeId, Arc<str>>) {
        self.parts.dialer.set_peers(peers);
        self.has_new_addresses = true;
    }

    fn notify_shards(&mut self, input: Input) {
        if let Input::View(view) = &input {
            return self.adopt(view);
        }
        self.parts.router.broadcast(&input);
        if let Input::Suspect { node, suspected } = input {
            let was_false = self.suspicions.changed(node, suspected);
            tracing::debug!(was_false, "{}", self.named(&input));
            self.publish();
        }
    }

    fn displace(&mut self, newer: &LastSeenIncarnation) {
        self.failure = Some(format!(
            "peers have seen a newer incarnation of this node, which this store lacks: {newer}. \
             Either another process runs as this node, or this store is an old copy; see \"An old \
             copy of a store has served\" in docs/how-to/recovery.md"
        ));
    }

    fn report_disagreement(&mut self, peer: NodeId, epoch: Epoch) {
        self.log_disagreement(peer, epoch);
    }
}
