//! Evidence: the minimum activity that a campaign needs for a valid verdict.
//!
//! A run with no faults, no reads or hardly any writes passes trivially, so it is unknown.

use crate::{
    driver::{CampaignPlan, Run, Setup},
    workload::Workload,
};

/// Returns the reasons why a campaign is inconclusive: one for each requested nemesis that never
/// acted, and one if all reads failed.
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
            Some(count) => format!(
                "{name} was asked for and never acted: it was planned {count} times, and each time \
                 its preconditions were not met; try another seed or a longer --time-limit"
            ),
        })
        .collect();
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
