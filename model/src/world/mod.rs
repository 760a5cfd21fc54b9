//! The state of the data model: replicas, disks, the network, clients and ghost state as one value
//! that is cheap to clone.
//!
//! A [`plan`] describes the cluster and yields the initial [`World`]. [`action`] lists what can
//! happen next, and [`World::apply`] carries it out. The replicas are the production code of
//! `cartwheel-protocol`; only their environment ([`disk`], [`network`], [`client`]) is modelled.

pub mod action;
mod barrier;
mod change;
pub mod client;
pub mod disk;
pub(crate) mod ghost;
pub mod host;
mod monitors;
pub mod network;
pub mod plan;
pub(crate) mod reap;
mod requests;
mod rest;
mod session;
pub(crate) mod turn;

use std::{
    fmt::{self, Write as _},
    rc::Rc,
    sync::Arc,
};

use cartwheel_protocol::{
    Effect, Input, ReapRun, Timer,
    id::{AddId, NodeId},
    latency::Latency,
    mutants::{self, Mutant},
};

use self::{
    action::{Action, budget_of},
    barrier::Caller,
    client::{ClientState, Op, TaskKind},
    disk::Cell,
    ghost::Ghost,
    host::Host,
    network::{Network, Packet},
    plan::{Suspicion, WorldPlan, setup::Setup},
    reap::ReapView,
    turn::{Act, Cause, Turn},
};
use crate::{
    budget::{Budget, Budgets},
    hashed::Hashed,
    observer::{Observer, Witness, Witnesses},
    property::panics,
    reduction::Reduction,
};

/// The response time of a distant node in milliseconds, about the longest that can be measured.
const DISTANT_MS: u32 = 999;

/// A state of the data model. Unchanged parts are shared with the previous state.
#[derive(Clone, Eq, Hash, PartialEq)]
pub struct World {
    pub(crate) setup: Hashed<Setup>,
    pub(crate) hosts: Vec<Hashed<Host>>,
    pub(crate) network: Hashed<Network>,
    pub(crate) clients: Hashed<Vec<ClientState>>,
    /// The operators who wait for a barrier.
    callers: Hashed<Vec<Caller>>,
    pub(crate) ghost: Hashed<Ghost>,
    /// The remaining event budgets.
    pub(crate) left: Budgets,
    /// Number of decrees that were made.
    pub(crate) decreed: u8,
    /// The indices of the views created by view bumps, ascending.
    pub(crate) bumped: Vec<u8>,
    /// The views that start a reap round or carry its results. They override the setup's views.
    pub(crate) reap_views: Hashed<Vec<ReapView>>,
}

impl World {
    /// Returns the initial state: every node is up and has its view, and the warm-up has run.
    pub fn new(plan: &WorldPlan, mutant: Option<Mutant>) -> Self {
        Self::warmed_up(plan, mutant, &mut |world, action| world.apply(action, &mut ()))
    }

    /// Like [`Self::new`], and leaves it to `apply` to apply each action of the warm-up.
    pub(crate) fn warmed_up(
        plan: &WorldPlan,
        mutant: Option<Mutant>,
        apply: &mut dyn FnMut(&mut Self, Action),
    ) -> Self {
        let mut world = Self::started(plan, mutant, &mut ());
        if let Some(op) = plan.begins_after {
            world.warm_up_to(op, apply);
        }
        world
    }

    /// Returns the state before the warm-up.
    pub(crate) fn started(
        plan: &WorldPlan,
        mutant: Option<Mutant>,
        observer: &mut dyn Observer,
    ) -> Self {
        let setup = Setup::new(plan, mutant);
        let _guard = mutants::enable(mutant);
        let mut world = Self {
            hosts: setup.nodes.iter().map(|_| Hashed::new(Host::new())).collect(),
            network: Hashed::new(Network::default()),
            clients: Hashed::new(setup.plan.clients.iter().map(ClientState::new).collect()),
            callers: Hashed::new(Vec::new()),
            ghost: Hashed::new(Ghost::new(plan)),
            left: plan.budgets,
            decreed: plan.decreed,
            bumped: Vec::new(),
            reap_views: Hashed::new(Vec::new()),
            setup: Hashed::new(setup),
        };

        if let Err(panic) = panics::catch(|| world.start_all(plan, observer)) {
            world.ghost.make_mut().note_panic(format!("While the nodes start, {panic}"));
        }
        world
    }

