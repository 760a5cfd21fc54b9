//! Scripted membership: seeded membership state machines with stub shards, in virtual time.
//!
//! The stubs adopt every view, and report after a delay that they have caught up or drained. A
//! failure prints the test's last actions and the resulting votes and views.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    ops::Range,
    sync::Arc,
};

use cartwheel_driver::control;
use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    Report,
    bucket::{Bucket, BucketName, Kind},
    id::NodeId,
    key::Partitions,
    membership::{
        Evidence, MemberEffect, MemberInput, MemberMessage, Membership, PersistentState, Staged,
        StagedChange, Status, nodes_to_catch_up,
    },
    mutants,
    ring::{Command, Member},
    view::{View, ViewId},
};

use super::{Signal, host};
use crate::{
    Cluster, Cut, Link, Network, Settings, Span,
    cluster::checks::Known,
    event::{Envelope, Event},
    host::{host_name, member},
};

/// The number of log lines that a failure message includes.
const LOG_LINES: usize = 30;

/// A network that loses nothing.
pub const SOUND: Network = network(0, 0, 5);
/// A network that loses, duplicates and reorders many messages.
pub const ROUGH: Network = network(20, 10, 120);

/// A cluster of membership state machines that gossip every 100 ms. Nodes are addressed by number.
#[derive(Clone, Debug)]
pub struct Members {
    /// The nodes whose shards never finish catching up and draining.
    pub stuck: BTreeSet<u64>,
    cluster: Cluster,
    /// Random numbers for the stubs.
    random: Rng,
    /// The number of zones over which the nodes are spread.
    zones: u64,
    /// Every node that was started, with its gossip state after its latest gossip response.
    nodes: BTreeMap<u64, Known>,
    /// The stubs' scheduled reports, as time in microseconds, node, view and report.
    reports: BTreeSet<(u64, u64, ViewId, Report)>,
    log: Vec<String>,
}

impl Members {
    /// Starts a cluster of nodes 1 to `members` in layout 1, on a reliable network.
    pub fn new(seed: u64, members: u64, bucket: Bucket) -> Self {
        Self::with_zones(seed, members, bucket, 1)
    }

    /// A cluster whose nodes are spread over `zones` zones.
    pub fn with_zones(seed: u64, members: u64, bucket: Bucket, zones: u64) -> Self {
        let mut settings = Settings {
            mutant: mutants::enabled(),
            zones: (1..=members).map(|node| (node % zones) as usize).collect(),
            buckets: vec![bucket],
            partitions: Partitions::new(4).expect("a power of two"),
            gossip_every_ms: 100,
            backoff_ms: 10,
            network: SOUND,
            ..Settings::new(seed, 0)
        };
        settings.disk.sync_us = Span::new(1_000, 8_000);
        let cluster = Cluster::bootstrap(settings).expect("it forms");
        let cluster = cluster.hooked(|signal| matches!(signal, Signal::ShardEvent));
        let (stuck, nodes, reports, log) = Default::default();
        let mut all = Self { random: Rng::new(seed), stuck, cluster, zones, nodes, reports, log };
        all.cluster.set_seeds(Vec::new());
        (1..=members).for_each(|node| all.start(node));
        // Let the nodes connect.
        all.cluster.run_until(1);
        all
    }

    /// Starts a joining node with an empty disk.
    pub fn add_joiner(&mut self, node: u64, seeds: &[u64]) {
        self.add_as(self.member(node), seeds);
    }

    /// Starts a node with an empty disk that requests to join as `member`. It listens on its host's
    /// address, regardless of `member.address`.
    pub fn add_as(&mut self, member: Member, seeds: &[u64]) {
        let node = member.id.0;
        self.cluster.add_host(host(node), (node % self.zones) as usize);
        self.cluster.hosts[host(node)].member.name = member.name.clone();
        self.cluster.set_joins(host(node), Some(Command::Join(member)));
        self.set_seeds(node, seeds);
        self.start(node);
    }

    /// Sets a node's seeds.
    pub fn set_seeds(&mut self, node: u64, seeds: &[u64]) {
        self.cluster.hosts[host(node)].seeds =
            seeds.iter().copied().map(host).map(host_name).collect();
    }

