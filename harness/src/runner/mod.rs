//! The runner behind `cartwheel campaign`: parses the flags, starts the cluster, runs the executor
//! and writes the results.
//!
//! The seed is printed first, and the history is on disk before it is checked. On ctrl-c, a node
//! that fails to restart or an error in the harness, the nodes are still stopped and the results so
//! far are written. A violation is reported before it is explained, and no later error hides it.

mod against;
mod args;
mod binaries;
mod child;
mod compare;
mod context;
mod drive;
mod hosts;
mod judge;
mod key_traces;
mod network;
mod outcome;
mod replay;
mod series;
mod shrink;
mod simulated;
mod target;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use anyhow::{Context as _, anyhow};
use cartwheel_campaign::{
    cluster_api::Cluster,
    executor::{Binaries, CampaignPlan, FinalPhase, Run, Totals, Versions},
    progress::say,
};
use cartwheel_checker::Verdict;
use cartwheel_protocol::key::Partitions;

use self::{
    args::Platform,
    binaries::Builds,
    context::{OnViolation, RunContext},
    drive::{drive, unix_time},
    judge::{Observations, begin_history, check_history},
    key_traces::KeyTraces,
};
use crate::{
    cluster::process::{ClusterSpec, DiskKind, NetworkKind, ProcessCluster, ReadStore, isolate},
    runtime,
};
pub use args::{BadArguments, CampaignArgs, CampaignSpec};
pub use compare::{CompareArgs, Comparison};
pub use outcome::Outcome;

/// The nemeses beside which engines are not stressed. Corruption is detected by an up-to-date
/// ledger, and a flush would fail on a full disk.
const UNSTRESSED: [&str; 2] = ["corrupt", "disk-full"];

/// Runs one campaign, the series of `--seeds`, the reruns of `--shrink` or the paths of `--replay`,
/// on nodes that are processes of this binary, and whose stores `read` can read. It must be called
/// from the main thread, outside any async runtime.
pub fn run(spec: &CampaignSpec, read: ReadStore) -> Outcome {
    try_run(spec, read).unwrap_or_else(|error| Outcome::of_error(&error))
}

fn try_run(spec: &CampaignSpec, read: ReadStore) -> anyhow::Result<Outcome> {
    let builds = &Builds::pin(spec)?;
    if let Some(name) = &spec.args.replay {
        return replay::run(spec, name, builds.own.path());
    }
    match (&spec.args.shrink, &spec.args.seeds) {
        (Some(dir), _) => shrink::run(spec, dir, builds.own.path()),
        (None, Some(seeds)) => {
            series::run(spec, seeds, |spec, series| run_one(spec, builds, read, Some(series)))
        }
        (None, None) => run_one(spec, builds, read, None),
    }
}

/// Runs one campaign, and prints its progress and verdict. An error means that it did not start.
fn run_one(
    spec: &CampaignSpec,
    builds: &Builds,
    read: ReadStore,
    series: Option<OnViolation<'_>>,
) -> anyhow::Result<Outcome> {
    let seed = spec.seed();
    say(&format!("seed {seed}"));

    let plan = spec.plan(seed)?;
    let spec = &spec.with_partitions_for(&plan.schedule);
    spec.rate_notice().inspect(|notice| say(notice));
    spec.http_notice().inspect(|notice| say(notice));
    let refused = |why: anyhow::Error| BadArguments(format!("{why:#}"));
    let binaries = builds.identify(&plan).map_err(refused)?;
    prepare(spec, &plan).map_err(refused)?;

    let context = RunContext::create(spec, series)?;
    let campaign = || {
        let context = &context;
        context.dir.write_json("schedule.json", &plan.schedule)?;
        let runtime = runtime::interruptible(&context.stop)?;
        let ended = match &spec.platform {
            Platform::Proxy | Platform::Kernel | Platform::Hosts(_) => {
                let campaign =
                    Box::pin(run_on_processes(spec, &plan, context, builds, read, binaries));
                let binary = builds.first().path();
                runtime.block_on(hosts::with_leases(spec, binary, &context.stop, campaign))
            }
            Platform::Target(target) => runtime.block_on(target.run(spec, &plan, context)),
            Platform::Running(running) => {
                runtime.block_on(against::run(running, spec, &plan, context))
            }
            Platform::Simulator => simulated::run(spec, &plan, context),
        };
        // Nothing is left on the runtime that would have to end.
        runtime.shutdown_background();
        ended
    };

    // Even a campaign that panics must be concluded with an outcome.
    let ended = catch_unwind(AssertUnwindSafe(campaign));
    let ended = ended.unwrap_or_else(|_| Err(anyhow!("the campaign panicked (see its log)")));
    Ok(context.conclude(ended))
}

