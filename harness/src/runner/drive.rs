//! The workload of a campaign in real time, with its progress shown.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cartwheel_campaign::{
    cluster_api::Cluster,
    executor::{Campaign, CampaignPlan, Gate, LOW_DISK, Phase, Run},
    history::Recorder,
    progress::{Progress, say},
    words::{counted, relative},
    workload::Workload,
};
use cartwheel_report::log_times::Capture;

use super::context::RunContext;
use crate::stall;

/// The time between two updates of the progress.
const SHOW_EVERY: Duration = Duration::from_millis(200);
/// The smallest step of the wall clock that is recorded.
const MIN_CLOCK_STEP: Duration = Duration::from_secs(1);

/// Drives the cluster, shows the progress, and notes the times of the nodes' log lines. `epoch` is
/// the Unix time at which the cluster's time was 0.
pub(super) async fn drive(
    cluster: &dyn Cluster,
    plan: &CampaignPlan,
    recorder: &Recorder,
    context: &RunContext<'_>,
    epoch: Duration,
) -> Run {
    let origin = humantime::format_rfc3339_millis(UNIX_EPOCH + epoch).to_string();
    recorder.origin(&origin);
    let capture = Capture::start(context.dir.join("nodes"), origin, cluster.now());

    let stop = &context.stop;
    let disk = context.nodes_disk();
    let mut progress = Progress::new(plan.time_limit);
    let began = cluster.now();
    let gate = Gate::live();
    let campaign = Campaign { cluster, plan, recorder, stop, gate: &gate, epoch };
    let mut run = Box::pin(stall::record_during(cluster, recorder, disk, campaign.drive()));

    let mut shows = tokio::time::interval(SHOW_EVERY);
    let mut phase = gate.phase();
    let mut last_shown = began;
    let mut clocks = Clocks::read();
    let mut clock_step = Duration::ZERO;
    let mut run = loop {
        tokio::select! {
            run = &mut run => break run,
            _ = shows.tick() => {
                clock_step = clock_step.max(clocks.advance(Clocks::read()));
                let is_new = std::mem::replace(&mut phase, gate.phase()) != phase;
                if phase != Phase::Released {
                    let passed = cluster.now() - began;
                    progress.extend_to(passed.max(plan.time_limit + gate.paused_for()));
                    if is_new {
                        progress.show_next();
                    }
                    progress.at(passed, || {
                        let since = std::mem::replace(&mut last_shown, cluster.now());
                        progress_line(recorder, plan.workload, phase, since)
                    });
                } else if is_new {
                    progress.part("healing the faults, waiting for convergence, final reads");
                }
            }
        }
    };

    progress.finish();
    if let Err(error) = capture.finish() {
        say(&format!("the report will lack log lines, whose times were not noted: {error}"));
    }
    clock_step = clock_step.max(clocks.advance(Clocks::read()));
    if clock_step >= MIN_CLOCK_STEP {
        run.clock_step_s = Some(clock_step.as_secs_f64().round() as u64);
    }
    run.samples.stalls = recorder.stalls();
    if let Some(disk) = disk
        && run.samples.stalls.iter().any(|stall| stall.cause == LOW_DISK)
    {
        let why = format!("the machine's disk was nearly full at {}", relative(disk).display());
        run.final_phase.missing.insert(0, why);
    }
    run
}

/// Describes the progress: the acknowledged writes, and the faults active after `since` or
/// what the schedule waits for.
fn progress_line(recorder: &Recorder, workload: Workload, phase: Phase, since: Duration) -> String {
    let faults = recorder.faults().into_iter();
    let recent = faults.filter(|interval| interval.to.is_none_or(|to| to > since));
    let mut labels: Vec<_> = recent.map(|interval| interval.fault.label()).collect();
    labels.sort_unstable();
    labels.dedup();
    let activity = match phase {
        Phase::Paused => "clients paused until the replicas converge",
        Phase::Outlasting => "clients working until layout changes and reaping finish",
        Phase::Scheduled | Phase::Released if labels.is_empty() => "no faults",
        Phase::Scheduled | Phase::Released => &labels.join(", "),
    };
    let acknowledged = counted(recorder.acknowledged(), workload.acknowledged_noun());
    format!("{acknowledged} acknowledged; {activity}")
}

/// The time since 1970.
pub(super) fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A reading of the wall clock between two of the monotonic clock, so that a stall between the
/// readings is not taken for a step.
#[derive(Clone, Copy)]
struct Clocks {
    before: Instant,
    wall: Duration,
    after: Instant,
}

impl Clocks {
    fn read() -> Self {
        Self { before: Instant::now(), wall: unix_time(), after: Instant::now() }
    }

    /// Replaces this reading, and returns how far the wall clock has stepped in either direction.
    fn advance(&mut self, next: Self) -> Duration {
        let earliest = self.wall + (next.before - self.after);
        let latest = self.wall + (next.after - self.before);
        *self = next;
        next.wall.abs_diff(next.wall.clamp(earliest, latest))
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::fault::{Kill, NodeNumber, Pause};

    use super::*;

    #[test]
    fn progress_names_the_faults_since_the_previous_line() {
        let at = Duration::from_secs;
        let recorder = Recorder::in_memory();
        recorder.fault_began(0, Kill { node: NodeNumber(1) }.into(), at(1));
        recorder.fault_began(1, Pause { node: NodeNumber(2) }.into(), at(2));
        recorder.fault_ended(0, at(3));
        let line = |since| progress_line(&recorder, Workload::Cart, Phase::Scheduled, at(since));
        assert_eq!(line(0), "0 additions acknowledged; kill n2, pause n3");
        assert_eq!(line(5), "0 additions acknowledged; pause n3");
        let paused = progress_line(&recorder, Workload::Cart, Phase::Paused, at(0));
        assert!(paused.contains("clients paused"), "{paused}");
    }

    #[test]
    fn clock_step_is_measured_in_both_directions_and_a_stall_is_none() {
        let at = Duration::from_secs;
        let start = Instant::now();
        for (wall, after, step) in [(101, 1, 0), (161, 1, 60), (41, 1, 60), (105, 9, 0)] {
            let mut clocks = Clocks { before: start, wall: at(100), after: start };
            let next = Clocks { before: start + at(1), wall: at(wall), after: start + at(after) };
            assert_eq!(clocks.advance(next), at(step));
        }
    }
}