    /// Sets a node's wall clock, in milliseconds since 1970.
    pub fn set_clock(&mut self, node: u64, now_ms: u64) {
        self.cluster.set_clock(host(node), now_ms as i64 - self.cluster.wall_clock_ms() as i64);
    }

    /// Changes the faults of all links.
    pub fn set_network(&mut self, network: Network) {
        Arc::make_mut(&mut self.cluster.settings).network = network;
    }

    /// Starts a node that is down.
    pub fn start(&mut self, node: u64) {
        assert!(!self.is_up(node), "n{node} runs already");
        self.note(node, "starts");
        self.nodes.insert(node, Known::new());
        self.cluster.hosts[host(node)].adopted.get_or_insert(ViewId::of_layout(0));
        self.cluster.start(host(node));
        self.take_effects();
    }

    /// Restarts a stopped node at a new address.
    pub fn start_elsewhere(&mut self, node: u64) {
        self.note(node, "gets another address");
        self.cluster.move_host(host(node));
        self.start(node);
    }

    /// Kills a process. A random prefix of its unsynced writes survives.
    pub fn crash(&mut self, node: u64) {
        self.note(node, "crashes");
        self.reports.retain(|(_, of, ..)| *of != node);
        self.cluster.crash(host(node));
    }

    /// Cuts the links between these nodes and the others, and heals all other links.
    pub fn cut(&mut self, side: &[u64]) {
        let names: String = side.iter().map(|node| format!(" n{node}")).collect();
        let names = if side.is_empty() { " nobody" } else { &names };
        self.log.push(format!("{:>7} ms  cut off now:{names}", self.cluster.now_us / 1_000));
        for from in self.nodes.keys() {
            for to in self.nodes.keys() {
                let cut = (side.contains(from) != side.contains(to)).then_some(Cut::Drops);
                self.cluster.set_link(host(*from), host(*to), Link { cut, ..Link::default() });
            }
        }
    }

    /// Heals all links.
    pub fn heal(&mut self) {
        self.cut(&[]);
    }

    /// Stages a change on a node, bypassing the validation of operator commands.
    pub fn stage(&mut self, node: u64, staged: Staged) {
        self.note(node, format_args!("stages {staged}"));
        self.step(node, MemberInput::Stage(staged));
    }

    /// Passes `evidence` to a node's failure detector.
    pub fn notice(&mut self, node: u64, evidence: Evidence) {
        self.note(node, format_args!("notices: {evidence}"));
        self.step(node, MemberInput::Evidence(evidence));
    }

    /// Passes a report from a node's stub shard to its membership.
    pub fn report(&mut self, node: u64, report: Report) {
        if let Report::Adopted(view) = report {
            let adopted = &mut self.cluster.hosts[host(node)].adopted;
            *adopted = Some(view).max(*adopted);
        } else {
            self.note(node, format_args!("hears from its shard: {report}"));
        }
        self.cluster.report(host(node), 0, report);
        self.take_effects();
    }

    /// Runs until `holds` returns true. Fails with the event log on a violation or after
    /// `timeout_ms`. `what` describes the condition in the timeout message.
    pub fn wait(
        &mut self,
        timeout_ms: u64,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), String> {
        let until_us = self.cluster.now_us + timeout_ms * 1_000;
        while !holds(self) {
            self.result()?;
            if !self.tick(until_us) {
                return Err(self.failure(format!("timed out after {timeout_ms} ms: {what}")));
            }
        }
        self.result()
    }

    /// Runs for `for_ms`. Fails with the event log on a violation.
    pub fn run(&mut self, for_ms: u64) -> Result<(), String> {
        let until_us = self.cluster.now_us + for_ms * 1_000;
        while self.result().is_ok() && self.tick(until_us) {}
        self.result()
    }

    /// Fails with the event log if a property was violated or an unexpected error occurred.
    fn result(&self) -> Result<(), String> {
        let violation = self.cluster.violation().map(|why| format!("{}: {why}", why.property));
        let why = violation.or_else(|| self.cluster.unexpected_errors().first().cloned());
        why.map_or(Ok(()), |why| Err(self.failure(why)))
    }

