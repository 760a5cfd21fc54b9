//! Evidence: the minimum activity that a campaign needs for a valid verdict.
//!
//! A run with no faults, no reads or hardly any writes passes trivially, so it is unknown.

use serde::{Deserialize, Serialize};

use crate::{
    cluster_api::LayoutChange,
    executor::{CampaignPlan, Run, Setup},
    fault::Nemesis,
    history::Recorder,
    workload::Workload,
};

/// How many layout changes a campaign has tested.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Cutovers {
    /// The number of changes that took effect.
    pub count: u64,
    /// How many of those took effect within a second of an acknowledged write.
    pub near_write_count: u64,
}

impl Cutovers {
    pub(super) fn count(changes: &[LayoutChange], recorder: &Recorder) -> Self {
        let times = changes.iter().filter_map(|change| change.cutover);
        Self {
            count: times.clone().count() as u64,
            near_write_count: times.filter(|at| recorder.has_write_near(*at)).count() as u64,
        }
    }
}

/// Returns the reasons why a campaign is inconclusive: one for each requested nemesis that never
/// acted, one if no membership change met a write, and one if all reads failed.
pub(super) fn missing_evidence(plan: &CampaignPlan, run: &Run) -> Vec<String> {
    let planned = plan.schedule.counts();
    let idle = plan.nemeses.iter().map(|nemesis| nemesis.name);
    let idle = idle.filter(|name| run.faults.get(name).is_none_or(|count| *count == 0));
    let mut missing_evidence: Vec<_> = idle
        .map(|name| match planned.get(name) {
            None => format!(
                "{name} was asked for and never acted: {} s are too short for it; raise \
                 --time-limit or lower --fault-every",
                plan.time_limit.as_secs()
            ),
            Some(_) if run.faults.contains_key(name) => format!(
                "{name} was asked for and never acted: its rules matched no packet; check that \
                 there is traffic between the addresses of the nodes, or raise --fault-for"
            ),
            Some(count) => format!(
                "{name} was asked for and never acted: of {count} planned, none met its \
                 preconditions and had an effect (see docs/reference/faults.md); correct the \
                 schedule, or try another seed or a longer --time-limit"
            ),
        })
        .collect();

    if run.faults.contains_key(Nemesis::MEMBERSHIP.name)
        && run.cutovers.is_some_and(|cutovers| cutovers.near_write_count == 0)
    {
        let reason = "membership was asked for, but no change took effect within a second of a \
                      write: raise --quiet-within or --rate, or lower --partitions";
        missing_evidence.push(reason.to_owned());
    }
    if run.have_all_reads_failed {
        let reason = "no read succeeded during the workload: see the errors in the history";
        missing_evidence.push(reason.to_owned());
    }
    missing_evidence
}

/// Returns the reason why a campaign is inconclusive if too few additions were acknowledged.
pub(super) fn too_few_additions(setup: &Setup, acknowledged: u64) -> Option<String> {
    let min = setup.min_additions;
    let noun = setup.workload.unwrap_or(Workload::Cart).acknowledged_noun();
    (acknowledged < min).then(|| {
        format!(
            "only {acknowledged} {noun}s were acknowledged, and fewer than {min} prove nothing: \
             raise --time-limit or --rate"
        )
    })
}
