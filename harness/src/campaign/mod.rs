//! `cartwheel campaign`: parses the flags, starts the cluster, runs the driver and writes the
//! results.
//!
//! The seed is printed first, and the history is on disk before it is checked. On ctrl-c, a node
//! that fails to restart or an error in the harness, the nodes are still stopped and the results so
//! far are written.

mod against;
mod args;
mod binaries;
mod hosts;
mod key_traces;
mod network;
mod series;
mod shrink;
mod simulated;
mod store;
mod target;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use cartwheel_campaign::driver::{
    AdditionTraces, Against, Binaries, Campaign, CampaignPlan, FinalPhase, Findings, Gate, Results,
    Run, Totals, Versions,
};
use cartwheel_checker::{Value, Verdict, cart, cas_register, writable};

pub use args::{Backend, BadArguments, CampaignArgs, Nemeses, against::AgainstArgs};
pub use cartwheel_campaign::driver::Stop;
pub use store::RunDir;

use self::{key_traces::KeyTraces, target::Target};
use crate::{
    cluster::{
        Cluster,
        process::{ClusterSpec, DiskKind, NetworkKind, ProcessCluster, isolate},
    },
    history::{FaultInterval, Recorder},
    progress::{Progress, say},
    report::{self, Explained},
    runtime, stall,
    workload::Workload,
};

/// Exit code: the arguments cannot be used.
const BAD_ARGUMENTS: u8 = 254;
/// Exit code: the harness failed, and the cluster was not judged.
const CRASHED: u8 = 255;
/// The time between two updates of the progress.
const SHOW_EVERY: Duration = Duration::from_millis(200);

/// How a campaign ended.
#[derive(Debug)]
pub struct Outcome {
    /// 0 valid, 1 invalid, 2 unknown, 254 bad arguments, 255 crashed.
    pub exit_code: u8,
    /// Why there is no result.
    pub error: Option<String>,
    /// What was found.
    pub totals: Option<Totals>,
    /// The directory with everything.
    pub dir: Option<PathBuf>,
}

impl Outcome {
    fn without_results(exit_code: u8, error: String) -> Self {
        Self { exit_code, error: Some(error), totals: None, dir: None }
    }

    fn of_error(error: &anyhow::Error) -> Self {
        let exit_code = if error.is::<BadArguments>() { BAD_ARGUMENTS } else { CRASHED };
        Self::without_results(exit_code, format!("{error:#}"))
    }
}

/// Runs one campaign, the series of `--seeds` or the reruns of `--shrink`, on nodes that are
/// processes of `binary`. It must be called from the main thread, outside any async runtime.
pub fn run(args: &CampaignArgs, binary: &Path) -> Outcome {
    let outcome = match (&args.shrink, &args.seeds) {
        (Some(dir), _) => shrink::run(args, dir, binary),
        (None, Some(seeds)) => series::run(args, seeds, binary),
        (None, None) => Ok(run_one(args, binary)),
    };
    outcome.unwrap_or_else(|error| Outcome::of_error(&error))
}

/// Runs one campaign, and prints its progress and verdict.
fn run_one(args: &CampaignArgs, binary: &Path) -> Outcome {
    let failed = Outcome::without_results;
    let args = &match args.with_schedule_applied() {
        Ok(args) => args.with_hosts_applied(),
        Err(error) => return failed(BAD_ARGUMENTS, error.to_string()),
    };
    let seed = args.seed();
    say(&format!("seed {seed}"));
    let target = match Target::of(args) {
        Ok(target) => target,
        Err(error) => return failed(BAD_ARGUMENTS, error.to_string()),
    };
    let args = target.as_ref().map_or(args, |target| &target.args);
    let plan = match args.plan(seed) {
        Ok(plan) => plan,
        Err(error) => return failed(BAD_ARGUMENTS, error.to_string()),
    };
    let binaries = match binaries::identify(args, &plan, binary) {
        Ok(binaries) => binaries,
        Err(error) => return failed(BAD_ARGUMENTS, format!("{error:#}")),
    };
    if args.on == Backend::Processes
        && let Err(why) = DiskKind::for_nemeses(&plan.schedule.nemeses()).prepare()
    {
        return failed(BAD_ARGUMENTS, format!("--nemesis: {why:#}"));
    }
    if args.network == NetworkKind::Kernel
        && args.hosts.is_none()
        && let Err(why) = isolate()
    {
        let flag = if target.is_some() { "--target" } else { "--network kernel" };
        return failed(BAD_ARGUMENTS, format!("{flag}: {why:#}"));
    }
    let campaign = || {
        if args.on == Backend::Simulator {
            return simulated::run(args, &plan);
        }
        let runtime = runtime::new()?;
        let outcome = if let Some(target) = &target {
            runtime.block_on(target.run(&plan))
        } else if args.running.against.is_empty() {
            let campaign = Box::pin(run_on_processes(args, &plan, binary, binaries));
            runtime.block_on(hosts::with_leases(args, binary, campaign))
        } else {
            runtime.block_on(against::run(args, &plan))
        };
        // Nothing is left on the runtime that would have to end.
        runtime.shutdown_background();
        outcome
    };
    match catch_unwind(AssertUnwindSafe(campaign)) {
        Ok(Ok((totals, dir))) => Outcome {
            exit_code: totals.verdict.exit_code(),
            error: None,
            totals: Some(totals),
            dir: Some(dir),
        },
        Ok(Err(error)) => Outcome::of_error(&error),
        Err(_) => failed(CRASHED, "the campaign panicked (see above)".to_owned()),
    }
}

