//! Deployments: machines that start empty, and run the driver's [`Startup`] before they serve.
//!
//! A [`Cluster`] begins with layout 1 on every disk. A deployment begins with nothing: its
//! [`Step`]s install machines with fixed seeds, run `init`, and then move, wipe, clone and damage
//! them. Every cluster that `init` creates is a [`Cluster`] whose steps are checked, in which a
//! machine is the host of the same number. All clusters share one network, so an address may pass
//! between them.
//!
//! `operator` applies the steps, `starts` executes the effects of [`Startup`], `answers` carries
//! its questions, and `checks` judges its decisions.

mod answers;
mod checks;
mod operator;
mod starts;
mod step;

use std::{collections::BTreeMap, fmt::Display, sync::Arc};

use cartwheel_driver::startup::{Advice, Answer, BoundStore, Caller, Input, Question, Startup};
use cartwheel_environment::rng::Rng;
use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    mutants,
};

use self::checks::{Bootstrap, Witness};
pub use self::step::{Action, Address, Name, Seed, Service, Step};
use crate::{
    Cluster, Settings,
    cluster::Purpose,
    disk::Progress,
    scripted::requests::{key, put, sloppy},
};

/// The longest time for which the clusters run before starting nodes hear of their calls.
const TICK_US: u64 = 50_000;
/// The interval between two writes, which give the stores records to lose.
const WRITE_EVERY_US: u64 = 1_000_000;

/// Machines on one network, and the clusters that they have formed.
#[derive(Debug)]
pub struct Deployment {
    /// The settings of every cluster, apart from those that `init` chooses.
    settings: Settings,
    now_us: u64,
    /// The pending events, by their time and number.
    events: BTreeMap<(u64, u64), Event>,
    /// The last number that was given to an event, a task, a call or a change.
    last_number: u64,
    /// The number of hosts of each cluster.
    hosts: usize,
    machines: BTreeMap<usize, Machine>,
    clusters: BTreeMap<ClusterId, Cluster>,
    bootstraps: Vec<Bootstrap>,
    /// The time of the last step.
    disturbed_us: u64,
    log: Vec<(u64, String)>,
    trace: u64,
    violation: Option<Violation>,
}

/// A machine with its node's options, its store and its process.
#[derive(Debug)]
struct Machine {
    name: Arc<str>,
    address: Arc<str>,
    /// The time since which it has had its address.
    placed_us: u64,
    /// The DNS name that it shares with others.
    service: String,
    seeds: Vec<String>,
    joins: bool,
    /// Whether the machine is gone for good, and has left DNS.
    is_retired: bool,
    /// Whether its supervisor is told not to start the node.
    is_stopped: bool,
    /// Whether it is on the minor side of a network partition.
    is_cut: bool,
    store: Store,
    /// The number of node ids that were created here.
    ids: u64,
    process: Process,
    /// The time at which the process started or last ended.
    process_us: u64,
    /// The last advice of its current process or, if that has exited, of its error.
    advice: Option<Advice>,
}

/// The files of a store. Its records are on the host's disk in its cluster.
#[derive(Debug)]
struct Store {
    node: NodeId,
    /// The cluster to which it is bound, and since when.
    bound: Option<(ClusterId, u64)>,
    /// The only cluster that it may join.
    pinned: Option<ClusterId>,
    /// The id that has been chosen for its successor.
    successor: Option<NodeId>,
    /// Whether its cluster has accepted a request that its node leave or be removed.
    is_dismissed: bool,
    /// Whether it was copied from another machine. It then counts as rolled back to that moment.
    is_clone: bool,
    snapshot: Option<Snapshot>,
    damage: Option<Damage>,
}

/// An earlier state of a store.
#[derive(Clone, Debug)]
struct Snapshot {
    store: BoundStore,
    progress: Progress,
}

/// The reason why a store must not serve.
#[derive(Clone, Debug)]
enum Damage {
    Records,
    Identity,
    RolledBack(Snapshot),
}

#[derive(Debug)]
enum Process {
    Down,
    Starting(Box<Starting>),
    Serving(ClusterId),
}