    /// Starts every node with the view, the records and the suspicions that the plan gives it.
    fn start_all(&mut self, plan: &WorldPlan, observer: &mut dyn Observer) {
        for at in 0..self.hosts.len() {
            let is_behind = plan.behind.contains(&(at as u8));
            let decreed = self.setup.decreed_views[usize::from(plan.decreed)];
            let saved = if is_behind { 0 } else { decreed };
            if self.setup.view(saved).lists(self.setup.nodes[at]) {
                self.hosts[at].make_mut().saved_view = Some(saved);
            }
            for key in self.setup.other_keys_of(at) {
                self.hosts[at].make_mut().disk.hold_tombstone(key);
            }
            self.start(at, observer);
        }

        for Suspicion { node, other } in plan.suspicions.iter().copied() {
            self.suspect(node, other, true, observer);
        }
        if self.reduces(Reduction::BuiltTrees) {
            for at in 0..self.hosts.len() {
                while self.hosts[at].timers.contains(&Timer::Trees) {
                    self.input(at, Input::Timeout(Timer::Trees), observer);
                }
            }
        }
    }

    /// The cluster and its clients, which never change.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// The nodes.
    pub fn hosts(&self) -> impl ExactSizeIterator<Item = &Host> {
        self.hosts.iter().map(|host| &**host)
    }

    /// The messages in flight.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the remaining budget for this kind of event.
    pub fn left(&self, kind: Budget) -> u8 {
        self.left.left(kind)
    }

    /// Adds the remaining budgets and the tasks that have begun to a tally.
    pub(crate) fn note_budgets_and_tasks(&self, tally: &mut Witnesses) {
        let mut left = self.left;
        // A timer counts even if `idle-handoff` skips it, so that the verdict is the same without.
        if self.hosts().any(|host| host.timers.contains(&Timer::Handoff)) {
            left.spend(Budget::Handoff);
        }
        tally.min_left.lower_to(left);

        for (state, client) in self.clients.iter().zip(0..) {
            for step in 0..state.begun {
                tally.begun |= Op { client, step }.bit();
            }
        }
    }

    /// Enables this world's mutant until the guard is dropped. The checkers have their own threads,
    /// so every method through which they reach the core begins with this.
    pub(crate) fn enable_mutant(&self) -> mutants::Guard {
        mutants::enable(self.setup.mutant)
    }

    /// Whether the plan applies a reduction.
    fn reduces(&self, reduction: Reduction) -> bool {
        self.setup.plan.reductions.has(reduction)
    }

    /// The id of the node with this number.
    pub(crate) fn node(&self, at: u8) -> NodeId {
        self.setup.nodes[usize::from(at)]
    }

    /// Applies an enabled action. A panic of the core becomes a violation, after which no action is
    /// enabled.
    ///
    /// # Panics
    ///
    /// If the action is not among [`World::enabled`].
    pub fn apply(&mut self, action: Action, observer: &mut dyn Observer) {
        if let Err(panic) = panics::catch(|| self.execute(action, observer)) {
            observer.panic(&panic);
            self.ghost.make_mut().note_panic(format!("In the last step, {}.", panic.summary()));
        }
    }

