//! Starts: a machine opens its store, and executes the effects and decisions of [`Startup`].

use std::{sync::Arc, time::Duration};

use cartwheel_driver::startup::{
    Answer, BoundStore, Caller, Config, Decision, Effect, Input, Lookup, Predecessor, Reply,
    Startup, StoreState, Successor, Task, has_left,
};
use cartwheel_properties::panics;
use cartwheel_protocol::{
    id::{ClusterId, Zone},
    membership::bootstrap::{DEFAULT_ZONE, WaitingNode},
    mutants,
    ring::{Command, Layout, Member},
    view::View,
};

use super::{Damage, Deployment, Event, Machine, Process, Snapshot, Starting, Store};
use crate::{Cluster, Settings, Span, host::incarnation};

/// The time after which a supervisor starts a node that has exited.
const RESTART_US: Span = Span::new(100_000, 5_000_000);
/// The duration of a lookup, or of the computation of a layout.
const WORK_US: Span = Span::new(100, 30_000);

impl Deployment {
    /// Starts the machine's node, unless it runs or must stay down.
    pub(super) fn start(&mut self, machine: usize) {
        let Machine { is_retired, is_stopped, process, seeds, joins, .. } =
            &self.machines[&machine];
        if *is_retired || *is_stopped || !matches!(process, Process::Down) {
            return;
        }
        let config =
            Config { seeds: seeds.clone(), has_name: true, joins: *joins, ..Config::default() };
        let startup = Startup::new(config, self.open_store(machine));
        let witness = self.witness(machine);
        let starting = Starting { startup, task: 0, answers: Vec::new(), witness };
        self.set_process(machine, Process::Starting(Box::new(starting)));
        self.machine(machine).advice = None;
        self.step(machine, Input::Begin);
    }

    fn open_store(&self, machine: usize) -> StoreState {
        let Machine { name, address, joins, store, .. } = &self.machines[&machine];
        let Some(cluster) = store.cluster() else {
            let me = WaitingNode {
                member: self.member(machine),
                joins: *joins,
                has_zone: false,
                is_bootstrapping: false,
                contacts: Vec::new(),
            };
            return StoreState::Empty { me, pinned: store.pinned };
        };
        let name = name.to_string();
        match &store.damage {
            None => StoreState::Bound(self.describe_store(machine, cluster)),
            Some(Damage::RolledBack(Snapshot { store, .. })) => {
                StoreState::Bound(BoundStore { address: address.clone(), ..store.clone() })
            }
            Some(Damage::Records) => {
                StoreState::Unusable(Predecessor { name, known: Some((cluster, store.node)) })
            }
            Some(Damage::Identity) => StoreState::Unusable(Predecessor { name, known: None }),
        }
    }

    /// Describes the machine's disk in `cluster`, for its next start.
    pub(super) fn describe_store(&self, machine: usize, cluster: ClusterId) -> BoundStore {
        let Machine { name, address, store, .. } = &self.machines[&machine];
        let host = &self.clusters[&cluster].hosts[machine];
        let saved = host.disk.saved();
        let has_left = saved.as_ref().is_some_and(|saved| has_left(store.node, saved));
        BoundStore {
            cluster,
            node: store.node,
            name: name.to_string(),
            address: address.clone(),
            past: host.disk.past.begin(incarnation(machine, host.runs + 1), host.disk.commits),
            known: host.disk.known.clone(),
            saved,
            is_drained: has_left && host.disk.records().is_empty(),
        }
    }

    fn member(&self, machine: usize) -> Member {
        let Machine { name, address, store, .. } = &self.machines[&machine];
        let zone = Zone(DEFAULT_ZONE.into());
        Member { id: store.node, name: name.clone(), address: address.clone(), zone, weight: 1 }
    }

    /// Connects to the machine's node if it is starting. Returns its reply, if that comes at once.
    pub(super) fn call(&mut self, machine: usize, caller: Caller) -> Option<Reply> {
        let call = self.new_number();
        let now_us = self.now_us;
        self.starting(machine)?.witness.note_call(call, &caller, now_us);
        self.step(machine, Input::Call { call, caller }).pop()
    }

    /// Passes an input to a starting node, and executes its effects. Returns its replies.
    pub(super) fn step(&mut self, machine: usize, input: Input) -> Vec<Reply> {
        let now = Duration::from_micros(self.now_us);
        let node = self.machines[&machine].store.node;
        let starting = self.starting(machine).expect("the node is starting");
        let mut effects = Vec::new();
        panics::step(node, None, || starting.startup.step(now, input, &mut effects));

        let mut replies = Vec::new();
        for effect in effects {
            match effect {
                Effect::Begin(task) => self.begin(machine, task),
                Effect::Reply { reply, .. } => replies.push(reply),
                Effect::Info(text) => self.note(machine, format_args!("logs: {text}")),
                Effect::Warn(text) => self.note(machine, format_args!("warns: {text}")),
                Effect::Advise { why, advice } => {
                    self.note(machine, format_args!("warns: {why}. {advice}"));
                    self.machine(machine).advice = Some(advice);
                }
                Effect::Status(_) => {}
                Effect::Decide(decision) => self.carry_out(machine, decision),
            }
        }
        replies
    }

