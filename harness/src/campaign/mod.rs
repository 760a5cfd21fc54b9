//! `cartwheel campaign`: parses the flags, starts the cluster, runs the driver and writes the
//! results.
//!
//! The seed is printed first, and the history is on disk before it is checked. On ctrl-c, a node
//! that fails to restart or an error in the harness, the nodes are still stopped and the results so
//! far are written.

mod args;
mod key_traces;
mod series;
mod simulated;
mod store;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use cartwheel_campaign::driver::{
    Campaign, CampaignPlan, FinalPhase, Findings, Gate, Results, Run,
};
use cartwheel_checker::{Verdict, cart, writable};

pub use args::{Backend, BadArguments, CampaignArgs, Nemeses};
pub use cartwheel_campaign::driver::Stop;
pub use series::run_series;
pub use store::RunDir;

use crate::{
    cluster::{
        Cluster,
        process::{ClusterSpec, ProcessCluster, gateway_option, make_private},
    },
    history::Recorder,
    progress::{Progress, say},
    report, runtime,
    workload::{CART_TABLE, Workload},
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
    pub results: Option<Results>,
    /// The directory with everything.
    pub dir: Option<PathBuf>,
}

/// Runs a campaign on nodes that are processes of `binary`, and prints progress and verdict. It
/// must be called from the main thread, outside any async runtime.
pub fn run(args: &CampaignArgs, binary: &Path) -> Outcome {
    let failed = |exit_code, error: String| Outcome {
        exit_code,
        error: Some(error),
        results: None,
        dir: None,
    };
    let seed = args.seed();
    say(&format!("seed {seed}"));
    let plan = match args.plan(seed) {
        Ok(plan) => plan,
        Err(error) => return failed(BAD_ARGUMENTS, error.to_string()),
    };
    if args.on == Backend::Processes
        && plan.needs_own_disks()
        && let Err(why) = make_private()
    {
        let why = format!("--nemesis: disk-full needs a disk of its own for each node: {why:#}");
        return failed(BAD_ARGUMENTS, why);
    }
    let campaign = || {
        if args.on == Backend::Simulator {
            return simulated::run(args, &plan);
        }
        let runtime = runtime::new()?;
        let outcome = runtime.block_on(run_on_processes(args, &plan, binary));
        // Nothing is left on the runtime that would have to end.
        runtime.shutdown_background();
        outcome
    };
    match catch_unwind(AssertUnwindSafe(campaign)) {
        Ok(Ok((results, dir))) => Outcome {
            exit_code: results.check.valid.exit_code(),
            error: None,
            results: Some(results),
            dir: Some(dir),
        },
        Ok(Err(error)) => failed(CRASHED, format!("{error:#}")),
        Err(_) => failed(CRASHED, "the campaign panicked (see above)".to_owned()),
    }
}

async fn run_on_processes(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    binary: &Path,
) -> anyhow::Result<(Results, PathBuf)> {
    let stop = Stop::default();
    let interrupts = tokio::spawn(runtime::request_on_interrupt(stop.clone()));
    let dir = RunDir::create(&args.store, args.workload.name())?;
    dir.write_json("schedule.json", &plan.schedule)?;
    let has_gateways = plan.workload == Workload::DynamodbCart;
    let mut options = args.options_on_disks(plan.needs_own_disks());
    options.extend(has_gateways.then(gateway_option));
    let spec = ClusterSpec {
        zones: args.zones.into(),
        options,
        has_proxies: true,
        has_key_traces: true,
        own_disks: plan.needs_own_disks(),
        ..ClusterSpec::in_dir(binary, args.nodes.into(), dir.path())
    };
    say(&format!(
        "{} nodes, {} faults, {} for {} s, in {}",
        spec.nodes,
        plan.schedule.faults.len(),
        plan.workload,
        args.time_limit.as_secs(),
        dir.path().display()
    ));
    let history = dir.join("history.jsonl");
    let recorder = Recorder::create(&history).with_context(|| history.display().to_string())?;
    let mut epoch = Duration::ZERO;
    let (run, mishaps) = match stop.unless(ProcessCluster::start(&spec)).await {
        None => {
            let why = "interrupted before the nodes answered".to_owned();
            (Run::nothing(FinalPhase::unknown(vec![why])), Vec::new())
        }
        Some(cluster) => {
            let cluster = cluster?;
            if has_gateways {
                cluster.create_table(CART_TABLE, &["cart", "id"]).await?;
            }
            epoch = unix_time().saturating_sub(cluster.now());
            let run = drive(&cluster, plan, &recorder, &stop, epoch).await;
            cluster.stop().await;
            let kept = cluster.keep_disks().await;
            let mut mishaps = cluster.mishaps();
            mishaps.extend(kept.err().map(|error| format!("a disk was not kept: {error:#}")));
            (run, mishaps)
        }
    };
    recorder.finish().with_context(|| history.display().to_string())?;
    interrupts.abort();
    let judged = Observations { mishaps, violation: None, key_traces: Some((&spec.logs, epoch)) };
    let results = check_history(args, plan, &dir, run, judged)?;
    if results.check.valid == Verdict::Valid && !args.keep_data {
        std::fs::remove_dir_all(&spec.data).context("the nodes' stores cannot be removed")?;
    }
    say(&results.table());
    say(&format!("  everything is in {}", dir.path().display()));
    Ok((results, dir.path().to_owned()))
}