    /// Like [`Self::apply`], but leaves a panic of the core to the caller.
    pub(crate) fn execute(&mut self, action: Action, observer: &mut dyn Observer) {
        let _guard = self.enable_mutant();
        let had_budget = self.left != Budgets::default();
        match action {
            Action::Invoke { client, at } => self.invoke(client, at, observer),
            Action::Retry { client, at } => {
                self.spend(Budget::Retry);
                self.retry(client, at, observer);
            }
            Action::Abandon { at, number } => {
                self.spend(Budget::Abandon);
                self.abandon(at, number.into(), observer);
            }
            Action::Deliver(index) => {
                let packet = self.network.make_mut().take(usize::from(index));
                self.deliver(packet, observer);
            }
            Action::Duplicate(index) => {
                self.spend(Budget::Duplicate);
                let packet = self.network.packets()[usize::from(index)].clone();
                observer.note(Witness::Duplicated);
                self.deliver(packet, observer);
            }
            Action::Drop(index) => {
                self.spend(Budget::Drop);
                self.lose_message(usize::from(index), observer);
            }
            Action::Sync(at) => self.step(usize::from(at), &Cause::Sync, observer),
            Action::Fire(at, timer) => self.fire(usize::from(at), timer, observer),
            Action::Suspect { node, other } => {
                self.spend(Budget::Suspect);
                self.suspect(node, other, true, observer);
            }
            Action::Trust { node, other } => self.suspect(node, other, false, observer),
            Action::Crash { node, keep } => {
                self.spend(Budget::Crash);
                self.crash(usize::from(node), usize::from(keep), observer);
            }
            Action::DropSent(at) => {
                observer.note(Witness::CrashDroppedSent);
                let node = self.node(at);
                self.network.make_mut().drop_from(node);
                self.mark_dirty();
            }
            Action::Restart(at) => {
                observer.note(Witness::Restarted);
                self.start(usize::from(at), observer);
            }
            Action::Wipe(at) => {
                self.spend(Budget::Wipe);
                self.wipe(usize::from(at), observer);
            }
            Action::Copy(at) => self.copy_store(usize::from(at)),
            Action::RollBack(at) => self.roll_back(usize::from(at), observer),
            Action::Fill(at) => {
                self.spend(Budget::Fill);
                let space = self.hosts[usize::from(at)].next_space();
                self.input(usize::from(at), Input::Space(space), observer);
            }
            Action::Decree(_) => self.decree(observer),
            Action::Adopt { node, view } => self.adopt(usize::from(node), view, observer),
            Action::Reap(at) => {
                self.spend(Budget::Reap);
                let up_to = self.setup.plan.reaper.and_then(|reaper| reaper.up_to);
                let bound = Some(up_to.map_or(AddId(u128::MAX), |op| self.setup.plan.add_id(op)));
                self.input(usize::from(at), Input::Reap(ReapRun::up_to(bound)), observer);
            }
            Action::Bump(at) => {
                self.spend(Budget::ViewBump);
                self.bump(usize::from(at), observer);
            }
            Action::Poll { caller, node, fails } => {
                self.poll(caller.into(), node.into(), fails, observer);
            }
            Action::Corrupt { node, key } => {
                self.corrupt(usize::from(node), usize::from(key), observer)
            }
        }
        if had_budget && self.left == Budgets::default() {
            observer.note(Witness::BudgetsSpent);
        }
        self.sync_safe_disks(observer);
        self.maybe_promise_zones(observer);
    }

    fn lose_message(&mut self, index: usize, observer: &mut dyn Observer) {
        observer.note(Witness::Dropped);
        self.network.make_mut().take(index);
        // The lost message might have made the owners converge.
        self.mark_dirty();
    }

    fn copy_store(&mut self, at: usize) {
        self.spend(Budget::Rollback);
        self.hosts[at].make_mut().copy();
    }

    fn corrupt(&mut self, at: usize, key: usize, observer: &mut dyn Observer) {
        self.spend(Budget::Corrupt);
        observer.note(Witness::Corrupt);
        let key = self.setup.keys[key].clone();
        self.hosts[at].make_mut().disk.corrupt(&key);
        self.count_loss(at);
    }

    /// Counts an event against its budget.
    fn spend(&mut self, kind: Budget) {
        assert!(self.left.spend(kind), "the budget of {} is spent", kind.name());
    }

    fn deliver(&mut self, packet: Hashed<Packet>, observer: &mut dyn Observer) {
        let at = self.setup.index(packet.to);
        self.step(at, &Cause::Message(packet), observer);
    }

    fn fire(&mut self, at: usize, timer: Timer, observer: &mut dyn Observer) {
        if let Some(budget) = budget_of(&self.hosts[at], timer) {
            self.spend(budget);
        }
        assert!(self.hosts[at].timers.contains(&timer), "{timer} is not set");
        self.input(at, Input::Timeout(timer), observer);
    }

    /// Starts the process of a node with the view that it saved.
    fn start(&mut self, at: usize, observer: &mut dyn Observer) {
        let id = self.setup.nodes[at];
        let mut config = self.setup.config.clone();
        if self.setup.plan.deeper_trees.contains(&(at as u8)) {
            Arc::make_mut(&mut config).tree_depth += 1;
        }
        let host = self.hosts[at].make_mut();
        host.is_lost = false;
        host.start(id, &config);
        if let Some(saved) = host.saved_view {
            let view = self.view(saved).clone();
            if self.setup.views[0].is_member(id) && !self.newest().is_member(id) {
                observer.note(Witness::RemovedReturns);
            }
            self.install_view(at, view, observer);
        }
        if !self.setup.plan.distant.is_empty() {
            self.measure_peers(at, observer);
        }
    }

