//! The [`Cluster`] implementation for the simulator: single-threaded and in virtual time.
//!
//! [`SimulatedCluster::run`] is a small executor. It polls the campaign until that blocks, then
//! processes simulator events until a timer expires or a response arrives.

mod atomic;
mod changes;
mod client;
mod faults;
mod time;

use std::{
    cell::{Ref, RefCell, RefMut},
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use cartwheel_simulator::{
    Cluster as Simulation, Subject, WAYS,
    protocol::{bucket::BucketName, context::Context, key::Key, view::View},
};
use futures::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

pub(crate) use self::client::parse_add_id;
use self::{atomic::ProposerTrace, changes::Changes, time::Waiting};
use crate::{
    cluster::{Answer, Call, CallError, Cluster, rolling::Rolling},
    fault::{Fault, NodeNumber},
};

/// The name of the second bucket, which may hold half of the carts.
pub(super) const OTHER_BUCKET: &str = "other";
/// The time within which every node that is to run must answer.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// The time between two looks at what is waited for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A simulated cluster with its clients and its faults.
pub struct SimulatedCluster {
    simulation: RefCell<Simulation>,
    waiting: RefCell<Waiting>,
    state: RefCell<State>,
    /// Whether the client sometimes precedes a write by a request that must be refused.
    sends_probes: bool,
    /// Whether half of the carts are stored in [`OTHER_BUCKET`].
    uses_other: bool,
    proposer_config: cartwheel_atomic::Config,
}

/// Reap rounds that nodes begin in their turn, beside those of faults.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Reaping {
    /// The time from one node's turn to the next one's, in milliseconds.
    pub every_ms: u64,
    /// The least age of cancelled additions that are reaped, in milliseconds.
    pub older_than_ms: u64,
}

/// How many copies took each way to a node while a nemesis was at work, by its name.
pub type Covered = BTreeMap<&'static str, [u64; WAYS.len()]>;

/// The moment, in microseconds, at which the first fault of a nemesis began during which a copy
/// took this way, by the place of the way in [`WAYS`].
pub type Moments = BTreeMap<(&'static str, usize), u64>;

/// What the harness knows of the cluster.
#[derive(Default)]
struct State {
    /// Faults that have begun and not ended, by their numbers in the schedule.
    active: BTreeMap<usize, Fault>,
    /// When each active fault began, and the copies that had reached nodes by then.
    ways_before: BTreeMap<usize, (u64, [u64; WAYS.len()])>,
    covered: Covered,
    moments: Moments,
    /// Rolling jobs, by the numbers of their faults.
    rolling: BTreeMap<usize, Rolling>,
    changes: Changes,
    /// The schedule of reaping, until the cluster heals, and the number of turns so far.
    reaping: Option<(Reaping, u64)>,
    /// The hosts that have ever had a node.
    used: BTreeSet<usize>,
    /// What becomes of nodes that do not serve.
    roles: BTreeMap<NodeNumber, Role>,
    members: Vec<NodeNumber>,
    /// The layout as clients know it, and since when.
    directory: Option<(Duration, Arc<View>)>,
    /// When a node last failed a client.
    failed: BTreeMap<NodeNumber, Duration>,
    /// Contexts that clients have; they know them by their places here.
    contexts: Vec<Context>,
    /// The context of the last read of each key.
    seen: BTreeMap<Key, Context>,
    /// The number of ids that were given out.
    ids: u128,
    proposer_trace: Option<ProposerTrace>,
}

/// What becomes of a node that does not serve.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Role {
    /// It hands off what it holds, and ends then.
    Drains,
    /// It runs with a hung disk until it is no member any more, and is given up then.
    Hangs,
    /// It is gone.
    Over,
}

impl SimulatedCluster {
    /// Takes a cluster that was just bootstrapped.
    pub fn new(simulation: Simulation) -> Self {
        let members = (0..simulation.hosts()).map(NodeNumber).collect();
        let used = (0..simulation.hosts()).collect();
        Self {
            simulation: RefCell::new(simulation),
            waiting: RefCell::default(),
            state: RefCell::new(State { members, used, ..State::default() }),
            sends_probes: true,
            uses_other: false,
            proposer_config: cartwheel_atomic::Config::default(),
        }
    }

    /// Stops the client from testing the nodes with invalid requests, which adds to the latency of
    /// its writes.
    pub fn disable_probes(&mut self) {
        self.sends_probes = false;
    }

    /// Says whether the client stores half of the carts in [`OTHER_BUCKET`].
    pub(super) fn set_uses_other(&mut self, uses_other: bool) {
        self.uses_other = uses_other;
    }

    /// Sets the configuration of the clients' proposers, which may have a mutant.
    pub(super) fn set_proposer_config(&mut self, config: cartwheel_atomic::Config) {
        self.proposer_config = config;
    }

    /// Traces an entry in the nodes, and the requests of proposers for its key.
    pub(super) fn watch(&self, subject: Subject) {
        self.simulation_mut().watch(subject.clone());
        self.state().proposer_trace = Some(ProposerTrace { subject, steps: VecDeque::new() });
    }

    /// The last requests of proposers for the watched key, oldest first.
    pub(super) fn proposer_steps(&self) -> Vec<String> {
        self.state().proposer_trace.iter().flat_map(|trace| &trace.steps).cloned().collect()
    }