/// A process that does not serve yet.
#[derive(Debug)]
struct Starting {
    startup: Startup,
    /// The number of the current task.
    task: u64,
    /// The addresses that the task asks, each with its answer once that has returned.
    answers: Vec<(String, Option<Answer>)>,
    witness: Witness,
}

#[derive(Debug)]
enum Event {
    Step(Step),
    /// A supervisor starts a node that has exited.
    Restart {
        machine: usize,
    },
    /// A task ends with this input, unless it was abandoned.
    Done {
        machine: usize,
        task: u64,
        input: Input,
    },
    /// A question arrives at the address with this index in its task.
    Arrives {
        machine: usize,
        task: u64,
        index: usize,
        address: String,
        question: Question,
    },
    /// Its answer returns.
    Returns {
        machine: usize,
        task: u64,
        index: usize,
        answer: Answer,
    },
    /// A client writes to some cluster.
    Write,
}

impl Deployment {
    /// Takes the `steps`, ends all faults, and waits until every node serves or says why it cannot.
    /// Stops at the first [violation](Self::violation). `settings` must have no zones.
    pub fn run(settings: Settings, steps: &[Step]) -> Self {
        let _guard = mutants::enable(settings.mutant);
        let mut deployment = Self {
            settings,
            now_us: 0,
            events: BTreeMap::new(),
            last_number: 0,
            hosts: steps.iter().map(|step| step.machine + 1).max().unwrap_or(0),
            machines: BTreeMap::new(),
            clusters: BTreeMap::new(),
            bootstraps: Vec::new(),
            disturbed_us: 0,
            log: Vec::new(),
            trace: 0,
            violation: None,
        };
        for step in steps {
            deployment.schedule(step.at_ms * 1_000, Event::Step(step.clone()));
        }
        deployment.schedule(WRITE_EVERY_US, Event::Write);

        deployment.run_until(steps.iter().map(|step| step.at_ms * 1_000).max().unwrap_or(0));
        deployment.heal();
        deployment.check_outcome();
        if let Some(violation) = &deployment.violation {
            deployment.log.push((deployment.now_us, format!("VIOLATION: {violation}")));
        }
        deployment
    }

    /// Returns the first property violation.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Returns the steps, and what the starting nodes logged and decided, each with its time in
    /// microseconds.
    pub fn log(&self) -> &[(u64, String)] {
        &self.log
    }

    /// Returns a hash of all events, for checking that two runs are identical.
    pub fn trace(&self) -> u64 {
        self.clusters.values().fold(self.trace, |trace, cluster| mix(trace, cluster.trace()))
    }

    fn run_until(&mut self, until_us: u64) {
        while self.violation.is_none() {
            let next_us = self.events.first_key_value().map_or(until_us, |((at_us, _), _)| *at_us);
            if next_us > self.now_us || self.events.is_empty() {
                if self.now_us >= until_us {
                    return;
                }
                self.advance(next_us.min(until_us).min(self.now_us + TICK_US));
            } else if let Some((_, event)) = self.events.pop_first() {
                self.trace = mix(self.trace, self.now_us);
                self.handle(event);
            }
        }
    }

    /// Runs the clusters, and passes their unanswered dials to the nodes that are starting.
    fn advance(&mut self, until_us: u64) {
        self.now_us = until_us;
        let mut dials = Vec::new();
        for (id, cluster) in &mut self.clusters {
            cluster.run_without_clients(until_us);
            let exit = cluster.unexpected_errors().first().map(|why| Violation {
                property: Property::OnlyCurrentStoresServe,
                about: None,
                why: why.clone(),
            });
            self.violation = self.violation.take().or(cluster.violation().cloned()).or(exit);
            dials.extend(cluster.take_stray_dials().into_iter().map(|dial| (*id, dial)));
        }

        for (cluster, (from, to)) in dials {
            let Machine { store, address, .. } = &self.machines[&from];
            let address = address.to_string();
            let caller =
                Caller::Member { cluster, node: store.node, address, asks_identity: false };
            if let Some(to) = self.listener(&to).filter(|to| self.are_linked(from, *to)) {
                self.call(to, caller);
            }
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Step(step) => self.apply(&step),
            Event::Restart { machine } => self.start(machine),
            Event::Done { machine, task, input } => {
                if self.starting(machine).is_some_and(|starting| starting.task == task) {
                    if matches!(input, Input::Timeout) {
                        self.note_retry(machine);
                    }
                    self.step(machine, input);
                }
            }
            Event::Arrives { machine, task, index, address, question } => {
                let (answer, delay_us) = self.answer(machine, task, &address, question);
                self.schedule(delay_us, Event::Returns { machine, task, index, answer });
            }
            Event::Returns { machine, task, index, answer } => {
                self.collect(machine, task, index, answer);
            }
            Event::Write => self.write(),
        }
    }

