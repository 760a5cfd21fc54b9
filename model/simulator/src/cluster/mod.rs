//! The simulated cluster and its event loop.
//!
//! The other modules extend [`Cluster`] by concern: `io` runs the shards and membership, `links`
//! and `peers` connect the nodes, `faults` injects faults, `operator` runs administrative commands,
//! `inputs` adds requests and commands, `liveness` runs clones, and `traces` explains a failure.
//!
//! Two parts stand apart. The `network` knows nothing of the nodes, and the `checks` see them
//! read-only.

mod checks;
mod faults;
mod inputs;
mod io;
mod links;
mod liveness;
pub(crate) mod network;
mod operator;
mod peers;
mod quiet;
pub mod scripted;
pub(crate) mod traces;

use std::{collections::VecDeque, sync::Arc, time::Duration};

use cartwheel_driver::{control::Event as ControlEvent, shard::Event as ShardEvent};
use cartwheel_environment::rng::Rng;
use cartwheel_properties::{Behaviour, Share};
use cartwheel_protocol::{
    Config, Effect, Input, ReplicationPath,
    id::NodeId,
    key::Partitions,
    membership::{MemberInput, MemberMessage, PersistentState, Stamped},
    mutants,
    record::Stored,
    request::{Refusal, Request, Response},
    ring::{Layout, LayoutError, Member},
    shard_of,
    view::View,
    wire_version::BASE_VERSION,
};

pub use self::inputs::barriers::BarrierCall;
use self::{
    checks::Ghost,
    faults::adversary::AdversaryState,
    inputs::{barriers::Barriers, expiry::Expiries},
    liveness::Outages,
    network::NetworkState,
    scripted::{Hook, Signal},
    traces::entry_trace::Watch,
    traces::member_trace::MemberTrace,
};
use crate::{
    event::{Envelope, Event, Events, RequestOutcome, Run},
    host::{Host, Shard, member},
    settings::{Settings, Span},
};

/// A simulated cluster.
///
/// Hosts are numbered from zero, starting with the initial members.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(crate) settings: Arc<Settings>,
    pub(crate) now_us: u64,
    pub(crate) events: Events,
    pub(crate) hosts: Vec<Host>,
    network: NetworkState,
    /// The hosts that nodes get as seeds when they start.
    pub(crate) seeds: Vec<usize>,
    hook: Option<Hook>,
    /// Queued inputs caused by the current event.
    follow_ups: VecDeque<FollowUp>,
    /// Request outcomes that the caller has not collected yet.
    outcomes: Vec<(u64, RequestOutcome)>,
    requests: u64,
    /// The time of the last call to `random`, and its sequence number within that instant.
    last_random: (u64, u64),
    trace: u64,
    /// The recording of every step, if one was requested.
    behaviour: Option<Behaviour>,
    observer: Option<fn(Observed<'_>)>,
    pub(crate) counts: Counts,
    unexpected_errors: Vec<String>,
    adversary: AdversaryState,
    pub(crate) watched: Option<Watch>,
    member_trace: Option<MemberTrace>,
    ghost: Ghost,
    outages: Outages,
    barriers: Barriers,
    expiries: Expiries,
}

