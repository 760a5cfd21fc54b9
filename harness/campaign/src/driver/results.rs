//! The results of a campaign, as `results.json` contains them.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_checker::{Verdict, cart, cas_register, items, writable::Writable};
use serde::Serialize;

use crate::{
    driver::{CampaignPlan, Run, SlaResults, Versions, evidence},
    fault::{NEMESES, NodeNumber},
    workload::{VersionCounts, Workload},
};

/// Per-node traces of additions, by add_id.
pub type AdditionTraces = BTreeMap<String, Vec<TraceStep>>;

/// One step of a trace: a node stored or dropped the addition.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct TraceStep {
    /// The time on the history's clock.
    pub time_ns: i64,
    /// The node's name.
    pub node: String,
    /// Whether the node stored the addition; otherwise it dropped it.
    pub stored: bool,
    /// The number of nodes that store the addition after this step.
    pub copies: usize,
    /// The input that caused the step, in a few words: `Put from n2`.
    pub cause: String,
    /// That input as the node logged it.
    pub input: String,
}

/// The results of a workload's checker, as far as all workloads have them in common.
pub trait Check: Serialize {
    /// The verdict and the main counts.
    fn totals(&self) -> Totals;

    /// The verdict and the reason why it is inconclusive, which the campaign amends.
    fn conclusion_mut(&mut self) -> (&mut Verdict, &mut Option<String>);
}

/// A checker's verdict and main counts.
#[derive(Clone, Debug)]
pub struct Totals {
    /// The verdict.
    pub verdict: Verdict,
    /// Why the history is inconclusive.
    pub error: Option<String>,
    /// The number of acknowledged additions.
    pub acknowledged: u64,
    /// The number of them that were lost; `None` if the checker does not count that.
    pub lost: Option<u64>,
    /// The number of writes of any kind that clients attempted.
    pub writes: u64,
    /// The number of them that were acknowledged.
    pub ok_writes: u64,
}

/// A cluster that ran before the campaign, and the campaign's place in it.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Against {
    /// The real name and address of each node, by its name in the history.
    pub nodes: BTreeMap<NodeNumber, String>,
    /// The prefix that turns a cart's name in the history into its key.
    pub key_prefix: String,
    /// Whether the history contains all faults. If not, failed writes are not judged.
    pub are_faults_known: bool,
}

/// The contents of `results.json`: the checker's results and the campaign that they are about.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results<C = cart::Results> {
    /// The checker's results. The verdict is the campaign's: if something is `missing`,
    /// or a node ended by itself, a valid history becomes an unknown one.
    #[serde(flatten)]
    pub check: C,
    /// Whether writes were taken whenever there was a quorum for them; missing if that was not
    /// judged. It is part of the verdict.
    pub always_writable: Option<Writable>,
    /// Whether the SLA was met, if there is one. It is part of the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sla: Option<SlaResults>,
    /// How many versions the reads of the `paper-cart` workload returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versions: Option<VersionCounts>,
    /// The version of the harness, and of the nodes unless `node_versions` is present.
    pub version: &'static str,
    /// Which binary each node ran, if they did not start on the harness's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_versions: Option<Versions>,
    /// The seed from which everything random followed.
    pub seed: u64,
    /// The workload of the clients.
    pub workload: &'static str,
    /// The number of nodes at the beginning.
    pub nodes: usize,
    /// The cluster, if the harness did not start it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub against: Option<Against>,
    /// The name of the store, if it is not Cartwheel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// How long clients worked, in seconds.
    pub time_limit_s: u64,
    /// How many faults of each nemesis changed something, and how many membership changes were
    /// completed: `joins-completed` and so on.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of quiet points that were reached.
    pub quiet_points: u64,
    /// The time from healing to quiet, in milliseconds.
    pub quiet_after_ms: Option<u64>,
    /// The number of acknowledged additions that were on fewer nodes than their quorum right after
    /// healing, before hints were handed over; missing if that could not be seen, or if disks were
    /// lost or members changed. It is no part of the verdict, which rests on what is lost in the
    /// end.
    #[serde(rename = "thin-count")]
    pub under_replicated_count: Option<u64>,
    /// Why the history cannot tell whether the promise was kept.
    pub missing: Vec<String>,
    /// Nodes that ended although no fault ended them.
    pub mishaps: Vec<String>,
    /// The property that a step of a simulated cluster has violated.
    pub violation: Option<String>,
    /// What became of the first additions with which something is wrong, node by node, by add_id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lives: AdditionTraces,
    /// Whether simulated clusters fail with the same flags: the command that shows it, or how many
    /// were tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub simulated: Option<String>,
    /// The rule that the nodes broke on purpose.
    pub mutant: Option<String>,
    /// The command that repeats the campaign.
    pub command: String,
}

