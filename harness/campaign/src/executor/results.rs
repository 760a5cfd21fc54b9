//! The results of a campaign, as `results.json` contains them.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_checker::{Verdict, cart, cas_register};
use serde::Serialize;

use crate::{
    cluster_api::Messages,
    executor::{CampaignPlan, Judged, Repair, Run, Versions},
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
    /// The same input in full, from the node's log.
    pub input: String,
}

/// The common interface of all workloads' checker results.
pub trait Check: Serialize {
    /// The verdict and the main counts.
    fn totals(&self) -> Totals;

    /// The verdict and the reason why it is inconclusive, which the campaign amends.
    fn conclusion_mut(&mut self) -> (&mut Verdict, &mut Option<String>);

    /// Makes stale reads violations, if the checker allows them by default.
    fn require_fresh_reads(&mut self) {}

    /// Whether the checker refused the history as one of carts, which monitors then cannot judge.
    fn has_refused_carts(&self) -> bool {
        false
    }
}

/// A checker's verdict and main counts.
#[derive(Clone, Debug)]
pub struct Totals {
    /// The verdict.
    pub verdict: Verdict,
    /// Why the history is inconclusive.
    pub error: Option<String>,
    /// A clause for each property that was not judged. Only [`Judged::totals`] knows them.
    pub not_judged: Vec<String>,
    /// The number of acknowledged additions.
    pub acknowledged: u64,
    /// The number of acknowledged additions that were lost; `None` if that was not measured.
    pub lost: Option<u64>,
}

/// An existing cluster that the campaign runs against.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Against {
    /// The real name and address of each node, by its name in the history.
    pub nodes: BTreeMap<NodeNumber, String>,
    /// The prefix that turns a cart's name in the history into its key.
    pub key_prefix: String,
}

/// The contents of `results.json`: the checker's results and the campaign's metadata.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results<C = cart::Results> {
    /// The verdict, which follows from the history alone.
    #[serde(flatten)]
    pub judged: Judged<C>,
    /// How many versions the reads of the `paper-cart` workload returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versions: Option<VersionCounts>,
    /// The number of additions that the nodes acknowledged as part of a shared change (rule O2).
    /// Hedges and retries count again, and real nodes are only sampled. `None` if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_addition_count: Option<u64>,
    /// The messages between replicas while the clients ran, if the campaign is measured. Real nodes
    /// are only sampled. The file has it only as part of `measurements`.
    #[serde(skip)]
    pub messages: Option<Messages>,
    /// What repair achieved, if the campaign is measured. The file has it likewise.
    #[serde(skip)]
    pub repair: Option<Repair>,
    /// The version of the harness, and of the nodes unless `node_versions` is present.
    pub version: &'static str,
    /// Which binary each node ran, if they did not start on the harness's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_versions: Option<Versions>,
    /// The campaign's random seed.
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
    /// The duration of the workload, in seconds.
    pub time_limit_s: u64,
    /// The planned number of operations per second. The file has it only as part of `command`.
    #[serde(skip)]
    pub rate: u64,
    /// The number of faults that took effect, by nemesis, and the number of completed membership
    /// changes, under keys such as `joins-completed`.
    pub faults: BTreeMap<&'static str, u64>,
    /// The number of quiet points that were reached.
    pub quiet_points: u64,
    /// The time from healing until the cluster was quiet, in milliseconds.
    pub quiet_after_ms: Option<u64>,
    /// The number of acknowledged additions that were on fewer nodes than their quorum right after
    /// healing; `None` if it could not be measured, or if disks were lost or members changed. It
    /// does not affect the verdict, which depends on the final reads.
    pub under_replicated_count: Option<u64>,
    /// If the carts did not converge, the number of acknowledged additions that each node lacks in
    /// its replicas; `None` for a node whose replicas could not all be read.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub missing_by_node: BTreeMap<NodeNumber, Option<u64>>,
    /// Per-node traces of the first anomalous additions, by `add_id`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub traces: AdditionTraces,
    /// The result of retrying the same flags in the simulator: a command that reproduces the
    /// failure, or the number of seeds tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub simulated: Option<String>,
    /// The mutant that the nodes ran, if any.
    pub mutant: Option<String>,
    /// The command that repeats the campaign.
    pub command: String,
}

impl<C> Results<C> {
    /// Combines the verdict with the plan and the run of a campaign that `command` repeats.
    pub fn new(plan: &CampaignPlan, run: Run, judged: Judged<C>, command: String) -> Self {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Self {
            judged,
            versions: (plan.workload == Workload::PaperCart).then_some(run.versions),
            shared_addition_count: run.shared_additions,
            messages: run.messages,
            repair: run.final_phase.repair,
            version: env!("CARGO_PKG_VERSION"),
            node_versions: run.node_versions,
            seed: plan.seed,
            workload: plan.workload.name(),
            nodes: plan.schedule.nodes,
            against: None,
            target: None,
            time_limit_s: plan.time_limit.as_secs(),
            rate: plan.rate as u64,
            faults: NEMESES
                .iter()
                .map(|nemesis| (nemesis.name, 0))
                .chain(run.faults)
                .chain(run.completed)
                .collect(),
            quiet_points: run.quiet_points,
            under_replicated_count: run.final_phase.under_replicated,
            missing_by_node: run.final_phase.missing_by_node,
            quiet_after_ms: run.final_phase.quiet_after.map(millis),
            traces: AdditionTraces::new(),
            simulated: None,
            mutant: None,
            command,
        }
    }
}

impl Check for cart::Results {
    fn totals(&self) -> Totals {
        Totals {
            verdict: self.valid,
            error: self.error.clone(),
            not_judged: Vec::new(),
            acknowledged: self.acknowledged_count,
            lost: self.lost_count,
        }
    }

    fn conclusion_mut(&mut self) -> (&mut Verdict, &mut Option<String>) {
        (&mut self.valid, &mut self.error)
    }

    fn require_fresh_reads(&mut self) {
        Self::require_fresh_reads(self);
    }

    fn has_refused_carts(&self) -> bool {
        // The results of any other history count each kind of operation, even if it never occurs.
        self.ops.is_empty()
    }
}

/// A `cas` with a failed condition got a response, so it counts as available.
impl Check for cas_register::Results {
    fn totals(&self) -> Totals {
        Totals {
            verdict: self.valid,
            error: self.error.clone(),
            not_judged: Vec::new(),
            acknowledged: self.acknowledged_count,
            lost: None,
        }
    }

    fn conclusion_mut(&mut self) -> (&mut Verdict, &mut Option<String>) {
        (&mut self.valid, &mut self.error)
    }
}
