//! The [`Cluster`] implementation for the simulator: single-threaded and in virtual time.
//!
//! [`SimulatedCluster::run`] is a small executor. It polls the campaign until that blocks, then
//! processes simulator events until a timer expires or a response arrives.

mod atomic;
mod client;
mod faults;
mod time;

use std::{
    cell::{Ref, RefCell, RefMut},
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use cartwheel_campaign::{
    cluster_api::{Call, CallError, CallResponse, Cluster, Messages},
    fault::{Fault, NodeNumber, ZoneNumber},
    operator::{Operator, Role},
};
use cartwheel_protocol::{
    Config,
    bucket::BucketName,
    client::{Coordinators, retry::RetryBudget},
    context::Context,
    id::AddId,
    key::Key,
    view::{View, ViewId},
};
use cartwheel_simulator::{BarrierCall, Cluster as Simulation, REPLICATION_PATHS, Subject};
use futures::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

use self::{atomic::ProposerTrace, time::Waiting};
use crate::RequestQuorums;

/// The name of the second bucket, which may hold half of the carts.
pub(super) const OTHER_BUCKET: &str = "other";
/// The timeout for all members to be running.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval while waiting for a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A simulated cluster with its clients and its faults.
pub struct SimulatedCluster {
    simulation: RefCell<Simulation>,
    waiting: RefCell<Waiting>,
    state: RefCell<State>,
    operator: Operator,
    /// Whether the client sometimes precedes a write by a request that must be refused.
    sends_probes: bool,
    /// Whether half of the carts are stored in [`OTHER_BUCKET`].
    uses_other: bool,
    request_quorums: Option<RequestQuorums>,
    proposer_config: cartwheel_atomic::Config,
    /// The replicas' configuration with all mechanisms, if they start without some.
    complete_core: Option<Config>,
}

/// Periodic garbage collection, round-robin over the members and independent of the `reap` nemesis.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Reaping {
    /// The interval between the starts on consecutive nodes, in milliseconds.
    pub every_ms: u64,
    /// The minimum age of the cancelled additions to reap, in milliseconds.
    pub older_than_ms: u64,
}

/// For each nemesis, the number of deliveries on each replication path during its faults.
pub type Covered = BTreeMap<&'static str, [u64; REPLICATION_PATHS.len()]>;