/// Everything that is known of a campaign beside its plan and its course.
#[derive(Debug)]
pub struct Findings<C = cart::Results> {
    /// The results of the workload's checker.
    pub check: C,
    /// The results of the checker `writable`, if writes are judged by it.
    pub always_writable: Option<Writable>,
    /// Nodes that ended although no fault ended them.
    pub mishaps: Vec<String>,
    /// The property that a step of a simulated cluster has violated.
    pub violation: Option<String>,
    /// What became of the first additions with which something is wrong.
    pub lives: AdditionTraces,
    /// The rule that the nodes broke on purpose.
    pub mutant: Option<String>,
    /// The command that repeats the campaign.
    pub command: String,
}

impl<C: Check> Results<C> {
    /// Why the SLA is undecided. That makes the verdict unknown, but not the other checks.
    pub fn sla_error(&self) -> Option<String> {
        self.sla.as_ref()?.error.clone()
    }

    /// Puts everything together, and reaches the verdict.
    pub fn new(plan: &CampaignPlan, run: Run, found: Findings<C>) -> Self {
        let Findings { mut check, always_writable, mishaps, violation, lives, mutant, command } =
            found;
        let mut missing = run.final_phase.missing;
        if missing.is_empty() {
            missing = evidence::missing_evidence(plan, &run.faults, check.totals().acknowledged);
        }
        let sla = plan.sla.map(|sla| sla.judge(&run.samples));
        let doubts: Vec<_> = missing.iter().chain(&mishaps).cloned().collect();
        let (verdict, error) = check.conclusion_mut();
        if !doubts.is_empty() {
            *verdict = verdict.and(Verdict::Unknown);
            *error = Some(error.take().into_iter().chain(doubts).collect::<Vec<_>>().join("; "));
        }
        let is_refused = always_writable.as_ref().is_some_and(|found| found.refused_count > 0);
        if is_refused || violation.is_some() {
            *verdict = Verdict::Invalid;
        }
        if let Some(sla) = &sla {
            *verdict = verdict.and(sla.valid);
        }
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Self {
            check,
            always_writable,
            sla,
            versions: (plan.workload == Workload::PaperCart).then_some(run.versions),
            version: env!("CARGO_PKG_VERSION"),
            node_versions: run.node_versions,
            seed: plan.seed,
            workload: plan.workload.name(),
            nodes: plan.schedule.nodes,
            against: None,
            target: None,
            time_limit_s: plan.time_limit.as_secs(),
            faults: NEMESES
                .iter()
                .map(|nemesis| (nemesis.name, 0))
                .chain(run.faults)
                .chain(run.completed)
                .collect(),
            quiet_points: run.quiet_points,
            under_replicated_count: run.final_phase.under_replicated,
            quiet_after_ms: run.final_phase.quiet_after.map(millis),
            missing,
            mishaps,
            violation,
            lives,
            simulated: None,
            mutant,
            command,
        }
    }
}

impl Check for cart::Results {
    fn totals(&self) -> Totals {
        Totals {
            verdict: self.valid,
            error: self.error.clone(),
            acknowledged: self.acknowledged_count,
            lost: Some(self.lost_count),
            writes: self.availability.attempt_count,
            ok_writes: self.availability.ok_count,
        }
    }

    fn conclusion_mut(&mut self) -> (&mut Verdict, &mut Option<String>) {
        (&mut self.valid, &mut self.error)
    }
}

impl Check for items::Results {
    fn totals(&self) -> Totals {
        Totals {
            verdict: self.valid,
            error: self.error.clone(),
            acknowledged: self.acknowledged_count,
            lost: Some(self.tally(items::Class::Lost).found),
            writes: self.writes.count,
            ok_writes: self.writes.ok_count,
        }
    }

    fn conclusion_mut(&mut self) -> (&mut Verdict, &mut Option<String>) {
        (&mut self.valid, &mut self.error)
    }
}

/// A `cas` whose condition failed got its answer, so it counts as available.
impl Check for cas_register::Results {
    fn totals(&self) -> Totals {
        Totals {
            verdict: self.valid,
            error: self.error.clone(),
            acknowledged: self.acknowledged_count,
            lost: None,
            writes: self.writes.count,
            ok_writes: self.writes.ok_count + self.condition_failed_count,
        }
    }

    fn conclusion_mut(&mut self) -> (&mut Verdict, &mut Option<String>) {
        (&mut self.valid, &mut self.error)
    }
}