async fn run_on_processes(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    binary: &Path,
    binaries: Option<Binaries>,
) -> anyhow::Result<(Totals, PathBuf)> {
    let stop = Stop::default();
    tokio::spawn(runtime::request_on_interrupt(stop.clone()));
    let dir = RunDir::create(&args.store, args.workload.name())?;
    dir.write_json("schedule.json", &plan.schedule)?;
    let disk = DiskKind::for_nemeses(&plan.schedule.nemeses());
    let spec = ClusterSpec {
        binary: binaries.as_ref().map_or(binary, |both| &both.old.path).to_owned(),
        new_binary: binaries.as_ref().map(|both| both.new.path.clone()),
        zones: args.zones.into(),
        zone_latency: plan.zone_latency.clone(),
        spread: args.spread,
        options: args.options_on_disks(disk != DiskKind::Directory),
        network: args.network,
        hosts: args.hosts.clone(),
        has_key_traces: plan.workload.has_carts(),
        disk,
        ..ClusterSpec::in_dir(binary, args.nodes.into(), dir.path())
    };
    say(&format!(
        "{} nodes, {} faults, {} for {} s, in {}",
        spec.nodes,
        plan.schedule.faults.len(),
        plan.workload,
        args.time_limit.as_secs(),
        report::relative(dir.path()).display()
    ));
    let history = dir.join("history.jsonl");
    let recorder = Recorder::create(&history).with_context(|| history.display().to_string())?;
    let mut epoch = Duration::ZERO;
    let mut network_report = None;
    let mut names = Vec::new();
    let (mut run, unexpected_errors) = match stop.unless(ProcessCluster::start(&spec)).await {
        None => {
            let why = "interrupted before the nodes answered".to_owned();
            (Run::nothing(FinalPhase::unknown(vec![why])), Vec::new())
        }
        Some(cluster) => {
            let cluster = cluster?;
            epoch = unix_time().saturating_sub(cluster.now());
            let mut run = drive(&cluster, plan, &recorder, &stop, epoch).await;
            run.node_versions =
                binaries.map(|binaries| Versions { binaries, nodes: cluster.versions().clone() });
            cluster.stop().await;
            network_report = cluster.network_report();
            names = cluster.node_names();
            let kept = cluster.keep_disks().await;
            let mut unexpected_errors = cluster.unexpected_errors();
            unexpected_errors
                .extend(kept.err().map(|error| format!("a disk was not kept: {error:#}")));
            (run, unexpected_errors)
        }
    };
    let mut faults = recorder.faults();
    if let Some(report) = &network_report {
        network::discount_idle_faults(report, &mut run, &mut faults);
        dir.write_json("network.json", report)?;
        for line in network::describe(report) {
            say(&line);
        }
    }
    recorder.finish().with_context(|| history.display().to_string())?;
    let key_traces = Some(KeyTraces { dir: &spec.logs, epoch, names });
    let judged = Observations { faults, unexpected_errors, key_traces, ..Observations::default() };
    let totals = check_history(args, plan, &dir, run, judged)?;
    if totals.verdict == Verdict::Valid && !args.keep_data {
        std::fs::remove_dir_all(&spec.data).context("the nodes' stores cannot be removed")?;
    }
    Ok((totals, dir.path().to_owned()))
}

