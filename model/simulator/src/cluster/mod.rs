//! The simulated cluster and its event loop.
//!
//! The other modules extend [`Cluster`] by concern: `steps` executes the core's effects, `links`
//! and `peers` model the network, `nodes` and `adversary` inject faults, `operator` runs
//! administrative commands, `commands` draws random ones, and `checks`, `quiet` and `entry_trace`
//! observe the result.

mod adversary;
mod checks;
mod commands;
pub(crate) mod entry_trace;
pub(crate) mod links;
mod member_trace;
mod nodes;
mod operator;
mod peers;
mod quiet;
pub mod scripted;
mod steps;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use cartwheel_properties::{Behaviour, Decrees, Ledger, Violation};
use cartwheel_protocol::{
    Effect, Input, Way,
    id::NodeId,
    key::Partitions,
    layout::{Layout, LayoutError, Member},
    membership::{MemberEffect, MemberInput, MemberTimer, Saved},
    request::{Operation, Request},
    shard_of,
    view::{View, ViewId},
};

use self::{
    checks::{Listings, Probes, Rounds},
    entry_trace::Watch,
    links::Wire,
    scripted::Part,
};
use crate::{
    event::{Answer, Envelope, Event, Events, Run},
    host::{Host, member},
    rng::Rng,
    settings::Settings,
};

/// A simulated cluster.
///
/// Its hosts are numbered from zero. The first ones are members from the beginning.
#[derive(Clone, Debug)]
pub struct Cluster {
    pub(crate) settings: Arc<Settings>,
    pub(crate) now_us: u64,
    pub(crate) events: Events,
    pub(crate) hosts: Vec<Host>,
    pub(crate) wires: BTreeMap<(usize, usize), Wire>,
    /// The hosts whose addresses every node is started with.
    pub(crate) seeds: Vec<usize>,
    part: Part,
    /// The number of reap rounds for which all nodes were fit.
    pub(crate) fit_rounds: u64,
    /// Inputs that follow from the present event.
    follow_ups: VecDeque<FollowUp>,
    effects: Vec<Effect>,
    member_effects: Vec<MemberEffect>,
    /// What clients have learned and nobody has taken yet.
    answers: Vec<(u64, Answer)>,
    requests: u64,
    /// The last moment at which a number was drawn, and how many were drawn then.
    drawn: (u64, u64),
    trace: u64,
    /// The recording of every step, if one was requested.
    behaviour: Option<Behaviour>,
    pub(crate) counts: Counts,
    mishaps: Vec<String>,
    is_adversary_paused: bool,
    /// Whether a client's write ends a pause of the adversary.
    may_adversary_resume: bool,
    has_lost_power: bool,
    /// The messages that the adversary withholds from each host, with their senders.
    withheld: BTreeMap<usize, Vec<(NodeId, Envelope)>>,
    pub(crate) watched: Option<Watch>,
    member_trace: Option<member_trace::MemberTrace>,
    pub(crate) ledger: Ledger,
    pub(crate) decrees: Decrees,
    pub(crate) listings: Listings,
    pub(crate) rounds: Rounds,
    pub(crate) probes: Probes,
    /// The newest view that a shard of each node has ever adopted.
    pub(crate) adopted: BTreeMap<NodeId, ViewId>,
    pub(crate) violation: Option<Violation>,
}

/// What has happened so far: without losses the faults of a network prove nothing.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Counts {
    /// Events.
    pub events: u64,
    /// Messages between nodes.
    pub sent: u64,
    /// Messages that the network lost.
    pub lost: u64,
    /// Messages that arrived twice.
    pub twice: u64,
    /// Messages that were late.
    pub late: u64,
    /// Messages that were held at a link that was cut.
    pub held: u64,
    /// Messages for which there was no connection.
    pub unconnected: u64,
    /// Messages that the adversary has jammed or withheld.
    pub jammed: u64,
    /// Crashes, damaged records and changes that the adversary has caused.
    pub strikes: u64,
    /// Unsynced steps that crashes have lost.
    pub steps_lost: u64,
    /// Copies that have reached a node, by the ways of [`WAYS`].
    pub ways: [u64; WAYS.len()],
}

