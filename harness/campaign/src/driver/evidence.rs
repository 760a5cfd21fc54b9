//! Evidence: the minimum activity that a campaign needs for a valid verdict.
//!
//! A cluster that saw no faults or hardly any writes loses nothing either, so such a run is
//! unknown.

use std::collections::BTreeMap;

use crate::driver::CampaignPlan;

/// Why a campaign without a fault of the cluster still proves nothing: a sentence for each nemesis
/// that was asked for and never acted, and one if too few additions were acknowledged. `applied`
/// says how many faults of each nemesis changed something, by its name.
pub(super) fn missing_evidence(
    plan: &CampaignPlan,
    applied: &BTreeMap<&'static str, u64>,
    acknowledged: u64,
) -> Vec<String> {
    let planned = plan.schedule.counts();
    let idle = plan.nemeses.iter().map(|nemesis| nemesis.name);
    let idle = idle.filter(|name| applied.get(name).is_none_or(|count| *count == 0));
    let mut missing_evidence: Vec<_> = idle
        .map(|name| match planned.get(name) {
            None => format!(
                "{name} was asked for and never acted: {} s have no room for it, so let \
                 --time-limit be longer or --fault-every shorter",
                plan.time_limit.as_secs()
            ),
            Some(count) => format!(
                "{name} was asked for and never acted: it was planned {count} times, and each time \
                 the cluster had not what it needs; try another seed or a longer --time-limit"
            ),
        })
        .collect();
    let fewest = plan.min_additions;
    if acknowledged < fewest {
        let noun = plan.workload.acknowledged_noun();
        missing_evidence.push(format!(
            "only {acknowledged} {noun}s were acknowledged, and fewer than {fewest} prove \
             nothing: raise --time-limit or --rate"
        ));
    }
    missing_evidence
}