/// A value that passes between the simulator and the core.
#[derive(Clone, Copy, Debug, Hash)]
pub enum Observed<'a> {
    /// A node's response to a client.
    Response(&'a Response),
    /// An input of a shard.
    Input(&'a Input),
    /// An effect of a shard.
    Effect(&'a Effect),
    /// A record that a shard has read and then replaced.
    Stored(&'a Stored),
    /// An input of membership.
    MemberInput(&'a MemberInput),
}

/// Event and fault counters, which show whether a run actually exercised its faults.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// Events handled.
    pub events: u64,
    /// Messages between nodes.
    pub sent: u64,
    /// Messages that shards have sent for clients' requests, even without a connection.
    pub request_messages: u64,
    /// Likewise for repair and other background work.
    pub background_messages: u64,
    /// Messages that the network lost, or that a shard dropped.
    pub lost: u64,
    /// Messages that arrived twice.
    pub duplicated: u64,
    /// Messages that got an extra long delay.
    pub late: u64,
    /// Messages buffered on a stalled link.
    pub held: u64,
    /// Messages for which there was no connection.
    pub unconnected: u64,
    /// Messages that the adversary has blocked or withheld.
    pub blocked: u64,
    /// Crashes, corrupt records and membership changes injected by the adversary.
    pub targeted_faults: u64,
    /// Unsynced steps lost in crashes.
    pub steps_lost: u64,
    /// Records that shards have prefetched.
    pub prefetches: u64,
    /// Barriers that completed and were checked against the disks.
    pub barriers: u64,
    /// Acknowledged removals of expired keys, while their run had other requests in flight (E1).
    pub expired_concurrently: u64,
    /// Additions that were acknowledged in a change with others (rule O2).
    pub shared_additions: u64,
    /// The acknowledged entries; judged unless they may have lost all their disks.
    pub promises: Share,
    /// The outages that were due; judged if the cluster could spare a minority.
    pub outages: Share,
    /// The clock readings while a clock was wrong; judged if the node's time had to be right.
    pub clock_readings: Share,
    /// The runs that moved cold values; judged if they were allowed few redundant copies.
    pub transfers: Share,
    /// Messages that delivered copies, by replication path, in the order of [`REPLICATION_PATHS`].
    pub by_path: [u64; REPLICATION_PATHS.len()],
}

impl Counts {
    /// Returns the number of messages that delivered copies by one path.
    fn of_path(&mut self, path: ReplicationPath) -> &mut u64 {
        let index = REPLICATION_PATHS.iter().position(|(listed, _)| *listed == path);
        &mut self.by_path[index.expect("all paths are listed")]
    }
}

/// All replication paths, with their display names.
pub const REPLICATION_PATHS: [(ReplicationPath, &str); 7] = [
    (ReplicationPath::Replicated, "replication"),
    (ReplicationPath::Hinted, "hint"),
    (ReplicationPath::HandedOff, "handoff"),
    (ReplicationPath::Repaired, "read repair"),
    (ReplicationPath::Exchanged, "anti-entropy"),
    (ReplicationPath::CaughtUp, "catch-up"),
    (ReplicationPath::Recovered, "corruption repair"),
];

impl Counts {
    /// Returns the field-wise sum of two sets of counters.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            events: self.events + other.events,
            sent: self.sent + other.sent,
            request_messages: self.request_messages + other.request_messages,
            background_messages: self.background_messages + other.background_messages,
            lost: self.lost + other.lost,
            duplicated: self.duplicated + other.duplicated,
            late: self.late + other.late,
            held: self.held + other.held,
            unconnected: self.unconnected + other.unconnected,
            blocked: self.blocked + other.blocked,
            targeted_faults: self.targeted_faults + other.targeted_faults,
            steps_lost: self.steps_lost + other.steps_lost,
            prefetches: self.prefetches + other.prefetches,
            barriers: self.barriers + other.barriers,
            expired_concurrently: self.expired_concurrently + other.expired_concurrently,
            shared_additions: self.shared_additions + other.shared_additions,
            promises: self.promises + other.promises,
            outages: self.outages + other.outages,
            clock_readings: self.clock_readings + other.clock_readings,
            transfers: self.transfers + other.transfers,
            by_path: std::array::from_fn(|way| self.by_path[way] + other.by_path[way]),
        }
    }
}

/// An input caused by another input, handled at the same virtual time.
#[derive(Clone, Debug)]
enum FollowUp {
    /// An event that a shard handles at once.
    Shard(usize, u16, ShardEvent<u64>),
    Control(usize, ControlEvent),
    /// A membership message that a node sends to a peer.
    Gossip(usize, NodeId, MemberMessage),
    /// A shard has a new event in its inbox.
    Wake(usize, u16),
}

/// The purpose of a random number, which selects an independent random stream.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Message,
    Delay,
    Connection,
    Sync,
    Crash,
    Choice,
    Client,
    Start,
    Adversary,
    Operation,
    Period,
    Neighbours,
    Expiry,
    Store,
}