    /// Writes a new key through a random machine, if that serves.
    fn write(&mut self) {
        self.schedule(WRITE_EVERY_US, Event::Write);
        let host = self.random(0).below(self.hosts.max(1) as u64) as usize;
        let number = self.now_us / WRITE_EVERY_US;
        if let Some(cluster) = self.cluster_served_by(host) {
            let request = sloppy(key("default", number.to_string()), put(number.into(), *b"value"));
            self.cluster(cluster).request(host, request);
        }
    }

    fn schedule(&mut self, after_us: u64, event: Event) {
        let number = self.new_number();
        self.events.insert((self.now_us + after_us, number), event);
    }

    fn new_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn random(&self, stream: usize) -> Rng {
        Cluster::random_at(&self.settings, self.now_us, Purpose::Start, stream as u64)
    }

    fn machine(&mut self, machine: usize) -> &mut Machine {
        self.machines.get_mut(&machine).expect("the machine is installed")
    }

    fn cluster(&mut self, cluster: ClusterId) -> &mut Cluster {
        self.clusters.get_mut(&cluster).expect("the cluster was bootstrapped")
    }

    fn starting(&mut self, machine: usize) -> Option<&mut Starting> {
        let Process::Starting(starting) = &mut self.machine(machine).process else { return None };
        Some(starting)
    }

    fn cluster_served_by(&self, machine: usize) -> Option<ClusterId> {
        let Process::Serving(cluster) = self.machines.get(&machine)?.process else { return None };
        Some(cluster)
    }

    /// Returns the machine that has `address`.
    fn listener(&self, address: &str) -> Option<usize> {
        let mut machines = self.machines.iter();
        machines.find(|(_, it)| !it.is_retired && *it.address == *address).map(|(at, _)| *at)
    }

    fn are_linked(&self, one: usize, other: usize) -> bool {
        self.machines[&one].is_cut == self.machines[&other].is_cut
    }

    /// Returns the addresses of every DNS name.
    fn names(&self) -> BTreeMap<String, Vec<String>> {
        let mut names: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (number, machine) in self.machines.iter().filter(|(_, it)| !it.is_retired) {
            for name in [Seed::Machine(*number).to_string(), machine.service.clone()] {
                names.entry(name).or_default().push(machine.address.to_string());
            }
        }
        names
    }

    /// Returns the addresses that a seed stands for. A name without any is left as it is.
    fn resolve(&self, seed: &str) -> Vec<String> {
        self.names().remove(seed).unwrap_or_else(|| vec![seed.to_owned()])
    }

    fn note(&mut self, machine: usize, what: impl Display) {
        let Machine { name, store, .. } = &self.machines[&machine];
        let line = format!("machine {machine} ({name}, id {}) {what}", store.node);
        self.log.push((self.now_us, line));
    }
}

impl Store {
    fn empty(node: NodeId, pinned: Option<ClusterId>) -> Self {
        Self {
            node,
            bound: None,
            pinned,
            successor: None,
            is_dismissed: false,
            is_clone: false,
            snapshot: None,
            damage: None,
        }
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.bound.map(|(cluster, _)| cluster)
    }
}

fn mix(trace: u64, value: u64) -> u64 {
    (trace ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
