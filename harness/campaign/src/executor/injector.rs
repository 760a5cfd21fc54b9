//! The injector: applies the faults and quiet points of a schedule in order.

use std::{collections::BTreeMap, ops::Range, pin::pin, time::Duration};

use cartwheel_checker::{
    Value,
    cart::{DESTROY_DISKS, START_WAIT, STOP_WAIT},
};
use futures::{
    channel::{mpsc::UnboundedSender, oneshot},
    future::{Either, select},
};

use crate::{
    executor::{Campaign, POLL_EVERY, bursts::Order},
    fault::{Fault, NodeNumber, Wait, node_names},
    schedule::{Act, TimedAct},
};

/// The longest time for which a surge delays a fault or a snapshot.
const SURGE_TIMEOUT: Duration = Duration::from_millis(30);
/// How long clients and snapshots follow a cutover, after which the former owners hand off.
const AFTER_CUTOVER: Duration = Duration::from_secs(3);
/// The minimum time between two snapshots in that period, so that a change causes six at most.
const CUTOVER_SNAPSHOT_GAP: Duration = Duration::from_millis(500);

/// Executes a fault schedule against a cluster.
pub(super) struct Injector<'a> {
    campaign: &'a Campaign<'a>,
    began: Duration,
    /// The active faults that were moved to the leader, by their index in the schedule.
    aimed: BTreeMap<usize, Fault>,
    bursts: UnboundedSender<Order>,
    /// The earliest time of the next snapshot that follows a cutover.
    next_cutover_snapshot: Duration,
    injected: Injected,
}

/// The outcome of executing a schedule.
#[derive(Debug, Default)]
pub(super) struct Injected {
    /// The number of faults that took effect, by nemesis name.
    pub(super) faults: BTreeMap<&'static str, u64>,
    /// For each fault that began layout changes, their indices in the cluster's list.
    pub(super) changes: BTreeMap<usize, Range<usize>>,
    /// The number of quiet points that were reached.
    pub(super) quiet_points: u64,
    /// The reasons why a quiet point was not reached, or a barrier did not succeed.
    pub(super) unsettled: Vec<String>,
    /// The error that aborted the schedule, if any.
    pub(super) failed: Option<String>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(
        campaign: &'a Campaign<'a>,
        began: Duration,
        bursts: UnboundedSender<Order>,
    ) -> Self {
        Self {
            campaign,
            began,
            aimed: BTreeMap::new(),
            bursts,
            next_cutover_snapshot: began,
            injected: Injected::default(),
        }
    }

    /// Executes the whole schedule, unless it fails or is stopped, and then releases the clients.
    pub(super) async fn run(mut self) -> Injected {
        let Campaign { cluster, plan, stop, gate, .. } = *self.campaign;
        let mut acts = plan.schedule.acts();
        if cluster.is_audited() {
            acts.extend(plan.schedule.snapshots());
            acts.sort_unstable();
        }

        let slow_from_ms = plan.slow_commits_from_ms();
        for timed in acts {
            if stop.unless(self.until_due(Duration::from_millis(timed.at_ms))).await.is_none() {
                break;
            }
            if slow_from_ms.is_some_and(|from_ms| timed.at_ms >= from_ms) {
                cluster.set_slow_commits(true);
            }
            if let Err(error) = self.act(timed).await {
                stop.request();
                self.injected.failed = Some(format!("the nemesis failed at {error:#}"));
                break;
            }
        }

        if let Some(release) = gate.release() {
            stop.unless(self.until_due(plan.time_limit)).await;
            if self.injected.unsettled.is_empty() {
                self.outlast_changes().await;
            }
            release.request();
        }
        cluster.set_slow_commits(false);
        self.injected
    }

    /// Waits until an action is due. While a fault is active, the schedule does not wait for slow
    /// clients, because the fault may be blocking them.
    async fn until_due(&mut self, after: Duration) {
        let Campaign { cluster, gate, recorder, .. } = *self.campaign;
        if recorder.faults().iter().any(|interval| interval.to.is_none()) {
            return self.sleep_until(self.began + after + gate.paused_for()).await;
        }
        let mut reached = None;
        loop {
            let due = self.campaign.due(self.began, after, cluster.now());
            if reached.replace(due) == Some(due) {
                return;
            }
            self.sleep_until(due).await;
        }
    }