    /// Has nodes reap by this schedule.
    pub fn set_reaping(&self, reaping: Option<Reaping>) {
        self.state().reaping = reaping.map(|reaping| (reaping, 0));
    }

    /// What faults and the ways of copies had to do with each other.
    pub fn covered(&self) -> Covered {
        self.state().covered.clone()
    }

    /// When they first met.
    pub fn moments(&self) -> Moments {
        self.state().moments.clone()
    }

    /// The cluster itself.
    pub fn simulation(&self) -> Ref<'_, Simulation> {
        self.simulation.borrow()
    }

    pub(super) fn simulation_mut(&self) -> RefMut<'_, Simulation> {
        self.simulation.borrow_mut()
    }

    fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// A new id, for a change or a put.
    fn new_id(&self) -> u128 {
        let mut state = self.state();
        state.ids += 1;
        state.ids
    }

    /// The hosts that are to run unless a fault keeps them from it.
    fn in_use(&self) -> Vec<usize> {
        let state = self.state();
        let is_over = |host: &usize| state.roles.get(&NodeNumber(*host)) == Some(&Role::Over);
        state.used.iter().copied().filter(|host| !is_over(host)).collect()
    }

    /// What keeps the cluster from being settled.
    fn waits_for(&self) -> Vec<String> {
        let mut waits = self.state().changes.waits_for();
        if waits.is_empty() {
            waits = self.simulation().unsettled();
        }
        waits
    }
}

impl Cluster for SimulatedCluster {
    fn members(&self) -> Vec<NodeNumber> {
        self.state().members.clone()
    }

    fn now(&self) -> Duration {
        Duration::from_micros(self.simulation().now_us())
    }

    fn sleep_until(&self, at: Duration) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.sleep(at))
    }

    fn clients_clock_ms(&self) -> i64 {
        self.wrong_clock_ms(|clock| clock.clients_s)
    }

    fn call(&self, call: Call) -> LocalBoxFuture<'_, Result<Answer, CallError>> {
        Box::pin(self.execute(call))
    }

    fn begin<'a>(
        &'a self,
        id: usize,
        fault: &'a Fault,
    ) -> LocalBoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(async move { Ok(self.begin_fault(id, fault)) })
    }

    fn end(&self, id: usize) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.end_fault(id);
            Ok(())
        })
    }

    fn poll(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.poll_reaping();
            self.poll_rolling();
            self.poll_copies();
            self.poll_members();
            Ok(())
        })
    }

    fn unsettled<'a>(
        &'a self,
        within: Duration,
        on_wait: &'a mut dyn FnMut(&[String]),
    ) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let deadline = self.now() + within;
            self.simulation_mut().pause_adversary();
            // Runs that begin on a schedule can overlap for ever.
            let reaping = self.state().reaping.take();
            loop {
                let waits = self.waits_for();
                if waits.is_empty() {
                    self.simulation_mut().note_quiet();
                }
                if waits.is_empty() || self.now() >= deadline {
                    let now_ms = self.now().as_millis() as u64;
                    self.state().reaping = reaping.map(|(of, _)| (of, now_ms / of.every_ms.max(1)));
                    return waits;
                }
                on_wait(&waits[..1]);
                self.sleep(self.now() + POLL_INTERVAL).await;
            }
        })
    }

    fn completed(&self) -> BTreeMap<&'static str, u64> {
        let mut completed = self.state().changes.completed().clone();
        let rounds = self.simulation().reap_rounds();
        completed.extend((rounds > 0).then_some(("reap-rounds-completed", rounds)));
        completed
    }

    fn heal(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.state().reaping = None;
            self.simulation_mut().retire_adversary();
            let active: Vec<usize> = self.state().active.keys().copied().collect();
            active.into_iter().for_each(|id| self.end_fault(id));
            Ok(())
        })
    }

    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let deadline = self.now() + READY_WITHIN;
            loop {
                let down = self.in_use().into_iter().find(|host| {
                    let is_member = self.state().members.contains(&NodeNumber(*host));
                    is_member && !self.simulation().is_up(*host)
                });
                let Some(host) = down else { return Ok(()) };
                anyhow::ensure!(self.now() < deadline, "{} does not run", NodeNumber(host));
                self.sleep(self.now() + POLL_INTERVAL).await;
            }
        })
    }

    fn owners<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<Vec<NodeNumber>>> {
        Box::pin(async move {
            let simulation = self.simulation();
            let view = simulation.newest_view().context("no node has a view")?;
            let key = view.place(key_of(bucket, key, self.uses_other));
            let n = view.bucket(&key.key.bucket).context("there is no such bucket")?.n;
            let owners = view.owners(key.partition, n).iter();
            let host = |node| simulation.host_of(node).map(NodeNumber).context("an owner is gone");
            owners.map(|node| host(*node)).collect()
        })
    }

    fn mishaps(&self) -> Vec<String> {
        self.simulation().mishaps().to_vec()
    }
}

/// The key of a workload's cart. With `uses_other`, carts with odd numbers are in [`OTHER_BUCKET`].
pub(super) fn key_of(bucket: &str, key: &str, uses_other: bool) -> Key {
    let is_other = uses_other && key.ends_with(['1', '3', '5', '7', '9']);
    let bucket = if is_other { OTHER_BUCKET } else { bucket };
    let bucket = BucketName::new(bucket).expect("workloads name their buckets rightly");
    Key::new(bucket, key.as_bytes())
}

#[cfg(test)]
mod tests;