    /// Gives a node its peers' latencies, which decide whom it asks first.
    fn measure_peers(&mut self, at: usize, observer: &mut dyn Observer) {
        for peer in (0..self.hosts.len() as u8).filter(|peer| usize::from(*peer) != at) {
            let ms = if self.setup.plan.distant.contains(&peer) { DISTANT_MS } else { 1 };
            let latency = Latency { read_ms: ms, write_ms: ms };
            self.input(at, Input::Latency { node: self.node(peer), latency }, observer);
        }
    }

    /// Starts or ends a suspicion. A node that suspects a stopped peer has also lost its connection
    /// to it, until it trusts the peer again. That matters only to sloppy reads (Q4).
    fn suspect(&mut self, node: u8, other: u8, suspected: bool, observer: &mut dyn Observer) {
        let mut tasks = self.setup.plan.clients.iter().flat_map(|script| &script.tasks);
        if tasks.any(|task| task.kind == TaskKind::Get && !task.strict) {
            let is_open = !suspected || self.hosts[usize::from(other)].is_up();
            let input = Input::Connection { node: self.node(other), is_open };
            self.input(usize::from(node), input, observer);
        }
        let input = Input::Suspect { node: self.node(other), suspected };
        self.input(usize::from(node), input, observer);
    }

    fn crash(&mut self, at: usize, keep: usize, observer: &mut dyn Observer) {
        let tail = self.hosts[at].disk.tail();
        let loses = tail[keep..].iter().any(|batch| !batch.is_empty());
        if tail[..keep].iter().any(|batch| !batch.is_empty()) {
            observer.note(Witness::CrashKept);
        }
        self.hosts[at] = Hashed::new(self.hosts[at].crashed(keep));
        self.fail_attempts_at(at, observer);
        if loses {
            observer.note(Witness::CrashLost);
            self.mark_dirty();
        }
    }

    /// Loses a disk, and with it the node.
    pub(crate) fn wipe(&mut self, at: usize, observer: &mut dyn Observer) {
        if self.hosts[at].disk.durable().next().is_some() {
            observer.note(Witness::DiskLost);
        }
        self.hosts[at].make_mut().wipe();
        let node = self.setup.nodes[at];
        self.network.make_mut().drop_to(node);
        self.fail_attempts_at(at, observer);
        self.count_loss(at);
    }

    /// Restores a node's disk snapshot, losing all later writes.
    fn roll_back(&mut self, at: usize, observer: &mut dyn Observer) {
        self.crash(at, 0, observer);
        let is_behind = self.hosts[at].make_mut().roll_back();
        if is_behind {
            observer.note(Witness::RolledBack);
            self.check_rolled_back(at, observer);
            self.count_loss(at);
        }
        if self.hosts[at].is_lost {
            let node = self.setup.nodes[at];
            self.network.make_mut().drop_to(node);
        }
    }

    /// Counts a lost disk or record.
    fn count_loss(&mut self, at: usize) {
        self.ghost.make_mut().lose(at as u8);
        self.mark_dirty();
    }

    /// Records that the owners may have diverged.
    pub(crate) fn mark_dirty(&mut self) {
        if !self.ghost.dirty {
            self.ghost.make_mut().dirty = true;
        }
        if self.clients.iter().any(|client| client.current.as_ref().is_some_and(|c| c.clean)) {
            for client in self.clients.make_mut() {
                client.current.iter_mut().for_each(|current| current.clean = false);
            }
        }
    }

    /// Whether disks sync at once, because no crash can happen any more.
    fn disks_are_safe(&self) -> bool {
        self.left(Budget::Crash) == 0 && self.reduces(Reduction::EagerSync)
    }

    /// Whether a node's fsync latency is ignored: no crash is left and its disk is not slow.
    fn is_safe(&self, at: usize) -> bool {
        let plan = &self.setup.plan;
        let may_be_slow = plan.slow.is_empty() || plan.slow.contains(&(at as u8));
        self.disks_are_safe() && !(plan.slow_disks && may_be_slow)
    }

    /// Syncs pending batches once the crash budget is spent.
    fn sync_safe_disks(&mut self, observer: &mut dyn Observer) {
        let has_tail = |host: &Host| host.is_up() && !host.disk.tail().is_empty();
        for at in 0..self.hosts.len() {
            while has_tail(&self.hosts[at]) && self.is_safe(at) {
                self.step(at, &Cause::Sync, observer);
            }
        }
    }