    /// Sleeps until `at`, and meanwhile takes the snapshots that follow a cutover. The schedule
    /// cannot aim at one, and repair soon restores the copies that it has lost.
    async fn sleep_until(&mut self, at: Duration) {
        let cluster = self.campaign.cluster;
        while cluster.is_audited() && cluster.now() < at {
            if self.has_recent_cutover() && cluster.now() >= self.next_cutover_snapshot {
                self.next_cutover_snapshot = cluster.now() + CUTOVER_SNAPSHOT_GAP;
                self.snapshot().await;
            }
            cluster.sleep_until(at.min(cluster.now() + POLL_EVERY)).await;
        }
        cluster.sleep_until(at).await;
    }

    /// Postpones the schedule while the cluster changes, so that writes meet each cutover. It gives
    /// up after `quiet_within`, and leaves the rest to the wait for convergence.
    async fn outlast_changes(&mut self) {
        let Campaign { cluster, plan, stop, gate, .. } = *self.campaign;
        let mut now = cluster.now();
        let deadline = now + plan.quiet_within;
        while now < deadline
            && !stop.is_requested()
            && (cluster.is_changing().await || self.has_recent_cutover())
        {
            gate.set_outlasting(true);
            self.sleep_until(cluster.now() + POLL_EVERY).await;
            let earlier = std::mem::replace(&mut now, cluster.now());
            gate.delay(now - earlier);
        }
        gate.set_outlasting(false);
    }

    fn has_recent_cutover(&self) -> bool {
        let cluster = self.campaign.cluster;
        let changes = cluster.layout_changes().into_iter().flatten();
        changes.filter_map(|change| change.cutover).any(|at| cluster.now() < at + AFTER_CUTOVER)
    }

    fn change_count(&self) -> usize {
        self.campaign.cluster.layout_changes().map_or(0, |changes| changes.len())
    }

    async fn snapshot(&self) {
        self.surge(None).await;
        self.campaign.cluster.snapshot(self.campaign.recorder).await;
    }

    async fn act(&mut self, timed: TimedAct) -> anyhow::Result<()> {
        let (id, begins) = match timed.act {
            Act::Snapshot => {
                self.snapshot().await;
                return Ok(());
            }
            Act::Quiet => {
                // After a missed quiet point, skip the others: they would time out too, and the
                // verdict is already unknown.
                if self.injected.unsettled.is_empty() {
                    self.outlast_changes().await;
                    self.pause_until_quiet().await;
                }
                return Ok(());
            }
            Act::Begin(id) => (id, true),
            Act::End(id) => (id, false),
        };
        let aimed = if begins { self.maybe_aim(id).await } else { self.aimed.remove(&id) };
        let fault = aimed.as_ref().unwrap_or(&self.campaign.plan.schedule.faults[id].fault);
        // A missed quiet point does not reset the fault budget, so lose no further disks.
        if fault.cost().disks > 0 && !self.injected.unsettled.is_empty() {
            return Ok(());
        }
        if begins && self.campaign.cluster.is_audited() {
            self.surge(fault.condition().killed.first().copied()).await;
        }
        let done = if begins { self.begin(id, fault).await } else { self.end(id, fault).await };
        done.map_err(|error| error.context(fault.to_string()))
    }

    /// Starts a surge of additions, and returns while some are acknowledged and others in flight.
    /// At an arbitrary instant, the nodes would most likely be idle.
    async fn surge(&self, through: Option<NodeNumber>) {
        let cluster = self.campaign.cluster;
        let (under_way, is_under_way) = oneshot::channel();
        if self.bursts.unbounded_send(Order::Surge(through, under_way)).is_ok() {
            select(is_under_way, cluster.sleep_until(cluster.now() + SURGE_TIMEOUT)).await;
        }
    }

    /// Moves a fault to the current leader, if the schedule asks for that and there is one.
    async fn maybe_aim(&mut self, id: usize) -> Option<Fault> {
        let Campaign { cluster, plan, .. } = *self.campaign;
        let planned = &plan.schedule.faults[id];
        if !planned.at_leader {
            return None;
        }
        let fault = planned.fault.aimed_at(cluster.leader().await?)?;
        self.aimed.insert(id, fault.clone());
        Some(fault)
    }

