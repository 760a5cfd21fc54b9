//! Control thread: runs the [driver](cartwheel_driver::control) of membership.
//!
//! The thread handles one event at a time: reports from shards, opened and closed connections,
//! gossip, and operators' requests. Beside the driver, it runs reaps and publishes a [`Snapshot`].

mod capacity;
mod cluster_time;
mod dialer;
mod inbox;
mod io;
mod log;
pub(crate) mod outbound;
mod reachability;
mod reaping;
mod seeds;
mod snapshot;
mod staging;
mod suspicions;

use std::{
    panic::{self, AssertUnwindSafe},
    sync::Arc,
    thread::JoinHandle,
    time::Instant,
};

use cartwheel_driver::control::{self as driver, Event, Incarnations, Io};
use cartwheel_protocol::{
    Input, Report,
    id::{AddId, NodeId},
    membership::{MemberInput, Membership, PersistentState, Stamped},
};
use cartwheel_rpc::{
    members::{NewChange, StageError},
    reaping::ReapError,
};
use tokio::sync::watch;

pub(crate) use self::{
    capacity::Survey,
    cluster_time::SharedClock,
    dialer::Dialer,
    inbox::{ControlEvent, ControlInbox, ControlReceiver, inbox},
    reaping::{Reaping, Schedule},
    seeds::{look_up, watch_seeds},
    snapshot::Snapshot,
    staging::Checked,
};
use self::{
    io::ControlIo,
    reaping::{ReapOrder, ShardRun},
};
use crate::{
    error::NodeError,
    shard::{
        Router, ShardStatus,
        pool::{FailStop, Writer, panic_message},
    },
    store::metadata::{self, ReapTime},
};

/// The dependencies of the control thread.
pub(crate) struct Parts {
    pub(crate) me: NodeId,
    pub(crate) name: String,
    /// Whether the node was started with `--join` but without `--zone`.
    pub(crate) joins_without_zone: bool,
    pub(crate) membership: Membership,
    pub(crate) clock: Arc<SharedClock>,
    pub(crate) receiver: ControlReceiver,
    /// Sends membership state to the committer.
    pub(crate) writer: Writer,
    pub(crate) router: Arc<Router>,
    pub(crate) dialer: Dialer,
    pub(crate) snapshot: watch::Sender<Snapshot>,
    pub(crate) shards: Vec<Arc<ShardStatus>>,
    pub(crate) reaping: Reaping,
    /// The incarnations that handshakes announce and verify.
    pub(crate) incarnations: Arc<Incarnations>,
}

/// State of the control thread.
pub(crate) struct Control {
    driver: driver::Control,
    io: ControlIo,
    /// Whether the node's own clock was far from the cluster's time in the last gossip period.
    is_skewed: bool,
}

impl Control {
    /// Starts the membership state machine from its persisted state, and sends the view, if any, to
    /// the shards.
    pub(crate) fn new(parts: Parts, saved: Option<Arc<PersistentState>>) -> Self {
        let mut io = ControlIo::new(parts);
        let driver = driver::Control::start(io.parts.me, saved, &mut io);
        io.publish();
        let mut control = Self { driver, io, is_skewed: false };
        control.save_schedule();
        control
    }

    /// Spawns the control thread, which runs until it is stopped.
    ///
    /// A panic halts the node, because views and suspicions would never be updated again.
    pub(crate) fn spawn(self, fail_stop: FailStop) -> Result<JoinHandle<()>, NodeError> {
        std::thread::Builder::new()
            .name("control".into())
            .spawn(move || match panic::catch_unwind(AssertUnwindSafe(|| self.run())) {
                Ok(None) => {}
                Ok(Some(why)) => fail_stop(&why),
                Err(panic) => {
                    let why = panic_message(panic.as_ref());
                    fail_stop(&format!("membership panicked: {why}"));
                }
            })
            .map_err(|source| NodeError::System { what: "cannot spawn the control thread", source })
    }

    /// Runs the event loop. If the node must halt, stops and returns the reason.
    fn run(mut self) -> Option<String> {
        while !self.io.has_stopped && self.io.failure.is_none() {
            if self.io.has_new_addresses {
                self.io.publish();
            }
            let timer = self.driver.next_due().map(|due| self.io.started + due);
            let until = timer.into_iter().chain(self.io.parts.reaping.next()).min();
            match self.io.parts.receiver.receive(until) {
                Some(ControlEvent::Stop) => return None,
                Some(event) => self.handle(event),
                None => {}
            }
            self.fire_due();
        }
        self.io.failure
    }

