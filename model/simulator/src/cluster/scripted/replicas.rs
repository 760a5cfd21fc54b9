//! Scripted replicas: the test installs views and chooses which event happens next.

use std::{collections::BTreeMap, fmt, sync::Arc};

use cartwheel_protocol::{
    Config, Effect, Input, Message, ReapRun, Replica, Report, Timer,
    id::{AddId, Incarnation, NodeId},
    key::RecordKey,
    mutants,
    reap_page::ReapPage,
    record::Stored,
    request::{Request, Response},
    ring::Command,
    view::{Change, View, ViewId},
};

use super::{Setup, Signal, host};
use crate::{
    Cluster, Settings, Span,
    cluster::checks::ShardGhost,
    disk::Disk,
    event::Events,
    host::{Host, Process},
};

/// A manually driven cluster with one shard per node. Each action returns its effects. Violations
/// do not stop it, because a script may exceed the fault budget on purpose.
#[derive(Clone, Debug)]
pub struct Replicas {
    /// The newest view that was decided.
    pub view: Arc<View>,
    /// The in-flight messages for the test to deliver, oldest first.
    pub net: Vec<Flight>,
    /// Every reply to a client, by request number.
    pub replies: BTreeMap<u64, Response>,
    cluster: Cluster,
    /// Whether messages and timers go through the event queue, instead of the script.
    is_timed: bool,
    nodes: BTreeMap<NodeId, Node>,
}

/// Per-node state of the script.
#[derive(Clone, Debug, Default)]
struct Node {
    /// The last view that the node adopted, which it reloads after a restart.
    view: Option<Arc<View>>,
    wanted_round: Option<WantedRound>,
    /// The suspended process, while the node is unresponsive.
    silenced: Option<Process>,
}

/// A reap round that a shard has requested from membership.
#[derive(Clone, Debug)]
struct WantedRound {
    /// The view that must be bumped to start the round.
    view: ViewId,
    page: Arc<ReapPage>,
    floor: Option<AddId>,
}

/// A message in flight.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Flight {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: Message,
}

/// An effect, and the node that caused it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NodeEffect {
    /// The node that took the step.
    pub node: NodeId,
    /// The effect.
    pub effect: Effect,
}

impl Replicas {
    /// Starts a cluster with one partition, whose preference list is n1, n2, n3 and so on.
    pub fn new(setup: &Setup) -> Self {
        let settings = Settings { core: setup.config.clone(), ..Settings::new(0, 1) };
        Self::bootstrap(Arc::new(setup.view()), settings, false)
    }

    /// Starts a cluster driven by [`Self::tick`]. Each message and each fsync takes `latency_ms`.
    pub fn timed(view: Arc<View>, core: Config, latency_ms: u64) -> Self {
        let mut settings = Settings { core, ..Settings::new(0, 1) };
        let latency = Span::new(latency_ms * 1_000, latency_ms * 1_000);
        (settings.network.delay_us, settings.disk.sync_us) = (latency, latency);
        Self::bootstrap(view, settings, true)
    }

    fn bootstrap(view: Arc<View>, settings: Settings, is_timed: bool) -> Self {
        // A script has its own buckets, and judges the replies itself.
        let settings = Settings { mutant: mutants::enabled(), buckets: Vec::new(), ..settings };
        let takes = if is_timed { is_output } else { is_output_or_timer };
        let cluster = Cluster::without_hosts(settings).hooked(takes);
        let (net, replies, nodes) = Default::default();
        let mut replicas = Self { view: view.clone(), net, replies, cluster, is_timed, nodes };
        for member in view.layout().members() {
            replicas.start(member.id);
            replicas.adopt(member.id);
        }
        replicas
    }

    /// Decides a membership change, or amends the one in progress. Joining nodes are started
    /// without a view.
    pub fn change(&mut self, commands: &[Command], lost: &[NodeId]) -> Result<(), String> {
        let next = self.view.layout().step(commands, !lost.is_empty());
        let next = Arc::new(next.map_err(|error| error.to_string())?);
        let change = Change { accepted_losses: lost.into(), ..Change::default() };
        for member in next.members() {
            if !self.nodes.contains_key(&member.id) {
                self.start(member.id);
            }
        }
        let decree = self.view.id().decree + 1;
        let reaped = self.view.reaped();
        self.view = Arc::new(self.view.joint(decree, next, change, reaped));
        Ok(())
    }

    /// Finishes the membership change in progress.
    pub fn finish(&mut self) -> Result<(), String> {
        let finished = self.view.finished().ok_or("there is no change to finish")?;
        self.view = Arc::new(finished);
        Ok(())
    }