/// Drives the cluster, and shows the progress.
async fn drive(
    cluster: &dyn Cluster,
    plan: &CampaignPlan,
    recorder: &Recorder,
    stop: &Stop,
    epoch: Duration,
) -> Run {
    let mut progress = Progress::new(plan.time_limit);
    let began = cluster.now();
    let gate = Gate::default();
    let campaign = Campaign { cluster, plan, recorder, stop, gate: &gate, epoch };
    let mut run = Box::pin(stall::record_during(cluster, recorder, campaign.drive()));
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
    run
}

/// Describes the progress: the acknowledged writes, and the faults active after `since`.
fn progress_line(recorder: &Recorder, workload: Workload, since: Duration) -> String {
    let faults = recorder.faults().into_iter();
    let recent = faults.filter(|interval| interval.to.is_none_or(|to| to > since));
    let labels: Vec<_> = recent.map(|interval| interval.fault.label()).collect();
    let faults = if labels.is_empty() { "no faults".to_owned() } else { labels.join(", ") };
    let acknowledged = report::counted(recorder.acknowledged(), workload.acknowledged_noun());
    format!("{acknowledged} acknowledged; {faults}")
}

/// The time since 1970.
fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// What is known beside the history.
#[derive(Debug, Default)]
struct Observations<'a> {
    faults: Vec<FaultInterval>,
    unexpected_errors: Vec<String>,
    violation: Option<String>,
    key_traces: Option<KeyTraces<'a>>,
    against: Option<Against>,
    /// The name of the store, if it is not Cartwheel.
    target: Option<String>,
    /// Whether that store promises that no read is stale.
    fresh_reads: bool,
}

/// Checks the history on disk, writes the reports and prints the verdict.
fn check_history(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    dir: &RunDir,
    run: Run,
    judged: Observations<'_>,
) -> anyhow::Result<Totals> {
    let history = dir.join("history.jsonl");
    if plan.workload.is_cas() {
        let check = cas_register::check_file(&history, &Value::Nil);
        let mut results = Results::new(plan, run, findings(args, plan, dir, check, &judged));
        results.against = judged.against;
        results.target = judged.target;
        return publish(args, dir, &results, &judged.faults);
    }
    let mut found = findings(args, plan, dir, cart::check_file(&history), &judged);
    if judged.fresh_reads {
        found.check.require_fresh_reads();
    }
    let are_faults_known = judged.against.as_ref().is_none_or(|against| against.are_faults_known);
    let mut quorums = plan
        .quorums(args.fallback_after()?)
        .filter(|_| are_faults_known && judged.target.is_none());
    if let Some(quorums) = quorums.as_mut().filter(|_| judged.against.is_some()) {
        // The plan knows neither the zones nor the timers of a cluster that already runs.
        quorums.sloppy = None;
    }
    let always_writable = quorums.map(|quorums| writable::check_file(&history, &quorums));
    found.always_writable = always_writable.transpose()?;
    if let Some(traces) = &judged.key_traces {
        found.lives = key_traces::of_anomalies(&found.check, traces);
    }
    let mut results = Results::new(plan, run, found);
    results.against = judged.against;
    results.target = judged.target;
    if judged.key_traces.is_some()
        && !args.skip_simulator
        && args.network == NetworkKind::Proxy
        && results.check.valid == Verdict::Invalid
    {
        say("trying to reproduce the failure in the simulator");
        results.simulated = Some(simulated::also_fails(args, plan.seed));
    }
    publish(args, dir, &results, &judged.faults)
}

/// Returns the findings that every workload has.
fn findings<C>(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    dir: &RunDir,
    check: C,
    judged: &Observations<'_>,
) -> Findings<C> {
    // The file that was given may be another by then (through store/latest): name the copy of it.
    let schedule = args.schedule.as_ref().map(|_| report::relative(&dir.join("schedule.json")));
    Findings {
        check,
        lives: AdditionTraces::new(),
        always_writable: None,
        unexpected_errors: judged.unexpected_errors.clone(),
        violation: judged.violation.clone(),
        mutant: args.mutant(),
        command: CampaignArgs { schedule, ..args.clone() }.command(plan.seed),
    }
}

/// Writes the results and the reports, and prints the verdict.
fn publish<C: Explained>(
    args: &CampaignArgs,
    dir: &RunDir,
    results: &Results<C>,
    faults: &[FaultInterval],
) -> anyhow::Result<Totals> {
    let summary = report::write(dir, results, args, faults)?;
    dir.write_edn()?;
    say("");
    summary.print(args.verbose);
    Ok(results.check.totals())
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