    fn handle(&mut self, event: ControlEvent) {
        match event {
            ControlEvent::Evidence(evidence) => self.step(MemberInput::Evidence(evidence)),
            ControlEvent::Connection { node, is_open } => {
                self.io.log_connection(node, is_open);
                self.io.suspicions.connection(node, is_open);
                let version = self.io.parts.dialer.transport.wire_version(node);
                self.drive(Event::Connection { node, is_open, version });
                self.io.publish_lasting_suspicions();
            }
            ControlEvent::RoundTrip(node, took) => self.io.parts.router.connected(node, took),
            ControlEvent::Message { from, message: Stamped { stamp, message } } => {
                if let Some(stamp) = stamp {
                    self.io.parts.clock.observe(from, stamp);
                }
                let own_row_at_peer = message.row_digest(self.io.parts.me);
                self.step(MemberInput::Message { from, message });
                if let Some(at_peer) = own_row_at_peer {
                    self.io.check_reachability(at_peer);
                }
            }
            ControlEvent::Report {
                shard,
                report: Report::ReapEnded { end, partition, rounds, given_up },
            } => {
                self.shard_reaped(&ShardRun {
                    shard,
                    end: end.into(),
                    partition,
                    rounds,
                    given_up,
                });
            }
            ControlEvent::Report { shard, report } => {
                self.step(MemberInput::Report { shard, report });
                self.io.publish();
            }
            ControlEvent::Newer => {
                for node in self.io.parts.receiver.newer() {
                    let report = Report::Newer(node);
                    self.step(MemberInput::Report { shard: 0, report });
                }
            }
            ControlEvent::Greeted(peer) => self.drive(Event::Greeted(peer)),
            ControlEvent::Seed(seed) => self.drive(Event::Seed(seed)),
            ControlEvent::SeedGone(address) => self.drive(Event::SeedGone(address)),
            ControlEvent::Displaced(newer) => self.io.displace(&newer),
            ControlEvent::Members { reply } => {
                // The client may have disconnected.
                let _ = reply.send(snapshot::members(&self.io.parts, self.io.started.elapsed()));
            }
            ControlEvent::Stage { changes, only_plan, survey, reply } => {
                // If the client has disconnected, its changes stay staged.
                let _ = reply.send(self.stage(&changes, only_plan, survey.as_ref()));
            }
            ControlEvent::Join(command) => self.step(MemberInput::Join(command)),
            ControlEvent::Reap { up_to, reply } => {
                // If the client has disconnected, the reap run continues.
                let _ = reply.send(self.reap(up_to));
            }
            ControlEvent::Reaping { reply } => {
                // The client may have disconnected.
                let _ = reply.send(self.io.parts.reaping.state());
            }
            ControlEvent::Durable => {
                let Writer { watermarks, shard, .. } = &self.io.parts.writer;
                self.drive(Event::Durable(watermarks.take(*shard)));
            }
            ControlEvent::SaveIncarnations => self.driver.save_incarnations(&mut self.io),
            ControlEvent::Stop => {}
        }
    }

    /// Passes an event to the driver.
    fn drive(&mut self, event: Event) {
        self.driver.handle(event, &mut self.io);
    }

    fn step(&mut self, input: MemberInput) {
        self.drive(Event::Input(input));
    }

    fn fire_due(&mut self) {
        if self.driver.fire_due(&mut self.io) {
            self.is_skewed = self.io.parts.clock.report_skew(self.is_skewed);
            self.io.publish_lasting_suspicions();
        }
        let now = Instant::now();
        if self.io.parts.reaping.next().is_some_and(|at| at <= now) {
            let clock = self.io.parts.router.clock().now();
            let is_member = self.is_member();
            let order =
                self.io.parts.reaping.begin_scheduled(now, clock, self.io.changed, is_member);
            self.order_reap(order);
        }
    }

    /// Persists the due time of the next scheduled reap if it has changed, so that a restart does
    /// not postpone it.
    fn save_schedule(&mut self) {
        if let Some(due_in) = self.io.parts.reaping.take_unsaved_delay() {
            let due = self.io.parts.router.clock().since_1970() + due_in;
            self.io.commit(vec![metadata::write_reap_time(ReapTime::Due, due)]);
        }
    }

    fn is_member(&self) -> bool {
        let Parts { me, membership, .. } = &self.io.parts;
        membership.view().is_some_and(|view| view.is_member(*me))
    }

    /// Starts a reap run at an operator's request.
    fn reap(&mut self, up_to: Option<AddId>) -> Result<(), ReapError> {
        if !self.is_member() {
            return Err(ReapError::NoMember);
        }
        let order = self.io.parts.reaping.begin(up_to, self.io.parts.router.clock().now())?;
        self.order_reap(Some(order));
        Ok(())
    }

    /// Continues the reap run with the next shard, or records its end.
    fn shard_reaped(&mut self, ended: &ShardRun) {
        let next = self.io.parts.reaping.shard_ended(ended);
        if let Some(outcome) = self.io.parts.reaping.take_outcome() {
            tracing::info!("{}", self.io.named(outcome));
        }
        self.order_reap(next);
        self.save_schedule();
        if self.io.parts.reaping.state().is_complete() {
            let now = self.io.parts.router.clock().since_1970();
            Reaping::export_completion(now);
            self.io.commit(vec![metadata::write_reap_time(ReapTime::Completed, now)]);
        }
    }

    /// Sends the reap command, if any, to its shard.
    fn order_reap(&self, order: Option<ReapOrder>) {
        if let Some(ReapOrder { shard, run }) = order {
            self.io.parts.router.send(shard, Input::Reap(run));
        }
    }

    /// Stages changes if all of them pass the check, unless `only_plan` is set.
    fn stage(
        &mut self,
        changes: &[NewChange],
        only_plan: bool,
        survey: Option<&Survey>,
    ) -> Result<Checked, StageError> {
        let Parts { me, membership, .. } = &self.io.parts;
        let checked = staging::check(*me, membership, changes, only_plan, survey)?;
        if !only_plan && let Checked::Allowed { staged, preview } = &checked {
            for staged in staged {
                tracing::info!("staged {}", self.io.named(staged));
                self.step(MemberInput::Stage(staged.clone()));
            }
            if let Some(problems) = preview.disk_problems() {
                tracing::warn!("the change proceeds, although {problems}");
            }
        }
        Ok(checked)
    }
}