    /// Bumps the newest view and installs it on node `id`. If the node has requested a reap round,
    /// the new view starts that round.
    pub fn bump(&mut self, id: NodeId) -> Vec<NodeEffect> {
        let wanted = self.nodes[&id].wanted_round.clone();
        self.view = Arc::new(match wanted.filter(|round| round.view == self.view.id()) {
            Some(WantedRound { page, floor, .. }) => self.view.reaping(id, page, floor),
            None => self.view.bumped(id),
        });
        self.adopt(id)
    }

    /// Runs garbage collection on node `id` to completion, with every node participating.
    pub fn reap(&mut self, id: NodeId, bound: Option<AddId>) {
        self.step(id, Input::Reap(ReapRun::up_to(bound)));
        for _ in 0..1_000 {
            let node = &self.nodes[&id];
            if self.replica(id).is_none_or(|replica| replica.reaps_at().is_none()) {
                return;
            }
            if node.wanted_round.as_ref().is_some_and(|round| round.view == self.view.id()) {
                self.bump(id);
                for other in self.ids().into_iter().filter(|other| *other != id) {
                    self.adopt(other);
                }
            } else {
                self.fire(id, Timer::Reap);
            }
            self.run_until_idle();
        }
        panic!("the reap rounds of {id} do not end");
    }

    /// Crashes a node and wipes its disk.
    pub fn wipe(&mut self, id: NodeId) {
        self.crash(id, 0);
        self.host_mut(id).disk = Disk::default();
        *self.node_mut(id) = Node::default();
    }

    /// Overwrites a record on a node's disk without notifying its process.
    pub fn overwrite(&mut self, id: NodeId, key: &RecordKey, stored: Stored) {
        self.host_mut(id).disk.overwrite(key, stored);
    }

    /// Makes a node drop all inputs, or resumes it with its state intact.
    pub fn set_silent(&mut self, id: NodeId, is_silent: bool) {
        let process = self.host_mut(id).process.take().or(self.node_mut(id).silenced.take());
        if is_silent {
            self.node_mut(id).silenced = process;
        } else {
            self.host_mut(id).process = process;
        }
    }

    /// Passes one input to a node. A stopped node ignores it.
    pub fn step(&mut self, id: NodeId, input: Input) -> Vec<NodeEffect> {
        self.cluster.notify(host(id.0), 0, self.cluster.event_for(host(id.0), input));
        self.take_effects()
    }

    /// Handles the next event of a timed cluster; `None` if no event is due by `until_ms`.
    pub fn tick(&mut self, until_ms: u64) -> Option<Vec<NodeEffect>> {
        let event = self.cluster.advance(until_ms * 1_000)?;
        self.cluster.handle(event);
        Some(self.take_effects())
    }

    /// Sends a client's request to a node that is up, and returns the request's number.
    pub fn request(&mut self, id: NodeId, request: Request) -> u64 {
        let number = self.next_request();
        self.request_as(number, id, request);
        number
    }

    /// Allocates a request number.
    pub fn next_request(&mut self) -> u64 {
        self.cluster.requests += 1;
        self.cluster.requests
    }

    /// Sends a client request with the given number, which must be unique within the process.
    pub fn request_as(&mut self, number: u64, id: NodeId, request: Request) -> Vec<NodeEffect> {
        self.process_mut(id).calls.insert(number, 0);
        self.step(id, Input::Request { number, request })
    }

    /// Delivers a message that was taken out of `net`.
    pub fn deliver(&mut self, Flight { from, to, message }: Flight) -> Vec<NodeEffect> {
        self.step(to, Input::Message { from, message })
    }

    /// Completes an fsync on a node and delivers the waiting sync tokens.
    pub fn sync(&mut self, id: NodeId) -> Vec<NodeEffect> {
        let Host { process: Some(process), disk, .. } = self.host(id) else { return Vec::new() };
        self.cluster.synced(process.run, disk.step());
        self.cluster.settle();
        self.take_effects()
    }

    /// Fires a timer that is set.
    pub fn fire(&mut self, id: NodeId, timer: Timer) -> Vec<NodeEffect> {
        assert!(self.timers(id).any(|set| set == timer), "the timer is not set");
        self.step(id, Input::Timeout(timer))
    }

    /// Kills a process, keeping its first `keep` unsynced steps. Returns the number of lost steps.
    pub fn crash(&mut self, id: NodeId, keep: usize) -> u64 {
        self.node_mut(id).wanted_round = None;
        self.host_mut(id).process = None;
        let mut rng = self.cluster.store_rng(host(id.0));
        self.host_mut(id).disk.crash(|_| keep as u64, &mut rng)
    }

    /// Starts a process without a view. Incarnations are numbered cluster-wide.
    pub fn start(&mut self, id: NodeId) {
        self.nodes.entry(id).or_default();
        self.cluster.add_host(host(id.0), 0);
        let runs: u64 = self.cluster.hosts.iter().map(|host| host.runs).sum();
        self.cluster.spawn(host(id.0), Incarnation(runs + 1));
        if self.is_timed {
            for process in self.cluster.hosts.iter_mut().flat_map(|host| &mut host.process) {
                process.connected = self.nodes.keys().map(|id| (*id, host(id.0))).collect();
            }
        }
    }

