//! Control thread: drives the core's membership state machine, as a shard drives a replica.
//!
//! The thread handles one event at a time: reports from shards, opened and closed connections,
//! gossip, and operators' requests. It applies the resulting effects: gossip, timers, suspicions
//! and new views. Membership state is persisted through the committer, and membership continues
//! once that write is durable (rule L1).
//!
//! **Invariant:** this module contains no membership rules. A view reaches the shards only as an
//! effect of the core, which first asks for it to be persisted.

mod dialer;
mod inbox;
pub(crate) mod outbound;
mod reaping;
mod seeds;
mod sightings;
mod snapshot;
mod staging;
mod suspicions;
mod sweeping;

use std::{
    collections::{BTreeMap, VecDeque},
    panic::{self, AssertUnwindSafe},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_protocol::{
    Fact, Input,
    id::{AddId, NodeId},
    membership::{
        Evidence, MemberEffect, MemberEffects, MemberInput, MemberTicket, MemberTimer, Membership,
        Saved, Sighting,
    },
    view::{Era, View},
};
use cartwheel_rpc::{
    members::{ChangePreview, NewChange, StageError, Standing},
    reaping::ReapError,
};
use metrics::counter;
use tokio::sync::{mpsc::UnboundedSender, watch};

pub use self::sweeping::{Sweep, SweepShare};
pub(crate) use self::{
    dialer::Dialer,
    inbox::{ControlEvent, ControlInbox, ControlReceiver, inbox},
    reaping::{Reaping, Schedule},
    seeds::{identify, watch_seeds},
    snapshot::Snapshot,
    sweeping::Sweeper,
};
use self::{
    reaping::{Job, ReapOrder, ShardRun},
    staging::Allowed,
    suspicions::Suspicions,
};
use crate::{
    committer::Commit,
    error::NodeError,
    shard::{
        Router, ShardStatus,
        pool::{FailStop, Writer, panic_message},
    },
    store::metadata,
    transport::Runs,
};

/// Parts that the control thread is made of.
pub(crate) struct Parts {
    pub(crate) me: NodeId,
    pub(crate) name: String,
    pub(crate) membership: Membership,
    pub(crate) receiver: ControlReceiver,
    /// Sends membership's steps to the committer.
    pub(crate) writer: Writer,
    pub(crate) router: Arc<Router>,
    pub(crate) dialer: Dialer,
    pub(crate) snapshot: watch::Sender<Snapshot>,
    pub(crate) shards: Vec<Arc<ShardStatus>>,
    pub(crate) reaping: Reaping,
    /// Orders the [`Sweeper`] to sweep these partitions. There is one order at a time.
    pub(crate) sweeps: UnboundedSender<Vec<u32>>,
    /// Runs that handshakes tell and check.
    pub(crate) runs: Arc<Runs>,
}

/// State of the control thread.
pub(crate) struct Control {
    parts: Parts,
    timers: BTreeMap<MemberTimer, Instant>,
    /// Tickets of saved states that are not durable yet, with their steps.
    tickets: VecDeque<(u64, MemberTicket)>,
    effects: MemberEffects,
    suspicions: Suspicions,
    /// Peers that have another layout under the same number, with that layout's era: each is logged
    /// once.
    disagreeing: BTreeMap<NodeId, Era>,
    /// Time of the last change of the view.
    changed: Instant,
    /// Whether the committer has stopped the node.
    has_stopped: bool,
    /// Newer run of this very node that others know: this one must end.
    displaced: Option<Sighting>,
    /// Runs of other nodes that were saved last, and when.
    saved_runs: (Instant, Vec<Sighting>),
}

impl Control {
    /// Starts membership with the state on disk. On return the shards have been given the view, if
    /// there is one.
    pub(crate) fn new(parts: Parts, saved: Option<Arc<Saved>>) -> Self {
        let mut control = Self {
            parts,
            timers: BTreeMap::new(),
            tickets: VecDeque::new(),
            effects: MemberEffects::new(),
            suspicions: Suspicions::new(),
            disagreeing: BTreeMap::new(),
            changed: Instant::now(),
            has_stopped: false,
            displaced: None,
            saved_runs: (Instant::now(), Vec::new()),
        };
        control.step(MemberInput::Start(saved));
        control.remember_runs();
        control.save_schedule();
        control
    }

    /// Runs in a thread of its own until it is told to stop.
    ///
    /// Without this thread views and suspicions would never change again, so its panic stops the
    /// node as a shard's does.
    pub(crate) fn spawn(self, fail_stop: FailStop) -> Result<JoinHandle<()>, NodeError> {
        std::thread::Builder::new()
            .name("control".into())
            .spawn(move || match panic::catch_unwind(AssertUnwindSafe(|| self.run())) {
                Ok(None) => {}
                Ok(Some(newer)) => fail_stop(&sightings::displaced(&newer)),
                Err(panic) => {
                    let why = panic_message(panic.as_ref());
                    fail_stop(&format!("membership panicked: {why}"));
                }
            })
            .map_err(|source| NodeError::System { what: "no thread for membership", source })
    }

    /// Runs until the node ends. Returns the newer run of this node that has displaced this one.
    fn run(mut self) -> Option<Sighting> {
        while !self.has_stopped && self.displaced.is_none() {
            let until = self.timers.values().copied().chain(self.parts.reaping.next()).min();
            match self.parts.receiver.receive(until) {
                Some(ControlEvent::Stop) => return None,
                Some(event) => self.handle(event),
                None => {}
            }
            self.fire_due();
        }
        self.displaced
    }

    fn handle(&mut self, event: ControlEvent) {
        match event {
            ControlEvent::Evidence(evidence) => self.step(MemberInput::Evidence(evidence)),
            ControlEvent::Connection(evidence) => {
                self.suspicions.connection(evidence);
                self.step(MemberInput::Evidence(evidence));
                if let Evidence::Closed(node) = evidence
                    && self.parts.dialer.contacts.closed(node)
                {
                    self.dial();
                }
            }
            ControlEvent::Message { from, message } => {
                if self.parts.dialer.contacts.heard_from(from) {
                    self.dial();
                }
                self.step(MemberInput::Message { from, message });
                self.note_runs();
            }
            ControlEvent::Fact { shard, fact: Fact::ReapEnded { end, rounds, given_up } } => {
                let ended = ShardRun { shard, end: end.into(), rounds, given_up };
                let next = self.parts.reaping.shard_ended(&ended);
                self.order_reap(next);
                self.save_schedule();
            }
            ControlEvent::Fact { shard, fact } => {
                self.step(MemberInput::Report { shard, fact });
                self.publish();
            }
            ControlEvent::Newer => {
                for node in self.parts.receiver.newer() {
                    let fact = Fact::Newer(node);
                    self.step(MemberInput::Report { shard: 0, fact });
                }
            }
            ControlEvent::Greeted(peer) => self.greeted(peer),
            ControlEvent::Seed(seed) => {
                self.step(MemberInput::Met(seed.clone()));
                if self.parts.dialer.contacts.seed(seed.node, seed.address) {
                    self.dial();
                }
                self.step(MemberInput::Seed(seed.node));
            }
            ControlEvent::Displaced(newer) => self.displaced = Some(newer),
            ControlEvent::Members { reply } => {
                let Parts { me, name, membership, shards, reaping, .. } = &self.parts;
                let members =
                    snapshot::members(*me, name, membership, shards, reaping.is_running());
                // The client may have gone away.
                let _ = reply.send(members);
            }
            ControlEvent::Stage { changes, only_plan, reply } => {
                // The client may have gone away; its changes stay staged.
                let _ = reply.send(self.stage(&changes, only_plan));
            }
            ControlEvent::Reap { up_to, reply } => {
                // The client may have gone away; the run goes on.
                let _ = reply.send(self.reap(up_to));
            }
            ControlEvent::Reaping { reply } => {
                // The client may have gone away.
                let _ = reply.send(self.parts.reaping.state());
            }
            ControlEvent::Durable => self.return_tickets(),
            ControlEvent::Swept { is_complete } => self.parts.reaping.sweep_ended(is_complete),
            ControlEvent::SaveRuns => self.save_runs(),
            ControlEvent::Stop => {}
        }
    }

    fn greeted(&mut self, peer: Sighting) {
        self.step(MemberInput::Met(peer.clone()));
        self.note_runs();
        let Sighting { node, address, .. } = peer;
        if self.parts.dialer.contacts.greeted(node, address) {
            self.dial();
        }
        if self.parts.membership.view().is_none() {
            // The only seed may be the node that has lost its disk: this one.
            self.step(MemberInput::Seed(node));
        }
    }

    fn fire_due(&mut self) {
        let now = Instant::now();
        for timer in [MemberTimer::Gossip, MemberTimer::Propose] {
            if self.timers.get(&timer).is_some_and(|at| *at <= now) {
                self.timers.remove(&timer);
                self.announce_commits();
                self.note_runs();
                self.step(MemberInput::Timeout(timer));
            }
        }
        if self.parts.reaping.next().is_some_and(|at| at <= now) {
            let clock = self.parts.router.clock().now();
            let is_member = self.is_member();
            match self.parts.reaping.begin_scheduled(now, clock, self.changed, is_member) {
                Some(Job::Sweep) => self.order_sweep(),
                Some(Job::Reap(order)) => self.order_reap(Some(order)),
                None => {}
            }
        }
    }

    /// Saves when the next scheduled run is due, if that has changed, so that a restart does not
    /// postpone it.
    fn save_schedule(&mut self) {
        if let Some(due_in) = self.parts.reaping.take_unsaved_delay() {
            let due = self.parts.router.clock().since_1970() + due_in;
            self.commit(metadata::write_reap_due(due));
        }
    }

    /// Orders a sweep of the partitions that this node reaps.
    fn order_sweep(&self) {
        let Parts { me, membership, sweeps, .. } = &self.parts;
        let share = membership.view().map(|view| sweeping::share(*me, view)).unwrap_or_default();
        // The sweeper ends only with the node.
        let _: Result<_, _> = sweeps.send(share);
    }

    fn is_member(&self) -> bool {
        let Parts { me, membership, .. } = &self.parts;
        membership.view().is_some_and(|view| view.is_member(*me))
    }

    /// Begins a run of reap rounds.
    fn reap(&mut self, up_to: Option<AddId>) -> Result<(), ReapError> {
        if !self.is_member() {
            return Err(ReapError::NoMember);
        }
        let order = self.parts.reaping.begin(up_to)?;
        self.order_reap(Some(order));
        Ok(())
    }

    /// Orders a shard to reap.
    fn order_reap(&self, order: Option<ReapOrder>) {
        if let Some(ReapOrder { shard, up_to }) = order {
            self.parts.router.send(shard, Input::Reap { bound: up_to });
        }
    }

    /// Returns to membership the tickets of all states that are durable now.
    fn return_tickets(&mut self) {
        let durable = self.parts.writer.watermarks.take(self.parts.writer.shard);
        while self.tickets.front().is_some_and(|(step, _)| *step <= durable) {
            let Some((_, ticket)) = self.tickets.pop_front() else { break };
            self.step(MemberInput::Synced(ticket));
        }
    }

    /// Runs a step of membership, and further steps with the random choices that it asks for.
    fn step(&mut self, input: MemberInput) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut effects = std::mem::take(&mut self.effects);
            self.parts.membership.step(input, &mut effects);
            for effect in effects.drain(..) {
                if let Some(input) = self.apply_effect(effect) {
                    inputs.push_back(input);
                }
            }
            self.effects = effects;
        }
    }

    /// Carries out an effect. Returns an input that follows from it.
    fn apply_effect(&mut self, effect: MemberEffect) -> Option<MemberInput> {
        match effect {
            MemberEffect::Send { to, message } => self.parts.dialer.send(to, &message),
            MemberEffect::Save { saved, ticket } => self.save(&saved, ticket),
            MemberEffect::View(view) => self.adopt(&view),
            MemberEffect::Suspect { node, suspected } => self.set_suspected(node, suspected),
            MemberEffect::Addresses => self.dial(),
            MemberEffect::Displaced(newer) => self.displaced = Some(newer),
            MemberEffect::Disagrees { node, era } => self.log_disagreement(node, era),
            MemberEffect::SetTimer { timer, after_ms } => {
                let at = Instant::now() + Duration::from_millis(after_ms.into());
                self.timers.insert(timer, at);
            }
            MemberEffect::ReadClock { asker } => {
                let since = self.parts.router.clock().since_1970();
                return Some(MemberInput::Clock { asker, now_ms: since.as_millis() as u64 });
            }
            MemberEffect::Choose { choice, among } => {
                let number = rand::random_range(0..among.max(1));
                return Some(MemberInput::Chosen(choice, number));
            }
        }
        None
    }

    fn save(&mut self, saved: &Saved, ticket: MemberTicket) {
        self.commit(metadata::write(saved));
        self.tickets.push_back((self.parts.writer.step, ticket));
    }

    /// Sends a write to the committer, as the writer's next step.
    fn commit(&mut self, write: (Bytes, Option<Bytes>)) {
        let writer = &mut self.parts.writer;
        writer.step += 1;
        let commit = Commit { shard: writer.shard, step: writer.step, writes: vec![write] };
        // The committer has stopped the node: this write will never be durable.
        self.has_stopped |= writer.commits.send(commit).is_err();
    }

    fn adopt(&mut self, view: &Arc<View>) {
        self.changed = Instant::now();
        tracing::info!(view = %view.id(), layout = %view.layout(), "the node has a new view");
        self.parts.router.adopt(view);
        self.publish();
    }

    fn set_suspected(&mut self, node: NodeId, suspected: bool) {
        let input = Input::Suspect { node, suspected };
        tracing::info!("{input}");
        if self.suspicions.changed(node, suspected) {
            tracing::info!(peer = %node, "the suspicion was false: the connection was never lost");
        }
        self.parts.router.broadcast(&input);
        self.publish();
    }

    /// Counts a peer that has made another layout of the same decree. Each gossip of it tells that
    /// again, so it is logged once.
    fn log_disagreement(&mut self, node: NodeId, era: Era) {
        counter!("cartwheel_layout_disagreements_total").increment(1);
        if self.disagreeing.insert(node, era) != Some(era) {
            tracing::error!(
                peer = %node, layout = era.layout, decree = era.decree,
                "the peer has another layout under this number: the two run programs that lay out \
                 a cluster differently; run one version, and replace one of the nodes by a new one"
            );
        }
    }

    /// Publishes the present state of membership.
    fn publish(&self) {
        let Parts { me, membership, snapshot, .. } = &self.parts;
        let now = Snapshot::new(*me, membership);
        self.suspicions.count(now.suspected.len());
        let before = snapshot.send_replace(now.clone()).standing;
        if before == now.standing {
            return;
        }
        match now.standing {
            Standing::Removed | Standing::Draining => tracing::warn!(
                "this node was removed from the cluster: it hands off what it holds and takes no \
                 requests; after that, a restart with --name, --seed and --join adds it as a new \
                 node"
            ),
            Standing::NoView | Standing::Joining | Standing::Member => {
                tracing::info!("this node: {}", now.standing);
            }
        }
    }

    fn dial(&mut self) {
        let addresses = self.parts.membership.addresses();
        self.parts.dialer.dial(addresses);
        self.publish();
    }

    /// Stages changes if the layout allows all of them. Returns a preview of their effect together
    /// with that of the changes staged before.
    fn stage(
        &mut self,
        changes: &[NewChange],
        only_plan: bool,
    ) -> Result<ChangePreview, StageError> {
        let Allowed { staged, preview } =
            staging::check(self.parts.me, &self.parts.membership, changes)?;
        if !only_plan {
            for staged in staged {
                tracing::info!(change = %staged, "staged");
                self.step(MemberInput::Stage(staged));
            }
        }
        Ok(preview)
    }
}