/// For each nemesis and replication path (an index into [`REPLICATION_PATHS`]), the start time in
/// microseconds of the first fault during which that path was used.
pub type Moments = BTreeMap<(&'static str, usize), u64>;

/// The campaign's bookkeeping for the cluster and its clients.
#[derive(Default)]
struct State {
    /// Each active fault's start time, and the replication path counters at that time.
    ways_before: BTreeMap<usize, (u64, [u64; REPLICATION_PATHS.len()])>,
    covered: Covered,
    moments: Moments,
    /// The nodes whose stores are cloned.
    cloned: Vec<NodeNumber>,
    /// The barrier that has completed since disks were last destroyed.
    barrier: Option<BarrierCall>,
    /// The periodic reap schedule and its number of elapsed periods; cleared on healing.
    reaping: Option<(Reaping, u64)>,
    /// The role of every node that ever ran.
    roles: BTreeMap<NodeNumber, Role>,
    members: Vec<NodeNumber>,
    /// The clients' cached view, with the time at which it was fetched.
    directory: Option<(Duration, Arc<View>)>,
    /// The time of each node's last failure.
    failed: BTreeMap<NodeNumber, Duration>,
    /// The measurements of each zone's clients.
    latencies: BTreeMap<Option<ZoneNumber>, Coordinators>,
    /// The retry budget of each zone's clients.
    budgets: BTreeMap<Option<ZoneNumber>, RetryBudget<NodeNumber>>,
    /// The view whose members each zone's clients have measured.
    measured_views: BTreeMap<Option<ZoneNumber>, ViewId>,
    /// The context of the last read of each register.
    seen: BTreeMap<Key, Context>,
    /// The last allocated id.
    ids: u128,
    proposer_trace: Option<ProposerTrace>,
}

impl SimulatedCluster {
    /// Wraps a freshly bootstrapped simulation.
    pub fn new(simulation: Simulation) -> Self {
        let members: Vec<_> = (0..simulation.hosts()).map(NodeNumber).collect();
        let roles = members.iter().map(|node| (*node, Role::Serves)).collect();
        Self {
            simulation: RefCell::new(simulation),
            waiting: RefCell::default(),
            state: RefCell::new(State { members, roles, ..State::default() }),
            operator: Operator::default(),
            sends_probes: true,
            uses_other: false,
            request_quorums: None,
            proposer_config: cartwheel_atomic::Config::default(),
            complete_core: None,
        }
    }

    /// Sets the configuration with which [`Cluster::enable_mechanisms`] restarts the nodes.
    pub fn set_complete_core(&mut self, core: Config) {
        self.complete_core = Some(core);
    }

    /// Sets whether wiped nodes are replaced even if a partition has lost a quorum of its owners.
    pub fn set_accepts_losses(&mut self, accepts_losses: bool) {
        self.operator = Operator::new(accepts_losses);
    }

    /// Stops the client from testing the nodes with invalid requests, which adds to the latency of
    /// its writes.
    pub fn disable_probes(&mut self) {
        self.sends_probes = false;
    }

    /// Sets whether the client stores half of the carts in [`OTHER_BUCKET`].
    pub(super) fn set_uses_other(&mut self, uses_other: bool) {
        self.uses_other = uses_other;
    }

    /// Sets the range of the quorums that the client asks for, in operations that name none.
    pub(super) fn set_request_quorums(&mut self, quorums: Option<RequestQuorums>) {
        self.request_quorums = quorums;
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

    /// Sets the schedule of periodic garbage collection.
    pub fn set_reaping(&self, reaping: Option<Reaping>) {
        self.state().reaping = reaping.map(|reaping| (reaping, 0));
    }

    /// Returns which replication paths were used during each nemesis's faults.
    pub fn covered(&self) -> Covered {
        self.state().covered.clone()
    }

    /// Returns when each nemesis first coincided with each replication path.
    pub fn moments(&self) -> Moments {
        self.state().moments.clone()
    }

    /// Returns the underlying simulation.
    pub fn simulation(&self) -> Ref<'_, Simulation> {
        self.simulation.borrow()
    }

    pub(super) fn simulation_mut(&self) -> RefMut<'_, Simulation> {
        self.simulation.borrow_mut()
    }

    fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// Allocates an id for a put.
    fn new_id(&self) -> u128 {
        let mut state = self.state();
        state.ids += 1;
        state.ids
    }

    /// Returns the nodes that should be running in the absence of faults, with their roles.
    fn in_use(&self) -> BTreeMap<NodeNumber, Role> {
        let mut roles = self.state().roles.clone();
        roles.retain(|_, role| *role != Role::Over);
        roles
    }

    /// Returns the reasons why the cluster is not settled.
    fn waits_for(&self) -> Vec<String> {
        let mut waits = self.operator.changes().waits_for();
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
        self.operator.conditions().clients_clock_ms
    }

    fn call(&self, call: Call) -> LocalBoxFuture<'_, Result<CallResponse, CallError>> {
        Box::pin(self.execute(call))
    }

    fn reap_floor(&self) -> Option<AddId> {
        self.simulation().newest_view()?.reaped().floor
    }

    fn shared_additions(&self) -> LocalBoxFuture<'_, Option<u64>> {
        Box::pin(async { Some(self.simulation().counts().shared_additions) })
    }

    fn messages(&self) -> LocalBoxFuture<'_, Option<Messages>> {
        let counts = self.simulation().counts();
        let request_count = counts.request_messages;
        let background_count = counts.background_messages;
        Box::pin(async move { Some(Messages { request_count, background_count }) })
    }

    fn enable_mechanisms(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            if let Some(core) = &self.complete_core
                && *core != self.simulation().settings().core
            {
                self.simulation_mut().restart_with(core.clone());
            }
            Ok(())
        })
    }

    fn begin<'a>(
        &'a self,
        id: usize,
        fault: &'a Fault,
    ) -> LocalBoxFuture<'a, anyhow::Result<bool>> {
        Box::pin(async move {
            let before = (self.simulation().now_us(), self.simulation().counts().by_path);
            let counts = self.operator.begin(self, id, fault).await?;
            if counts {
                self.state().ways_before.insert(id, before);
            }
            Ok(counts)
        })
    }

    fn end(&self, id: usize) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(self.operator.end(self, id))
    }

    fn poll(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.poll_reaping();
            self.operator.poll_jobs(self).await?;
            self.poll_copies().await?;
            self.poll_members().await
        })
    }

    fn unsettled<'a>(
        &'a self,
        timeout: Duration,
        on_wait: &'a mut dyn FnMut(&[String]),
    ) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let deadline = self.now() + timeout;
            self.simulation_mut().pause_adversary();
            // Suspend periodic reaping: overlapping runs could keep the cluster busy forever.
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
        self.operator.changes().completed(self.simulation().reap_rounds())
    }

    fn heal(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            self.state().reaping = None;
            self.simulation_mut().retire_adversary();
            self.operator.heal(self).await
        })
    }

    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async move {
            let deadline = self.now() + READY_TIMEOUT;
            loop {
                let down = self.in_use().into_keys().find(|node| {
                    self.state().members.contains(node) && !self.simulation().is_up(node.0)
                });
                let Some(node) = down else { return Ok(()) };
                anyhow::ensure!(self.now() < deadline, "{node} is not running");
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

    fn barrier(&self, timeout: Duration) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let deadline = self.now() + timeout;
            let mut call = self.simulation().begin_barrier();
            while !self.simulation_mut().poll_barrier(&mut call) {
                if self.now() >= deadline {
                    return Err(format!("not converged within {timeout:?}"));
                }
                self.sleep(self.now() + POLL_INTERVAL).await;
            }
            self.state().barrier = Some(call);
            Ok(())
        })
    }

    fn destroy_disks<'a>(
        &'a self,
        nodes: &'a [NodeNumber],
        on_erased: &'a dyn Fn(),
    ) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            if let Some(call) = self.state().barrier.take() {
                self.simulation_mut().expect_only(&call);
            }
            self.operator.destroy_disks(self, nodes, on_erased).await
        })
    }

    fn unexpected_errors(&self) -> Vec<String> {
        self.simulation().unexpected_errors().to_vec()
    }
}

/// The key of a workload's cart. With `uses_other`, carts with odd numbers are in [`OTHER_BUCKET`].
pub(super) fn key_of(bucket: &str, key: &str, uses_other: bool) -> Key {
    let is_other = uses_other && key.ends_with(['1', '3', '5', '7', '9']);
    let bucket = if is_other { OTHER_BUCKET } else { bucket };
    let bucket = BucketName::new(bucket).expect("workloads use valid bucket names");
    Key::new(bucket, key.as_bytes())
}

#[cfg(test)]
mod tests;