    /// Installs the newest view on a node.
    pub fn adopt(&mut self, id: NodeId) -> Vec<NodeEffect> {
        let newest = self.view.clone();
        self.node_mut(id).view = Some(newest.clone());
        self.step(id, Input::View(newest))
    }

    /// Reinstalls the view that a restarted node had before its crash.
    pub fn adopt_own(&mut self, id: NodeId) -> Vec<NodeEffect> {
        let own = self.nodes[&id].view.clone();
        own.map_or_else(Vec::new, |view| self.step(id, Input::View(view)))
    }

    /// Delivers messages and completes fsyncs until none is pending.
    pub fn run_until_idle(&mut self) -> Vec<NodeEffect> {
        let mut effects = Vec::new();
        for _ in 0..10_000 {
            let mut shards = self.nodes.keys().filter_map(|id| self.ghost(*id));
            if self.net.is_empty() && shards.all(|shard| shard.syncs.is_empty()) {
                return effects;
            }
            for flight in std::mem::take(&mut self.net) {
                effects.extend(self.deliver(flight));
            }
            for id in self.ids() {
                effects.extend(self.sync(id));
            }
        }
        panic!("the cluster does not become idle: {} messages in flight", self.net.len());
    }

    /// The virtual time of a timed cluster.
    pub fn now_ms(&self) -> u64 {
        self.cluster.now_us / 1_000
    }

    /// The ids of all nodes, up or down.
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// A node's record, as it was last written.
    pub fn stored(&self, id: NodeId, key: &RecordKey) -> Stored {
        self.host(id).disk.record(key).clone()
    }

    /// The number of records that a node stores.
    pub fn records(&self, id: NodeId) -> usize {
        self.host(id).disk.records().len()
    }

    /// Whether the node's process runs.
    pub fn is_up(&self, id: NodeId) -> bool {
        self.replica(id).is_some()
    }

    /// A node's replica, unless the node is down.
    pub fn replica(&self, id: NodeId) -> Option<&Replica> {
        Some(self.host(id).process.as_ref()?.shards[0].replica())
    }

    /// Returns a node's pending timers, sorted.
    pub fn timers(&self, id: NodeId) -> impl Iterator<Item = Timer> {
        self.ghost(id).into_iter().flat_map(|shard| shard.timers.keys().copied())
    }

    /// Returns the effects of the last action, and records its replies, messages and reap requests.
    fn take_effects(&mut self) -> Vec<NodeEffect> {
        let mut effects = Vec::new();
        for (host, signal) in self.cluster.take_signals() {
            let Signal::Effect(effect) = signal else { continue };
            let node = self.cluster.hosts[host].id();
            effects.push(NodeEffect { node, effect: effect.clone() });
            if let Effect::Reply { number, response } = effect {
                let is_awaited = self.process_mut(node).calls.remove(&number).is_some();
                assert!(is_awaited, "a second reply to r{number}");
                self.replies.insert(number, response);
            } else if let Effect::Report(Report::Reap { view, page, floor, .. }) = effect {
                self.node_mut(node).wanted_round = Some(WantedRound { view, page, floor });
            } else if let (Effect::Send { to, message }, false) = (effect, self.is_timed) {
                self.net.push(Flight { from: node, to, message });
            }
        }
        if !self.is_timed {
            self.cluster.events = Events::default();
        }
        effects
    }

    /// Returns what a node's shard waits for, unless the node is down.
    fn ghost(&self, id: NodeId) -> Option<&ShardGhost> {
        self.is_up(id).then(|| self.cluster.ghost.shard(host(id.0), 0))
    }

    fn host(&self, id: NodeId) -> &Host {
        &self.cluster.hosts[host(id.0)]
    }

    fn host_mut(&mut self, id: NodeId) -> &mut Host {
        &mut self.cluster.hosts[host(id.0)]
    }

    fn process_mut(&mut self, id: NodeId) -> &mut Process {
        self.host_mut(id).process.as_mut().expect("the node runs")
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a node of the cluster")
    }
}

/// Whether a signal is a reply or a report, which every script takes.
fn is_output(signal: &Signal) -> bool {
    matches!(signal, Signal::Effect(Effect::Reply { .. } | Effect::Report(_)))
}

fn is_output_or_timer(signal: &Signal) -> bool {
    is_output(signal)
        || matches!(signal, Signal::Effect(Effect::SetTimer { .. } | Effect::CancelTimer(_)))
}

impl fmt::Display for Flight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} → {} {}", self.from, self.to, self.message)
    }
}

impl fmt::Display for NodeEffect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.node, self.effect)
    }
}