    /// All nodes, up or down.
    pub fn nodes(&self) -> impl Iterator<Item = u64> {
        self.nodes.keys().copied()
    }

    /// Returns a node's initial member record.
    pub fn member(&self, node: u64) -> Member {
        member(host(node), 0, (node % self.zones) as usize)
    }

    /// Whether the node's process runs.
    fn is_up(&self, node: u64) -> bool {
        self.cluster.is_up(host(node))
    }

    /// Returns the membership state machine of a running node.
    pub fn membership(&self, node: u64) -> &Membership {
        self.running(node).expect("the node runs")
    }

    /// Returns the state that a node last persisted.
    pub fn saved(&self, node: u64) -> Option<Arc<PersistentState>> {
        self.cluster.hosts[host(node)].disk.saved()
    }

    /// Returns a node's current view.
    pub fn view(&self, node: u64) -> Option<&Arc<View>> {
        self.running(node)?.view()
    }

    /// Returns the id of a node's current view.
    pub fn view_id(&self, node: u64) -> Option<ViewId> {
        self.view(node).map(|view| view.id())
    }

    /// Whether no change is staged or in progress, and every running node listed in the newest view
    /// has adopted it.
    pub fn is_settled(&self) -> bool {
        let Some(newest) = self.cluster.newest_view() else { return false };
        newest.next().is_none()
            && self.nodes().filter_map(|id| Some((id, self.running(id)?))).all(|(id, node)| {
                let has_adopted = node.view().is_some_and(|view| view.id() == newest.id());
                (has_adopted || !newest.lists(NodeId(id))) && node.staged().next().is_none()
            })
    }

    /// Returns the members of a node's current layout.
    pub fn members(&self, node: u64) -> BTreeSet<u64> {
        let layout = self.view(node).expect("it has a view").layout();
        layout.members().iter().map(|member| member.id.0).collect()
    }

    /// Whether a node is a member in its own view, with no change in progress.
    pub fn is_member(&self, node: u64) -> bool {
        let by = self.view(node).filter(|view| view.next().is_none());
        by.is_some_and(|view| view.layout().member(NodeId(node)).is_some())
    }

    /// Returns the status of `node` in the gossip state of node `of`.
    pub fn status(&self, of: u64, node: u64) -> Option<Status> {
        let mut rows = self.running(of)?.rows();
        rows.find(|row| row.node == NodeId(node)).map(|row| row.status)
    }

    fn running(&self, node: u64) -> Option<&Membership> {
        Some(&self.cluster.hosts[host(node)].process.as_ref()?.membership)
    }

    fn step(&mut self, node: u64, input: MemberInput) {
        self.cluster.control(host(node), control::Event::Input(input));
        self.take_effects();
    }

    /// Handles the next event or stub report. Returns `false` if none is due by `until_us`.
    fn tick(&mut self, until_us: u64) -> bool {
        let due_us = self.reports.first().map(|(at_us, ..)| *at_us).filter(|at| *at <= until_us);
        let Some(event) = self.cluster.advance(due_us.unwrap_or(until_us)) else {
            let due = due_us.and_then(|_| self.reports.pop_first());
            let Some((_, node, view, report)) = due else { return false };
            // A stub that was given a newer view meanwhile does not report on the older one.
            if self.view_id(node) == Some(view) {
                self.report(node, report);
            }
            return true;
        };
        let is_gossip = matches!(&event, Event::Envelope { envelope: Envelope::Member(sent), .. }
            if matches!(sent.message, MemberMessage::GossipOk { .. }));
        let learner = event.receiver().0.filter(|_| is_gossip);
        self.cluster.handle(event);
        // The cluster checks monotonicity only across a gossip step. Check the steps between too.
        if let Some(host) = learner
            && let Some(known) = self.cluster.checks().known(host)
        {
            let before = self.nodes.insert(host as u64 + 1, known).unwrap_or_default();
            self.cluster.checks().check_known(host, &before);
        }
        self.take_effects();
        true
    }

