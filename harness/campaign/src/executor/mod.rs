//! The executor: runs clients and the nemesis against any [`Cluster`], then the final phase.
//!
//! A [`CampaignPlan`] fixes everything in advance. Workers issue the client operations, bursts
//! add to hot carts, the injector applies the fault schedule, and all record their events in one
//! history. The final phase heals the cluster, waits for the replicas to converge and reads every
//! cart. [`Judged`] combines what the checkers found with the evidence that the campaign tested
//! something.

mod bursts;
mod convergence;
mod evidence;
mod final_phase;
mod final_reads;
mod gate;
mod injector;
mod measure;
mod monitored;
mod operations;
mod plan;
mod registers;
mod results;
mod sla;
mod stop;
mod verdict;
mod versions;
mod worker;
mod write_gap;

#[cfg(test)]
mod tests;

use std::{cell::RefCell, collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    channel::mpsc,
    future::{Either, LocalBoxFuture, join3, select},
    stream::{FuturesOrdered, StreamExt},
};

pub use bursts::FIRST_BURST_PROCESS;
pub use evidence::Cutovers;
pub use final_phase::{FinalPhase, PROBE_CART};
pub use final_reads::LOW_DISK;
pub use gate::{Gate, Phase};
pub use measure::Repair;
pub use monitored::{MonitorViolation, Monitored};
pub use operations::PlannedOperation;
pub use plan::{CampaignPlan, DEFAULT_REPAIR_INTERVAL, majority};
pub use results::{AdditionTraces, Against, Check, Results, Totals, TraceStep};
pub use sla::{Samples, Sla, SlaResults};
pub use stop::Stop;
pub use verdict::{Difference, Ending, Judged, Judgement, Record, Replayed, Required, Setup};
pub use versions::{Binaries, Binary, RunningSince, Versions};
pub use write_gap::WriteGapResults;

use self::{
    bursts::Bursts,
    injector::Injector,
    registers::Registers,
    worker::{Shared, Worker},
};
use crate::{
    cluster_api::{Cluster, Messages},
    history::Recorder,
    workload::{Carts, VersionCounts, Workload},
};

/// The time between two polls of the cluster.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The time between two readings of the nodes' counters, which a restart resets.
const COUNT_EVERY: Duration = Duration::from_secs(1);

/// The state that clients, nemesis and final phase share.
pub struct Campaign<'a> {
    /// The cluster under test.
    pub cluster: &'a dyn Cluster,
    /// The workload settings and fault schedule.
    pub plan: &'a CampaignPlan,
    /// Records the history.
    pub recorder: &'a Recorder,
    /// The signal that ends the campaign early.
    pub stop: &'a Stop,
    /// Pauses the clients at quiet points.
    pub gate: &'a Gate,
    /// The Unix time that corresponds to cluster time zero.
    pub epoch: Duration,
}

/// The source of the clients' operations.
enum Clients<'a> {
    /// Each worker has its own generator.
    Carts,
    Registers(Registers<'a>),
}

/// The executor's observations from one campaign.
#[derive(Debug)]
pub struct Run {
    /// The number of faults that took effect, by nemesis name. It is 0, rather than missing, if
    /// faults began but their rules matched no packet.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of completed membership changes, by name.
    pub completed: BTreeMap<&'static str, u64>,
    /// See [`Ending::cutovers`].
    pub cutovers: Option<Cutovers>,
    /// The number of quiet points that were reached.
    pub quiet_points: u64,
    /// Whether clients attempted reads before the final phase, and none succeeded.
    pub have_all_reads_failed: bool,
    /// The outcome of the final phase.
    pub final_phase: FinalPhase,
    /// The binaries that each node ran. Filled in by the harness, which starts the nodes.
    pub node_versions: Option<Versions>,
    /// The latencies of the requests, if the plan has an SLA.
    pub samples: Samples,
    /// How many versions the reads of registers returned.
    pub versions: VersionCounts,
    /// See [`Results::shared_addition_count`].
    pub shared_additions: Option<u64>,
    /// See [`Results::messages`].
    pub messages: Option<Messages>,
    /// See [`Ending::clock_step_s`]. Filled in by the harness, which has a wall clock.
    pub clock_step_s: Option<u64>,
}

impl Run {
    /// Returns the empty run of a campaign that ended before its workload started.
    pub fn nothing(final_phase: FinalPhase) -> Self {
        let faults = BTreeMap::new();
        let completed = BTreeMap::new();
        Self {
            faults,
            completed,
            cutovers: None,
            quiet_points: 0,
            have_all_reads_failed: false,
            final_phase,
            node_versions: None,
            samples: Samples::default(),
            versions: VersionCounts::default(),
            shared_additions: None,
            messages: None,
            clock_step_s: None,
        }
    }
}