/// Checks that the platform can run the plan, and enters the namespaces that it needs.
fn prepare(spec: &CampaignSpec, plan: &CampaignPlan) -> anyhow::Result<()> {
    if spec.platform.has_local_nodes() {
        DiskKind::for_nemeses(&plan.schedule.nemeses()).prepare().context("--nemesis")?;
    }
    match &spec.platform {
        Platform::Proxy | Platform::Hosts(_) => Ok(()),
        Platform::Kernel => isolate().context("--network kernel"),
        Platform::Target(_) => isolate().context("--target"),
        Platform::Running(running) => Ok(against::check_flags(running, spec)?),
        Platform::Simulator => simulated::settings(spec, plan).map(drop).context("--on simulator"),
    }
}

async fn run_on_processes(
    spec: &CampaignSpec,
    plan: &CampaignPlan,
    context: &RunContext<'_>,
    builds: &Builds,
    read: ReadStore,
    binaries: Option<Binaries>,
) -> anyhow::Result<Totals> {
    let RunContext { dir, stop, .. } = context;
    let disk = DiskKind::for_nemeses(&plan.schedule.nemeses());
    // Another binary may lack the option.
    let audits_commits = spec.why_not_audited().is_none() && spec.args.binary.is_none();
    let cluster_spec = ClusterSpec {
        new_binary: Some(builds.own.path().to_owned()),
        partitions: spec.args.partitions.unwrap_or(Partitions::DEFAULT),
        zones: spec.zones.into(),
        zone_latency: plan.zone_latency.clone(),
        buckets: ClusterSpec::buckets_of(plan.workload, plan.n),
        spread: spec.args.spread,
        first_http_port: (plan.http_clients > 0).then_some(0),
        options: spec.options_on_disks(disk != DiskKind::Directory),
        without: spec.args.without.clone(),
        accepts_losses: spec.accepts_losses(&plan.schedule),
        network: spec.platform.network(),
        hosts: spec.platform.hosts().cloned(),
        has_key_traces: plan.workload.has_carts(),
        commit_audit: audits_commits.then(|| dir.join("commits")),
        stresses_engines: !plan.schedule.nemeses().iter().any(|it| UNSTRESSED.contains(&it.name)),
        disk,
        ..ClusterSpec::in_dir(builds.first().path(), spec.nodes.into(), dir.path())
    };

    context.announce(&format!("{} nodes, ", cluster_spec.nodes), plan);
    let recorder = begin_history(dir, &spec.setup(plan))?;

    let mut epoch = Duration::ZERO;
    let mut network = None;
    let mut names = Vec::new();
    let mut lost_host = None;
    let cluster = stop.unless(ProcessCluster::start(&cluster_spec)).await.transpose()?;
    let (run, unexpected_errors) = match &cluster {
        None => {
            let why = "interrupted before the nodes answered".to_owned();
            (Run::nothing(FinalPhase::unknown(vec![why])), Vec::new())
        }
        Some(cluster) => {
            if spec.why_not_audited().is_none() {
                cluster.begin_audit(plan, dir.join("snapshots"), read)?;
            }
            epoch = unix_time().saturating_sub(cluster.now());
            let mut run = drive(cluster, plan, &recorder, context, epoch).await;
            if let Some(hosts) = spec.platform.hosts() {
                lost_host = hosts.lost().await;
            }
            run.node_versions =
                binaries.map(|binaries| Versions { binaries, nodes: cluster.versions().clone() });
            cluster.stop().await;
            network = cluster.network_report();
            names = cluster.node_names();
            (run, cluster.unexpected_errors())
        }
    };

    let key_traces = Some(KeyTraces { dir: &cluster_spec.logs, epoch, names });
    let can_simulate = !spec.args.skip_simulator && spec.platform.network() == NetworkKind::Proxy;
    let reproduce = can_simulate.then_some(simulated::also_fails as _);
    let seen = Observations {
        network,
        audit: cluster.as_ref().and_then(ProcessCluster::finish_audit),
        unexpected_errors,
        lost_host,
        killed_nodes: cluster.as_ref().map(ProcessCluster::killed_nodes).unwrap_or_default(),
        key_traces,
        reproduce,
        ..Observations::default()
    };
    let totals = check_history(spec, plan, context, recorder, run, &seen)?;

    if let Some(cluster) = cluster
        && let Err(error) = cluster.keep_disks().await
    {
        say(&format!("a disk was not kept: {error:#}"));
    }
    if totals.verdict == Verdict::Valid && !spec.args.keep_data {
        dir.remove("data")?;
    }
    Ok(totals)
}