    async fn begin(&mut self, id: usize, fault: &Fault) -> anyhow::Result<()> {
        let Campaign { cluster, recorder, .. } = *self.campaign;
        let events = fault.events();
        recorder.nemesis(cluster.now(), events.begin, events.value.clone());
        let from = cluster.now();
        let first_change = self.change_count();
        if cluster.begin(id, fault).await? {
            recorder.fault_began(id, fault.clone(), from);
            let changes = first_change..self.change_count();
            if fault.cost().is_permanent && !changes.is_empty() {
                self.injected.changes.insert(id, changes);
            }
            // A `wait` counts only when it has destroyed its disks.
            if !matches!(fault, Fault::Wait(_)) {
                self.count(fault);
            }
            if let Fault::Overload(overload) = fault {
                // Workloads without bursts have dropped the receiver.
                let _ = self.bursts.unbounded_send(Order::Overload(id, overload.clone()));
            }
        }
        recorder.nemesis(cluster.now(), events.begin, events.value);
        Ok(())
    }

    async fn end(&mut self, id: usize, fault: &Fault) -> anyhow::Result<()> {
        let Campaign { cluster, recorder, .. } = *self.campaign;
        let events = fault.events();
        recorder.nemesis(cluster.now(), events.end, events.value.clone());
        let has_begun = recorder.is_fault_active(id);
        if let Fault::Command(_) = fault {
            // It ends only when the nodes are ready again.
            self.with_clock_stopped(cluster.end(id)).await?;
        } else {
            cluster.end(id).await?;
        }
        recorder.fault_ended(id, cluster.now());
        recorder.nemesis(cluster.now(), events.end, events.value);
        if let Fault::Wait(wait) = fault
            && has_begun
            && self.wait_and_destroy(wait).await?
        {
            self.count(fault);
        }
        Ok(())
    }

    fn count(&mut self, fault: &Fault) {
        *self.injected.faults.entry(fault.nemesis().name).or_default() += 1;
    }

    /// Runs a barrier and, only if that succeeds, destroys the disks. Returns whether it did.
    async fn wait_and_destroy(&mut self, wait: &Wait) -> anyhow::Result<bool> {
        let Campaign { cluster, recorder, .. } = *self.campaign;
        let at = cluster.now().saturating_sub(self.began).as_secs();
        recorder.nemesis(cluster.now(), START_WAIT, Value::Nil);
        let waited = if wait.skips_barrier { Ok(()) } else { self.barrier().await };
        if let Err(why) = waited {
            recorder.nemesis(cluster.now(), STOP_WAIT, "failed");
            let reason = format!("wait at {at} s did not succeed, so no disk was destroyed: {why}");
            self.injected.unsettled.push(reason);
            return Ok(false);
        }
        let record = || recorder.nemesis(cluster.now(), DESTROY_DISKS, node_names(&wait.nodes));
        record();
        cluster.destroy_disks(&wait.nodes, &record).await?;
        recorder.nemesis(cluster.now(), STOP_WAIT, Value::Nil);
        Ok(true)
    }

    /// Runs a barrier. The campaign's clock stops meanwhile, so the clients outlast it.
    async fn barrier(&self) -> Result<(), String> {
        let Campaign { cluster, plan, stop, .. } = *self.campaign;
        let ended = self.with_clock_stopped(stop.unless(cluster.barrier(plan.quiet_within))).await;
        ended.unwrap_or_else(|| Err("interrupted".to_owned()))
    }

    /// Postpones the schedule and the end of the workload for as long as `work` takes.
    async fn with_clock_stopped<T>(&self, work: impl Future<Output = T>) -> T {
        let Campaign { cluster, gate, .. } = *self.campaign;
        let mut work = pin!(work);
        loop {
            gate.delay(POLL_EVERY);
            let tick = cluster.sleep_until(cluster.now() + POLL_EVERY);
            if let Either::Left((ended, _)) = select(work.as_mut(), tick).await {
                return ended;
            }
        }
    }

    /// Pauses the clients until the cluster is quiet.
    async fn pause_until_quiet(&mut self) {
        let Campaign { cluster, recorder, stop, gate, .. } = *self.campaign;
        let began = cluster.now();
        recorder.nemesis(began, "quiet", "begins");
        let quiet = async {
            gate.shut().await;
            self.campaign.quiet_point().await
        };
        let unsettled = stop.unless(quiet).await;
        let now = cluster.now();
        let reached = unsettled.as_ref().is_some_and(Vec::is_empty);
        recorder.quiet_point(now, reached);
        self.injected.quiet_points += u64::from(reached);
        let at = now.saturating_sub(self.began).as_secs();
        let reasons = unsettled.unwrap_or_default().into_iter();
        let reasons = reasons.map(|why| format!("waiting for convergence at {at} s: {why}"));
        self.injected.unsettled.extend(reasons);
        gate.open(now.saturating_sub(began));
    }
}