impl Cluster {
    /// Bootstraps a cluster and starts its nodes.
    ///
    /// # Errors
    /// Fails if the members and buckets do not form a valid layout.
    pub fn new(settings: Settings) -> Result<Self, LayoutError> {
        let mut cluster = Self::bootstrap(settings)?;
        (0..cluster.hosts.len()).for_each(|host| cluster.start(host));
        Ok(cluster)
    }

    /// Bootstraps a cluster in which no node runs yet.
    fn bootstrap(settings: Settings) -> Result<Self, LayoutError> {
        let zones = settings.zones.iter().enumerate();
        let members: Vec<Member> = zones.map(|(host, zone)| member(host, 0, *zone)).collect();
        let partitions: Partitions = settings.partitions;
        let layout = {
            // Only the model checks the mutants of the first layout.
            let _guard = mutants::enable(None);
            Layout::form(members.clone(), partitions, settings.buckets.clone())?
        };

        let mut view = View::new(Arc::new(layout));
        if settings.driver.upgrade_at_us().is_some() {
            view = view.with_wire_version(BASE_VERSION);
        }
        let view = Arc::new(view);
        let mut cluster = Self::without_hosts(settings);
        cluster.seeds = (0..members.len().min(3)).collect();
        for (host, member) in members.into_iter().enumerate() {
            let settings = &cluster.settings;
            let new = Host::new(member, settings.zones[host], settings);
            cluster.hosts.push(Host { has_old_binary: settings.upgrades(), ..new });
            cluster.store_first_view(host, view.clone());
        }
        Ok(cluster)
    }

    /// Creates a cluster of a deployment, whose `hosts` have empty disks.
    pub(crate) fn among_others(settings: Settings, hosts: usize) -> Self {
        let mut cluster = Self::without_hosts(settings);
        cluster.network.stray_dials = Some(Vec::new());
        (0..hosts).for_each(|host| cluster.add_host(host, 0));
        cluster
    }

    /// Makes the view of layout 1 durable on an empty disk.
    pub(crate) fn store_first_view(&mut self, host: usize, view: Arc<View>) {
        let mut rng = Self::random_at(&self.settings, 0, Purpose::Store, 0);
        let disk = &mut self.hosts[host].disk;
        let step = disk.save(Arc::new(PersistentState::new(view)));
        disk.sync(step, &mut rng);
    }

    fn without_hosts(settings: Settings) -> Self {
        Self {
            hosts: Vec::new(),
            seeds: Vec::new(),
            settings: Arc::new(settings),
            now_us: 0,
            events: Events::default(),
            network: NetworkState::default(),
            hook: None,
            follow_ups: VecDeque::new(),
            outcomes: Vec::new(),
            requests: 0,
            last_random: (0, 0),
            trace: 0,
            behaviour: None,
            observer: None,
            counts: Counts::default(),
            unexpected_errors: Vec::new(),
            adversary: AdversaryState::default(),
            watched: None,
            member_trace: None,
            ghost: Ghost::default(),
            outages: Outages::default(),
            barriers: Barriers::default(),
            expiries: Expiries::default(),
        }
    }

    /// Enables the mutant of the settings until the guard is dropped. Every public method that
    /// reaches the core begins with this, and so must a simulated client.
    pub fn enable_mutant(&self) -> mutants::Guard {
        mutants::enable(self.settings.mutant)
    }

