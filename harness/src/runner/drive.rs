//! The workload of a campaign in real time, with its progress shown.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cartwheel_campaign::driver::{Campaign, CampaignPlan, Gate, LOW_DISK, Run};

use super::context::RunContext;
use crate::{
    cluster::Cluster,
    history::Recorder,
    progress::Progress,
    stall,
    words::{counted, relative},
    workload::Workload,
};

/// The time between two updates of the progress.
const SHOW_EVERY: Duration = Duration::from_millis(200);

/// Drives the cluster, and shows the progress.
pub(super) async fn drive(
    cluster: &dyn Cluster,
    plan: &CampaignPlan,
    recorder: &Recorder,
    context: &RunContext<'_>,
    epoch: Duration,
) -> Run {
    let stop = &context.stop;
    let disk = context.nodes_disk();
    let mut progress = Progress::new(plan.time_limit);
    let began = cluster.now();
    let gate = Gate::default();
    let campaign = Campaign { cluster, plan, recorder, stop, gate: &gate, epoch };
    let mut run = Box::pin(stall::record_during(cluster, recorder, disk, campaign.drive()));

    let mut shows = tokio::time::interval(SHOW_EVERY);
    let mut is_final = false;
    let mut last_shown = began;
    let mut run = loop {
        tokio::select! {
            run = &mut run => break run,
            _ = shows.tick() => {
                let passed = cluster.now().saturating_sub(began + gate.paused_for());
                if passed < plan.time_limit && !stop.is_requested() {
                    progress.at(passed, || {
                        let since = std::mem::replace(&mut last_shown, cluster.now());
                        progress_line(recorder, plan.workload, since)
                    });
                } else if !is_final {
                    is_final = true;
                    progress.part("healing the faults, waiting for convergence, final reads");
                }
            }
        }
    };

    progress.finish();
    run.samples.stalls = recorder.stalls();
    if let Some(disk) = disk
        && run.samples.stalls.iter().any(|stall| stall.cause == LOW_DISK)
    {
        let why = format!("the machine's disk was nearly full at {}", relative(disk).display());
        run.final_phase.missing.insert(0, why);
    }
    run
}

/// Describes the progress: the acknowledged writes, and the faults active after `since`.
fn progress_line(recorder: &Recorder, workload: Workload, since: Duration) -> String {
    let faults = recorder.faults().into_iter();
    let recent = faults.filter(|interval| interval.to.is_none_or(|to| to > since));
    let mut labels: Vec<_> = recent.map(|interval| interval.fault.label()).collect();
    labels.sort_unstable();
    labels.dedup();
    let faults = if labels.is_empty() { "no faults".to_owned() } else { labels.join(", ") };
    let acknowledged = counted(recorder.acknowledged(), workload.acknowledged_noun());
    format!("{acknowledged} acknowledged; {faults}")
}

/// The time since 1970.
pub(super) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::{Kill, NodeNumber, Pause};

    #[test]
    fn progress_names_the_faults_since_the_previous_line() {
        let at = Duration::from_secs;
        let recorder = Recorder::in_memory();
        recorder.fault_began(0, Kill { node: NodeNumber(1) }.into(), at(1));
        recorder.fault_began(1, Pause { node: NodeNumber(2) }.into(), at(2));
        recorder.fault_ended(0, at(3));
        let line = |since| progress_line(&recorder, Workload::Cart, at(since));
        assert_eq!(line(0), "0 additions acknowledged; kill n2, pause n3");
        assert_eq!(line(5), "0 additions acknowledged; pause n3");
    }
}