/// Drives the cluster, and shows the progress.
async fn drive(
    cluster: &ProcessCluster,
    plan: &CampaignPlan,
    recorder: &Recorder,
    stop: &Stop,
    epoch: Duration,
) -> Run {
    let mut progress = Progress::new(plan.time_limit);
    let began = cluster.now();
    let gate = Gate::default();
    let campaign = Campaign { cluster, plan, recorder, stop, gate: &gate, epoch };
    let mut run = campaign.drive();
    let mut shows = tokio::time::interval(SHOW_EVERY);
    let mut is_final = false;
    let run = loop {
        tokio::select! {
            run = &mut run => break run,
            _ = shows.tick() => {
                let passed = cluster.now().saturating_sub(began + gate.paused_for());
                if passed < plan.time_limit && !stop.is_requested() {
                    let tally = recorder.tally();
                    progress.at(passed, || format!(
                        "{} additions acknowledged, {} unknown outcomes, {} faults",
                        tally.acknowledged, tally.unknown, tally.faults,
                    ));
                } else if !is_final {
                    is_final = true;
                    progress.part("healing, waiting for quiet, reading everything");
                }
            }
        }
    };
    progress.finish();
    run
}

/// The time since 1970.
fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// What is known beside the history.
#[derive(Debug, Default)]
struct Observations<'a> {
    mishaps: Vec<String>,
    violation: Option<String>,
    /// The directory of the nodes' key traces, and the time at which the history began.
    key_traces: Option<(&'a Path, Duration)>,
}

/// Has the checkers judge the history on the disk, and writes what they found.
fn check_history(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    dir: &RunDir,
    run: Run,
    judged: Observations<'_>,
) -> anyhow::Result<Results> {
    let Observations { mishaps, violation, key_traces } = judged;
    let history = dir.join("history.jsonl");
    let check = cart::check_file(&history);
    let always_writable = plan.may_miss().map(|may_miss| writable::check_file(&history, may_miss));
    // The file that was given may be another by then (through store/latest): name the copy of it.
    let schedule = args.schedule.as_ref().map(|_| dir.join("schedule.json"));
    let lives = key_traces.map(|(nodes, epoch)| key_traces::of_anomalies(&check, nodes, epoch));
    let found = Findings {
        check,
        lives: lives.unwrap_or_default(),
        always_writable: always_writable.transpose()?,
        mishaps,
        violation,
        mutant: args.mutant(),
        command: CampaignArgs { schedule, ..args.clone() }.command(plan.seed),
    };
    let intervals = run.intervals.clone();
    let mut results = Results::new(plan, run, found);
    if key_traces.is_some()
        && args.client == args::Api::Rust
        && results.check.valid == Verdict::Invalid
    {
        say("trying the same flags on simulated clusters");
        results.simulated = Some(simulated::also_fails(args, plan.seed));
    }
    dir.write_json("results.json", &results)?;
    report::write(dir, &results, &intervals)?;
    dir.write_edn()?;
    Ok(results)
}