    /// The virtual time since the cluster was bootstrapped, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    fn now(&self) -> Duration {
        Duration::from_micros(self.now_us)
    }

    /// Returns the time on the clock of a host's drivers, which begins with their process.
    fn uptime(&self, host: usize) -> Duration {
        let started_us = self.hosts[host].process.as_ref().map_or(0, |process| process.started_us);
        Duration::from_micros(self.now_us - started_us)
    }

    /// Returns a running hash of all events, for checking that two runs are identical.
    pub fn trace(&self) -> u64 {
        self.trace
    }

    /// Records every further step of the core in `behaviour`.
    pub fn record(&mut self, behaviour: Behaviour) {
        self.behaviour = Some(behaviour);
    }

    /// Records a result that goes to a client as a step of its own, if steps are recorded.
    pub fn record_result(&mut self, record: impl FnOnce(&mut Behaviour)) {
        if let Some(behaviour) = &mut self.behaviour {
            record(behaviour);
            behaviour.end_step(self.now_us);
        }
    }

    /// Shows every further input, effect and storage result to `observer`.
    pub fn observe(&mut self, observer: fn(Observed<'_>)) {
        self.observer = Some(observer);
    }

    /// The recording that [`Cluster::record`] began.
    pub fn behaviour(&self) -> Option<&Behaviour> {
        self.behaviour.as_ref()
    }

    /// Returns the event and fault counters.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the times at which a running shard adopted other layouts on a disk with slow fsyncs,
    /// or a view bump that had waited for one, in microseconds.
    pub fn slow_view_changes_us(&self) -> &[u64] {
        &self.ghost.slow_view_changes_us
    }

    /// Returns the periods in which the network lost or delayed a message, or an fsync was slow, in
    /// microseconds. They are in order, and do not overlap.
    pub fn delays_us(&self) -> &[Span] {
        &self.network.delays_us
    }

    /// Returns the unexpected errors so far: node exits and disagreements about the layout.
    pub fn unexpected_errors(&self) -> &[String] {
        &self.unexpected_errors
    }

    /// Handles events until a client request completes, a property is violated or `until_us` is
    /// reached. Time does not advance until the caller has collected all request outcomes.
    pub fn run_until(&mut self, until_us: u64) {
        let _guard = self.enable_mutant();
        while self.outcomes.is_empty() && self.ghost.violation.is_none() {
            let Some(event) = self.advance(until_us) else { return };
            self.handle(event);
            self.maybe_poll_barrier();
            self.maybe_expire();
            self.maybe_check_progress();
        }
    }

    /// Pops the next event and advances the clock to it. If none is due by `until_us`, advances the
    /// clock to `until_us` and returns `None`.
    #[inline]
    fn advance(&mut self, until_us: u64) -> Option<Event> {
        let Some((at_us, event)) = self.events.next_until(until_us) else {
            self.now_us = self.now_us.max(until_us);
            return None;
        };
        self.now_us = at_us;
        Some(event)
    }

    /// Removes and returns the outcomes of completed client requests, with their request numbers.
    pub fn take_outcomes(&mut self) -> Vec<(u64, RequestOutcome)> {
        std::mem::take(&mut self.outcomes)
    }

    /// Sends a client request to the node on `host`, and returns the request number.
    pub fn request(&mut self, host: usize, request: Request) -> u64 {
        self.request_from(None, host, request)
    }

    /// Like [`Cluster::request`], for a client in a zone. With `None`, it is in the host's zone.
    pub fn request_from(&mut self, zone: Option<usize>, host: usize, request: Request) -> u64 {
        self.requests += 1;
        let number = self.requests;
        self.adversary.is_paused &= request.operation.is_read() || self.adversary.is_retired;
        if host >= self.hosts.len() {
            self.respond(host, number, RequestOutcome::Refused);
            return number;
        }
        let mut at_us = self.now_us + self.client_delay_us(host);
        if let Some(zone) = zone {
            at_us += self.zone_delay_us(zone, host);
            self.network.client_zones.insert(number, zone);
        }
        self.events.add(at_us, Event::Request { to: host, number, request: Box::new(request) });
        number
    }

    /// Returns a random one-way delay between a client and a node.
    fn client_delay_us(&mut self, host: usize) -> u64 {
        let delay = self.settings.network.delay_us;
        delay.draw(&mut self.random(Purpose::Client, host as u64))
    }

    /// Returns the random number generator for a client's operation that starts now.
    pub fn client_rng(&mut self) -> Rng {
        self.random(Purpose::Operation, 0)
    }

    pub(crate) fn random(&mut self, purpose: Purpose, stream: u64) -> Rng {
        self.last_random = match self.last_random {
            (at_us, count) if at_us == self.now_us => (at_us, count + 1),
            _ => (self.now_us, 0),
        };
        let stream = stream ^ (self.last_random.1 << 32);
        Self::random_at(&self.settings, self.now_us, purpose, stream)
    }

    /// Returns a generator for a host's store, which shifts no other draw.
    fn store_rng(&self, host: usize) -> Rng {
        Self::random_at(&self.settings, self.now_us, Purpose::Store, host as u64)
    }

    pub(crate) fn random_at(settings: &Settings, at_us: u64, purpose: Purpose, stream: u64) -> Rng {
        let other = settings.forks.iter().rfind(|(from_us, _)| at_us >= *from_us);
        let seed = other.map_or(settings.seed, |(_, seed)| *seed);
        let moment = Rng::of(seed, at_us).bits();
        Rng::of(moment, ((purpose as u64) << 56) ^ stream)
    }

    fn handle(&mut self, event: Event) {
        let (receiver, kind) = event.receiver();
        let seen = self.now_us << 8 ^ receiver.map_or(0, |host| (host as u64 + 1) << 4);
        self.trace = (self.trace ^ seen ^ u64::from(kind)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.counts.events += 1;
        if let Some(deferred) = receiver.and_then(|host| self.hosts[host].deferred.as_mut()) {
            deferred.push(event);
            return;
        }
        match event {
            Event::Envelope { to, from, envelope: Envelope::Shard(message), .. }
                if self.turn_away(to, from, &message) => {}
            Event::Envelope { to, from, envelope, is_stale } => {
                self.deliver(to, from, envelope, is_stale);
            }
            Event::MemberTimer { of } => {
                if self.fire_member_timers(of) {
                    self.maybe_issue_commands(of.host);
                    self.maybe_leave_base_version(of.host);
                    self.maybe_disturb(of.host);
                    self.maybe_send_bursts(of.host);
                    self.maybe_write_cold_values(of.host);
                }
            }
            Event::Turn { of, shard, due_us } => {
                if self.shard_of(of, shard).is_some_and(|it| it.next_turn_us == Some(due_us)) {
                    self.run_turn(of.host, shard);
                }
            }
            Event::Read { of, shard, key } => self.read_ahead(of, shard, key),
            Event::Fetched { of, shard, key, read } => {
                if let Some(at) = self.shard_of(of, shard) {
                    at.prefetches -= 1;
                    self.enqueue(of.host, shard, ShardEvent::Fetched { key: *key, read });
                }
            }
            Event::Synced { of, step } => self.synced(of, step),
            Event::Dial { of, node } => self.dial(of, node),
            Event::Closed { of, node } => self.report_connection(of, node),
            Event::Inject { of, fault } => self.inject(of, &fault),
            Event::Seeds { of } => self.ask_seeds(of),
            Event::Request { to, number, .. } if self.is_out_of_memory(to) => {
                let response = Response::Refused(Refusal::Overloaded);
                self.respond(to, number, RequestOutcome::Response(response));
            }
            Event::Request { to, number, request } => self.accept_request(to, number, *request),
            Event::RequestOutcome { number, outcome } => {
                self.note_expiry_outcome(number, &outcome);
                self.outcomes.push((number, outcome));
            }
        }
        self.settle();
    }

    /// Handles all queued follow-up inputs, then runs the scheduled probes.
    pub(crate) fn settle(&mut self) {
        while let Some(next) = self.follow_ups.pop_front() {
            match next {
                FollowUp::Shard(host, shard, event) => {
                    if self.passes_hook(host, || Signal::ShardEvent) {
                        self.notify(host, shard, event);
                    }
                }
                FollowUp::Control(host, event) => self.control(host, event),
                FollowUp::Gossip(host, to, message) => self.send_stamped(host, to, message),
                FollowUp::Wake(host, shard) => self.wake(host, shard),
            }
        }
        self.checks().run_probes();
    }

    fn process_of(&mut self, run: Run) -> Option<&mut crate::host::Process> {
        let process = self.hosts[run.host].process.as_mut();
        process.filter(|process| process.run == run)
    }

    fn shard_of(&mut self, run: Run, shard: u16) -> Option<&mut Shard> {
        Some(&mut self.process_of(run)?.shards[usize::from(shard)])
    }

    fn deliver(&mut self, to: usize, from: NodeId, envelope: Envelope, is_stale: bool) {
        let newest = self.formats(to).newest;
        let Some(process) = &mut self.hosts[to].process else { return };
        match envelope {
            Envelope::Shard(message) => {
                let shard = shard_of(message.partition(), process.shards.len() as u16);
                if is_stale && self.settings.cold_values_per_s > 0 {
                    self.ghost.shard_mut(to, shard).stale.push((*message).clone());
                }
                if let Some((path, _)) = message.copies(self.hosts[to].id()) {
                    *self.counts.of_path(path) += 1;
                }
                let event = self.event_for(to, Input::Message { from, message: *message });
                self.enqueue(to, shard, event);
            }
            Envelope::Member(stamped) => {
                let Stamped { stamp, message } = *stamped;
                // A connection carries nothing that is newer than its wire version (rule U1).
                if message.wire_version() > newest {
                    return;
                }
                if let Some(stamp) = stamp {
                    self.observe_stamp(to, from, stamp);
                }
                let before = self.checks().known_before(to, &message);
                self.control(to, ControlEvent::Input(MemberInput::Message { from, message }));
                before.iter().for_each(|before| self.checks().check_known(to, before));
            }
        }
    }

    /// Delivers a request's outcome to its client after a network delay.
    pub(crate) fn respond(&mut self, from: usize, number: u64, mut outcome: RequestOutcome) {
        if let RequestOutcome::Response(response) = &mut outcome {
            self.blame_stalled_disk(from, response);
            self.observer.iter().for_each(|observe| observe(Observed::Response(response)));
            if let Some(node) = self.hosts.get(from).map(Host::id) {
                self.record_result(|behaviour| behaviour.response(node, number, response));
            }
        }
        let mut at_us = self.now_us + self.client_delay_us(from);
        if let Some(zone) = self.network.client_zones.remove(&number) {
            at_us += self.zone_delay_us(zone, from);
        }
        self.events.add(at_us, Event::RequestOutcome { number, outcome });
    }

    /// Returns the cluster's settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Restarts the running nodes with another configuration of their replicas.
    pub fn restart_with(&mut self, core: Config) {
        Arc::make_mut(&mut self.settings).core = core;
        for host in 0..self.hosts.len() {
            self.restart(host);
        }
    }

    /// The true wall-clock time, without skew, in milliseconds since 1970.
    pub fn wall_clock_ms(&self) -> u64 {
        self.settings.wall_clock_ms(self.now_us)
    }

    /// A node's wall clock, in milliseconds since 1970.
    pub(crate) fn clock_ms(&self, host: usize) -> u64 {
        self.wall_clock_ms().saturating_add_signed(self.hosts[host].clock_ms)
    }
}