/// The ways in which copies reach a node, with their names.
pub const WAYS: [(Way, &str); 7] = [
    (Way::Replicated, "replicated"),
    (Way::Hinted, "hinted"),
    (Way::HandedOff, "handed off"),
    (Way::Repaired, "repaired"),
    (Way::Exchanged, "exchanged"),
    (Way::CaughtUp, "caught up"),
    (Way::Recovered, "recovered"),
];

impl Counts {
    /// The sum of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            events: self.events + other.events,
            sent: self.sent + other.sent,
            lost: self.lost + other.lost,
            twice: self.twice + other.twice,
            late: self.late + other.late,
            held: self.held + other.held,
            unconnected: self.unconnected + other.unconnected,
            jammed: self.jammed + other.jammed,
            strikes: self.strikes + other.strikes,
            steps_lost: self.steps_lost + other.steps_lost,
            ways: std::array::from_fn(|way| self.ways[way] + other.ways[way]),
        }
    }
}

/// An input that follows from another one, at the same moment.
#[derive(Clone, Debug)]
enum FollowUp {
    Shard(usize, u16, Input),
    Member(usize, MemberInput),
}

/// The purposes of random numbers.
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
    Strike,
    Proposer,
}

impl Cluster {
    /// Bootstraps a cluster and starts its nodes.
    ///
    /// # Errors
    /// The layout that these members and buckets cannot have.
    pub fn new(settings: Settings) -> Result<Self, LayoutError> {
        let mut cluster = Self::bootstrap(settings, Part::Whole)?;
        (0..cluster.hosts.len()).for_each(|host| cluster.start(host));
        Ok(cluster)
    }

    /// Bootstraps a cluster in which no node runs yet.
    fn bootstrap(settings: Settings, part: Part) -> Result<Self, LayoutError> {
        let zones = settings.zones.iter().enumerate();
        let members: Vec<Member> = zones.map(|(host, zone)| member(host, 0, *zone)).collect();
        let partitions: Partitions = settings.partitions;
        let layout = Layout::form(members.clone(), partitions, settings.buckets.clone())?;
        let saved = Arc::new(Saved::new(Arc::new(View::new(Arc::new(layout)))));
        let hosts = members.into_iter().zip(&settings.zones).map(|(member, zone)| {
            let mut host = Host::new(member, *zone, settings.shards);
            host.disk.begin_step();
            host.disk.save(saved.clone());
            host.disk.sync(1);
            host
        });
        Ok(Self {
            hosts: hosts.collect(),
            seeds: (0..settings.zones.len().min(3)).collect(),
            settings: Arc::new(settings),
            now_us: 0,
            events: Events::default(),
            wires: BTreeMap::new(),
            part,
            fit_rounds: 0,
            follow_ups: VecDeque::new(),
            effects: Vec::new(),
            member_effects: Vec::new(),
            answers: Vec::new(),
            requests: 0,
            drawn: (0, 0),
            trace: 0,
            behaviour: None,
            counts: Counts::default(),
            mishaps: Vec::new(),
            is_adversary_paused: false,
            may_adversary_resume: true,
            has_lost_power: false,
            withheld: BTreeMap::new(),
            watched: None,
            member_trace: None,
            ledger: Ledger::default(),
            decrees: Decrees::default(),
            listings: Listings::default(),
            rounds: Rounds::default(),
            probes: Probes::default(),
            adopted: BTreeMap::new(),
            violation: None,
        })
    }