    fn begin(&mut self, machine: usize, work: Task) {
        let task = self.new_number();
        self.starting(machine).expect("the node is starting").task = task;
        let work_us = WORK_US.draw(&mut self.random(machine));
        let (after_us, input) = match work {
            Task::Sleep(duration) => (duration.as_micros() as u64, Input::Timeout),
            Task::Resolve(names) => {
                self.note_seed_addresses(machine);
                let look_up = |name: String| Lookup { found: Ok(self.resolve(&name)), name };
                (work_us, Input::Resolved(names.into_iter().map(look_up).collect()))
            }
            Task::Plan(layout) => {
                // Only the model checks the mutants of the first layout.
                let _guard = mutants::enable(None);
                (work_us, Input::Planned(layout.compute()))
            }
            Task::Ask { addresses, .. } if addresses.is_empty() => (0, Input::Answers(Vec::new())),
            Task::Ask { question, addresses } => {
                for (index, address) in addresses.iter().cloned().enumerate() {
                    let question = question.clone();
                    let arrives = Event::Arrives { machine, task, index, address, question };
                    self.schedule(self.delay_us(machine, index), arrives);
                }
                let answers = addresses.into_iter().map(|address| (address, None)).collect();
                self.starting(machine).expect("the node is starting").answers = answers;
                return;
            }
        };
        self.schedule(after_us, Event::Done { machine, task, input });
    }

    /// Records an answer, and ends its task if it was the last one.
    pub(super) fn collect(&mut self, machine: usize, task: u64, index: usize, answer: Answer) {
        let Some(starting) = self.starting(machine).filter(|it| it.task == task) else { return };
        starting.answers[index].1 = Some(answer);
        if starting.answers.iter().all(|(_, answer)| answer.is_some()) {
            let answers = starting.answers.drain(..);
            let answers =
                answers.filter_map(|(address, answer)| Some((address, answer?))).collect();
            self.step(machine, Input::Answers(answers));
        }
    }

    fn carry_out(&mut self, machine: usize, decision: Decision) {
        self.check_decision(machine, &decision);
        if self.violation.is_some() {
            return;
        }
        let store = &self.machines[&machine].store;
        match decision {
            Decision::Bind { cluster, callers, bootstrap } => {
                self.bind(machine, cluster, bootstrap.map(|(_, layout)| layout));
                self.serve(machine, callers);
            }
            // The clone's records are not simulated, so only its decision is checked.
            Decision::Serve(_) if store.is_clone => {
                self.note(machine, "may serve in its original's place, and is retired");
                self.retire(machine);
                self.update_network();
            }
            // Rule I3 cannot detect a rollback of which no reachable peer knows. That is outside
            // the fault budget, so the current store returns.
            Decision::Serve(_) if store.damage.is_some() => {
                self.note(machine, "gets its current store back, since nobody missed it");
                self.machine(machine).store.damage = None;
                self.exit(machine);
            }
            Decision::Serve(_) => self.serve(machine, Vec::new()),
            Decision::ChooseSuccessor { .. } => {
                let node = store.successor.unwrap_or_else(|| self.new_node_id(machine));
                self.machine(machine).store.successor = Some(node);
                self.note(machine, format_args!("asks to be replaced by {node}"));
                let successor =
                    Successor { node, pinned: None, first_change: self.new_change_id() };
                self.step(machine, Input::Successor(successor));
            }
            Decision::SetAside(cluster) | Decision::Erase(cluster) => {
                let verb =
                    if matches!(decision, Decision::Erase(_)) { "erases" } else { "sets aside" };
                let node = store.successor.unwrap_or_else(|| self.new_node_id(machine));
                self.note(machine, format_args!("{verb} its store, for {node} in {cluster}"));
                self.kill(machine);
                self.replace_store(machine, Store::empty(node, Some(cluster)));
                self.start(machine);
            }
            Decision::Exit(exit) => {
                self.note(machine, format_args!("exits: {exit:?}"));
                self.machine(machine).advice = Some(exit.advice());
                self.exit(machine);
            }
        }
    }

    fn exit(&mut self, machine: usize) {
        self.kill(machine);
        self.schedule(RESTART_US.draw(&mut self.random(machine)), Event::Restart { machine });
    }

    /// Binds an empty store to a cluster, which is created if there is a `layout`.
    fn bind(&mut self, machine: usize, id: ClusterId, layout: Option<Layout>) {
        if let Some(layout) = layout {
            let mut settings = Settings {
                seed: self.settings.seed ^ id.0,
                buckets: layout.buckets().to_vec(),
                partitions: layout.partitions(),
                ..self.settings.clone()
            };
            settings.core.cluster = id;
            let mut cluster = Cluster::among_others(settings, self.hosts);
            cluster.run_until(self.now_us);
            cluster.store_first_view(machine, Arc::new(View::new(Arc::new(layout))));
            self.clusters.insert(id, cluster);
            self.update_network();
        }
        self.machine(machine).store.bound = Some((id, self.now_us));
    }

    /// Starts the node in its cluster. It uses its `callers` as further seeds.
    fn serve(&mut self, machine: usize, callers: Vec<String>) {
        let member = self.member(machine);
        let Machine { seeds, joins, store, .. } = self.machine(machine);
        let id = store.cluster().expect("the store is bound");
        let seeds = [seeds.clone(), callers].concat();
        let joins = joins.then(|| Command::Join(member.clone()));
        store.successor = None;
        self.note(machine, format_args!("serves {id}"));
        self.set_process(machine, Process::Serving(id));

        let cluster = self.cluster(id);
        cluster.hosts[machine].member = member;
        cluster.hosts[machine].seeds = seeds;
        cluster.set_joins(machine, joins);
        cluster.start(machine);
    }
}