impl Campaign<'_> {
    /// Runs the campaign, polling the cluster concurrently.
    ///
    /// The future is boxed so that the executor is compiled once, and not in every calling crate.
    pub fn drive(&self) -> LocalBoxFuture<'_, Run> {
        Box::pin(self.work_and_poll())
    }

    async fn work_and_poll(&self) -> Run {
        let run = std::pin::pin!(self.work());
        let polled = std::pin::pin!(self.poll());
        match select(run, polled).await {
            Either::Left((run, _)) => run,
            Either::Right((error, run)) => {
                self.stop.request();
                let mut run = run.await;
                let missing = &mut run.final_phase.missing;
                missing.push(format!("the nemesis failed: {error:#}"));
                run
            }
        }
    }

    async fn work(&self) -> Run {
        let clients = &if self.plan.workload.is_cas() {
            Clients::Registers(Registers::new(self))
        } else {
            Clients::Carts
        };
        let messages_before = self.messages().await;
        let began = self.cluster.now();
        let carts = Arc::new(Carts::new(self.plan.carts, self.plan.cart_size));
        let shared = Shared {
            began,
            carts,
            samples: RefCell::default(),
            versions: VersionCounts::default(),
        };

        let workers = (0..self.plan.concurrency)
            .map(|thread| Worker::new(self, thread, &shared, clients).run());
        let (orders, ordered) = mpsc::unbounded();
        let injector = Injector::new(self, began, orders);
        let bursts = Bursts::new(self, &shared);
        // Unlike `join_all` this polls only the workers that were woken.
        let workers = workers.collect::<FuturesOrdered<_>>().collect::<Vec<_>>();
        let (processes, injected, ()) = join3(workers, injector.run(), bursts.run(ordered)).await;

        let shared_additions = self.shared_additions().await;
        let messages = self.messages().await.zip(messages_before);
        let mut samples = shared.samples.take();
        samples.is_partial = self.stop.is_requested();
        let have_all_reads_failed = self.recorder.have_all_reads_failed();

        let mut final_phase = match injected.failed {
            Some(failed) => FinalPhase::unknown(vec![failed]),
            None => self.final_phase(&processes, clients).await,
        };
        final_phase.missing.extend(injected.unsettled);
        if let Clients::Registers(registers) = clients
            && final_phase.missing.is_empty()
        {
            final_phase.missing.extend(registers.missing_evidence());
        }

        let changes = self.cluster.layout_changes();
        if let Some(changes) = &changes {
            for (id, caused) in injected.changes {
                self.recorder.end_fault_with(id, &changes[caused]);
            }
        }

        let completed = self.cluster.completed();
        let quiet_points = injected.quiet_points;
        Run {
            faults: injected.faults,
            completed,
            cutovers: changes.map(|changes| Cutovers::count(&changes, self.recorder)),
            quiet_points,
            have_all_reads_failed,
            final_phase,
            node_versions: None,
            samples,
            versions: shared.versions,
            shared_additions,
            messages: messages.map(|(after, before)| after.since(before)),
            clock_step_s: None,
        }
    }

    /// Returns the cluster time of an event planned for `after` the start. If the event is due but
    /// too few additions have been acknowledged, delays the campaign's clock first.
    pub(super) fn due(&self, began: Duration, after: Duration, now: Duration) -> Duration {
        let Self { plan, gate, recorder, .. } = self;
        let due = || began + after + gate.paused_for();
        let share = after.div_duration_f64(plan.time_limit).min(1.0);
        let awaited = (plan.awaited_additions as f64 * share) as u64;
        if now >= due() && recorder.acknowledged() < awaited {
            gate.add_lag(now - due() + POLL_EVERY, plan.quiet_within);
        }
        due()
    }

    /// Whether a client exits instead of beginning an operation at the time `at`.
    pub(super) fn is_over(&self, began: Duration, at: Duration) -> bool {
        match self.gate.release() {
            Some(release) => release.is_requested(),
            None => at >= self.due(began, self.plan.time_limit, at),
        }
    }

    /// Lets a client sleep until `at`. Returns `None` if it is stopped or released first.
    pub(super) async fn idle_until(&self, at: Duration) -> Option<()> {
        let sleep = self.stop.unless(self.cluster.sleep_until(at));
        match self.gate.release() {
            Some(release) => release.unless(sleep).await?,
            None => sleep.await,
        }
    }

    async fn shared_additions(&self) -> Option<u64> {
        if self.plan.workload != Workload::Cart {
            return None;
        }
        self.cluster.shared_additions().await
    }

    /// Polls the cluster periodically, and returns the first error.
    async fn poll(&self) -> anyhow::Error {
        let mut counted = self.cluster.now();
        loop {
            if self.cluster.now() >= counted + COUNT_EVERY {
                self.shared_additions().await;
                self.messages().await;
                counted = self.cluster.now();
            }
            if let Err(error) = self.cluster.poll().await {
                return error;
            }
            self.cluster.sleep_until(self.cluster.now() + POLL_EVERY).await;
        }
    }
}