    /// The virtual time since the cluster was bootstrapped, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.now_us
    }

    /// A running hash of all events: two runs with the same one are the same.
    pub fn trace(&self) -> u64 {
        self.trace
    }

    /// Records every further step of the core in `behaviour`.
    pub fn record(&mut self, behaviour: Behaviour) {
        self.behaviour = Some(behaviour);
    }

    /// The recording that [`Cluster::record`] began.
    pub fn behaviour(&self) -> Option<&Behaviour> {
        self.behaviour.as_ref()
    }

    /// What has happened so far.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// What should never happen: nodes that exited unexpectedly, or that disagree on the layout.
    pub fn mishaps(&self) -> &[String] {
        &self.mishaps
    }

    /// Lets events happen until a client has learned something, until this time, or until a
    /// property is violated. Time stands still while there are answers that nobody has taken.
    pub fn run_until(&mut self, until_us: u64) {
        while self.answers.is_empty() && self.violation.is_none() {
            let Some(event) = self.advance(until_us) else { return };
            self.handle(event);
        }
    }

    /// Takes the next event and moves the clock to it, or to this time if that comes first.
    #[inline]
    fn advance(&mut self, until_us: u64) -> Option<Event> {
        let Some((at_us, event)) = self.events.next_until(until_us) else {
            self.now_us = self.now_us.max(until_us);
            return None;
        };
        self.now_us = at_us;
        Some(event)
    }

    /// Takes what clients have learned, by the numbers of their requests.
    pub fn take_answers(&mut self) -> Vec<(u64, Answer)> {
        std::mem::take(&mut self.answers)
    }

    /// Sends a client's request to the node at a host. Returns its number.
    pub fn request(&mut self, host: usize, request: Request) -> u64 {
        self.requests += 1;
        let number = self.requests;
        self.is_adversary_paused &= request.operation.is_read() || !self.may_adversary_resume;
        if host >= self.hosts.len() {
            self.answer(host, number, Answer::Refused);
            return number;
        }
        let at_us = self.now_us + self.client_delay_us(host);
        self.events.add(at_us, Event::Request { to: host, number, request: Box::new(request) });
        number
    }

    /// The time from a client to a node, or back.
    fn client_delay_us(&mut self, host: usize) -> u64 {
        let delay = self.settings.network.delay_us;
        delay.draw(&mut self.random(Purpose::Client, host as u64))
    }

    /// Returns the random numbers of an operation on an atomic register that begins now.
    pub fn proposer_rng(&mut self) -> Rng {
        self.random(Purpose::Proposer, 0)
    }

    pub(crate) fn random(&mut self, purpose: Purpose, who: u64) -> Rng {
        self.drawn = match self.drawn {
            (at_us, count) if at_us == self.now_us => (at_us, count + 1),
            _ => (self.now_us, 0),
        };
        let who = who ^ (self.drawn.1 << 32);
        Self::random_at(&self.settings, self.now_us, purpose, who)
    }

    pub(crate) fn random_at(settings: &Settings, at_us: u64, purpose: Purpose, who: u64) -> Rng {
        let other = settings.futures.iter().rfind(|(from_us, _)| at_us >= *from_us);
        let seed = other.map_or(settings.seed, |(_, seed)| *seed);
        let moment = Rng::of(seed, at_us).bits();
        Rng::of(moment, ((purpose as u64) << 56) ^ who)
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
            Event::Envelope { to, from, envelope } => self.deliver(to, from, envelope),
            Event::Timer { of, shard, timer, set } => {
                if let Some(process) = self.process_of(of)
                    && process.shards[usize::from(shard)].timers.get(&timer) == Some(&set)
                {
                    process.shards[usize::from(shard)].timers.remove(&timer);
                    self.step_shard(of.host, shard, Input::Timeout(timer));
                    self.maybe_plan_probe(of.host, timer);
                }
            }
            Event::MemberTimer { of, timer, set } => {
                if let Some(process) = self.process_of(of)
                    && process.member_timers.get(&timer) == Some(&set)
                {
                    process.member_timers.remove(&timer);
                    self.note_runs(of.host);
                    self.step_member(of.host, MemberInput::Timeout(timer));
                    if timer == MemberTimer::Gossip {
                        self.maybe_issue_commands(of.host);
                    }
                }
            }
            Event::Synced { of, step } => self.synced(of, step),
            Event::Dial { of, node } => self.dial(of, node),
            Event::Connection { of, evidence } => self.connection(of, evidence),
            Event::Strike { of, strike } => self.strike(of, &strike),
            Event::Seeds { of } => self.ask_seeds(of),
            Event::Request { to, number, request } => self.accept_request(to, number, *request),
            Event::Answer { number, answer } => self.answers.push((number, answer)),
        }
        self.settle();
    }

    /// Executes all inputs that follow from what has just happened.
    pub(crate) fn settle(&mut self) {
        while let Some(next) = self.follow_ups.pop_front() {
            match next {
                FollowUp::Shard(host, shard, input) => self.step_shard(host, shard, input),
                FollowUp::Member(host, input) => self.step_member(host, input),
            }
        }
        self.run_probes();
    }

    fn process_of(&mut self, run: Run) -> Option<&mut crate::host::Process> {
        let process = self.hosts[run.host].process.as_mut();
        process.filter(|process| process.run == run)
    }

    fn deliver(&mut self, to: usize, from: NodeId, envelope: Envelope) {
        let Some(process) = &mut self.hosts[to].process else { return };
        match envelope {
            Envelope::Shard(message) => {
                let shard = shard_of(message.partition(), process.shards.len() as u16);
                if let Some((way, _)) = message.copies(self.hosts[to].id()) {
                    let way = WAYS.iter().position(|(of, _)| *of == way);
                    way.into_iter().for_each(|way| self.counts.ways[way] += 1);
                }
                self.step_shard(to, shard, Input::Message { from, message: *message });
            }
            Envelope::Member(message) => {
                if process.contacts.heard_from(from) {
                    self.dial_contacts(to);
                }
                let before = self.known_before(to, &message);
                self.step_member(to, MemberInput::Message { from, message: *message });
                before.iter().for_each(|before| self.check_known(to, before));
            }
        }
    }

    fn accept_request(&mut self, to: usize, number: u64, mut request: Request) {
        let time_us = self.clock_ms(to) * 1_000 + self.now_us % 1_000;
        let Some(process) = &mut self.hosts[to].process else {
            self.answer(to, number, Answer::Refused);
            return;
        };
        if let Operation::Put { time_us: stamp, .. } = &mut request.operation {
            *stamp = time_us;
        }
        let partition = self.settings.partitions.of(&request.key);
        let shard = shard_of(partition, process.shards.len() as u16);
        // A node counts its requests from the beginning in every run.
        process.taken += 1;
        let in_run = process.taken;
        process.requests.insert(in_run, (number, shard));
        let run = process.run;
        self.maybe_strike_layout(run);
        self.check_request(to, number, &request);
        self.step_shard(to, shard, Input::Request { number: in_run, request });
    }

    /// Tells a client what became of its request, after the way back.
    pub(crate) fn answer(&mut self, from: usize, number: u64, answer: Answer) {
        let at_us = self.now_us + self.client_delay_us(from);
        self.events.add(at_us, Event::Answer { number, answer });
    }

    /// Ends a read for which nobody waits any more. A write goes on.
    pub fn abandon(&mut self, host: usize, number: u64) {
        let process = self.hosts.get(host).and_then(|host| host.process.as_ref());
        let mut requests = process.iter().flat_map(|process| &process.requests);
        if let Some((in_run, (_, shard))) = requests.find(|(_, (of, _))| *of == number) {
            let input = Input::Abandon { number: *in_run };
            self.follow_ups.push_back(FollowUp::Shard(host, *shard, input));
            self.settle();
        }
    }

    /// The right wall clock, in milliseconds since 1970.
    pub fn wall_clock_ms(&self) -> u64 {
        (self.settings.epoch_us + self.now_us) / 1_000
    }

    /// A node's wall clock, in milliseconds since 1970.
    pub(crate) fn clock_ms(&self, host: usize) -> u64 {
        self.wall_clock_ms().saturating_add_signed(self.hosts[host].clock_ms)
    }
}