    /// Handles the effects of the last action: passes views to the stubs and logs votes.
    fn take_effects(&mut self) {
        self.cluster.settle();
        for (host, signal) in self.cluster.take_signals() {
            let Signal::MemberEffect(effect) = signal else { continue };
            let node = host as u64 + 1;
            if let MemberEffect::View(view) = effect {
                self.give_to_stub(node, &view);
            } else if let MemberEffect::Send { to, message } = effect {
                assert_ne!(node, to.0, "a node sends to itself");
                if matches!(message, MemberMessage::Accept(..) | MemberMessage::Accepted(..)) {
                    self.note(node, format_args!("→ {to} {message}"));
                }
            }
        }
    }

    fn give_to_stub(&mut self, node: u64, view: &View) {
        let id = view.id();
        self.note(node, format_args!("adopts {id}"));
        let at_us = self.cluster.now_us + self.random.between(1_000, 40_000);
        self.reports.insert((at_us, node, id, Report::Adopted(id)));
        let report = if nodes_to_catch_up(view).contains(&NodeId(node)) {
            Report::CaughtUp(id)
        } else if view.lists(NodeId(node)) && !view.is_member(NodeId(node)) {
            Report::Drained(id)
        } else {
            return;
        };
        if !self.stuck.contains(&node) {
            self.reports.insert((at_us + self.random.between(10_000, 210_000), node, id, report));
        }
    }

    fn note(&mut self, node: u64, what: impl Display) {
        self.log.push(format!("{:>7} ms  n{node} {what}", self.cluster.now_us / 1_000));
    }

    /// Formats a failure: the reason, the tail of the event log, and the state of every node.
    fn failure(&self, why: String) -> String {
        let line = |id: u64| {
            let Some(membership) = self.running(id) else { return format!("n{id} is down") };
            let view = membership.view().map(|view| view.id().to_string()).unwrap_or_default();
            let staged: Vec<Staged> = membership.staged().cloned().collect();
            let preview = membership.preview(&staged);
            let dispositions = preview.into_iter().flat_map(|preview| preview.dispositions);
            let staged: Vec<String> =
                dispositions.map(|(s, disposition)| format!("{s}: {disposition}")).collect();
            let suspected: Vec<String> =
                membership.suspected().iter().map(|n| n.to_string()).collect();
            format!("n{id} {view} staged {staged:?} suspects {suspected:?}")
        };
        let log = self.log[self.log.len().saturating_sub(LOG_LINES)..].join("\n");
        let nodes: Vec<String> = self.nodes().map(line).collect();
        format!("{why}\n{log}\nat {} ms:\n{}", self.cluster.now_us / 1_000, nodes.join("\n"))
    }
}

/// Returns a network that drops `lost` percent of messages, duplicates `twice` percent, and delays
/// each by up to `delay_ms`.
pub const fn network(lost: u64, duplicated: u64, delay_ms: u64) -> Network {
    let delay_us = Span::new(1_000, delay_ms * 1_000);
    Network {
        delay_us,
        lost_ppm: lost * 10_000,
        duplicated_ppm: duplicated * 10_000,
        ..Network::SOUND
    }
}

/// Returns a bucket with N = 3 and the given strict quorums.
pub fn bucket(strict_r: u8, strict_w: u8) -> Bucket {
    let name = BucketName::new("default").expect("a valid name");
    Bucket { strict_r, strict_w, ..Bucket::new(name, Kind::Register, 3) }
}

/// Returns a change staged on layout `base`. It does not accept data loss, but may shrink the
/// cluster below its quorums.
pub fn change(id: u128, base: u64, command: Command) -> Staged {
    Staged { id, base, change: StagedChange::Change { command, accept_loss: false, force: true } }
}

/// Runs `test` with each seed, and panics on the first failure.
pub fn with_seeds(seeds: Range<u64>, test: impl Fn(u64) -> Result<(), String>) {
    for seed in seeds {
        if let Err(why) = test(seed) {
            panic!("seed {seed}: {why}");
        }
    }
}