    /// Passes one input to a node's replica.
    pub(crate) fn input(&mut self, at: usize, input: Input, observer: &mut dyn Observer) {
        self.step(at, &Cause::Input(Box::new(input)), observer);
    }

    /// Returns a node's turn, without applying it.
    fn turn(&self, at: usize, cause: &Cause) -> Rc<Turn> {
        let _guard = self.enable_mutant();
        let view = self.view_of(at).map(|view| &**view);
        Turn::memoized(&self.setup, &self.hosts[at], view, cause, self.is_safe(at))
    }

    /// Returns the turn that a node would take if this timer fired.
    fn trial(&self, at: usize, timer: Timer) -> Rc<Turn> {
        self.turn(at, &Cause::Input(Box::new(Input::Timeout(timer))))
    }

    /// Runs a node's turn and applies its externally visible effects.
    fn step(&mut self, at: usize, cause: &Cause, observer: &mut dyn Observer) {
        let id = self.setup.nodes[at];
        let turn = self.turn(at, cause);
        let mut last_input = None;
        self.hosts[at] = turn.host.clone();
        self.record_reaped(at, &turn);

        for act in &turn.acts {
            match act {
                Act::Input(input) => {
                    observer.input(id, input);
                    last_input = Some(input);
                }
                Act::Send(packet) => self.send(packet),
                Act::Effect(effect) => {
                    observer.effect(id, effect);
                    if let Some(witness) = Witness::of_effect(last_input, effect) {
                        observer.note(witness);
                    }
                    match effect {
                        Effect::Reply { number, response } => {
                            self.receive_reply(at, *number, response, last_input, observer);
                        }
                        Effect::Report(report) => self.report(at, report, observer),
                        Effect::Send { .. }
                        | Effect::Sync(_)
                        | Effect::SetTimer { .. }
                        | Effect::CancelTimer(_) => {}
                    }
                }
                Act::Sync => observer.sync(id),
                Act::TrueClaims(properties) => observer.exercise(*properties),
                Act::FalseClaim(violation) => self.note_false_claim(violation),
                Act::Write(written) => {
                    observer.write(id, &written.batch);
                    self.check_written(at, written, observer);
                }
            }
        }

        if turn.host.refuses_merges() {
            self.mark_dirty();
        }
    }

    /// Puts a message in flight, unless its receiver is lost.
    fn send(&mut self, packet: &Hashed<Packet>) {
        let is_lost = self.hosts[self.setup.index(packet.to)].is_lost;
        if !is_lost {
            let is_set = self.reduces(Reduction::MessageSet);
            self.network.make_mut().send(packet, is_set);
        }
    }
}

impl fmt::Display for World {
    /// One line for each node, message and client, in the protocol's exact notation.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.describe(&mut text)?;
        f.write_str(&self.setup.renamed(&text))
    }
}

impl World {
    fn describe(&self, f: &mut String) -> fmt::Result {
        for (node, host) in self.setup.nodes.iter().zip(self.hosts()) {
            write!(f, "{node}")?;
            if !host.is_up() {
                f.write_str(if host.is_lost { " lost" } else { " down" })?;
            }
            for key in &self.setup.keys {
                match host.disk.durable_cell(key) {
                    Some(Cell::Sound(record)) => write!(f, " {key} {record}")?,
                    Some(Cell::Corrupt) => write!(f, " {key} corrupt")?,
                    None => {}
                }
            }
            for batch in host.disk.tail() {
                f.write_str(" | unsynced")?;
                batch.records().try_for_each(|(key, record)| write!(f, " {key} {record}"))?;
                batch.removals().try_for_each(|key| write!(f, " {key} dropped"))?;
            }
            if let Some(view) = host.view.filter(|_| !self.setup.plan.decrees.is_empty()) {
                write!(f, " in {}", self.view(view).id())?;
            }
            host.timers.iter().try_for_each(|timer| write!(f, " [{timer}]"))?;
            for other in (0..self.hosts.len() as u8).filter(|other| host.does_suspect(*other)) {
                write!(f, " suspects {}", self.node(other))?;
            }
            writeln!(f)?;
        }
        for index in 0..self.network.packets().len() {
            writeln!(f, "in flight: {}", self.network.name(index))?;
        }
        for write in self.ghost.writes() {
            writeln!(f, "{} {:?}", write.op, write.status)?;
        }
        self.violation().map_or(Ok(()), |property| writeln!(f, "violated: {property}"))
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
