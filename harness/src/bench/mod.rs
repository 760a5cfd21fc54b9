//! `cartwheel bench`: a load generator that reports throughput and latency percentiles.
//!
//! By default it starts a cluster of processes and measures puts and gets, one [`Row`] each;
//! `--against` uses a running cluster instead. `compare` alternates the same load between
//! the client library and the HTTP API, and `during` measures around a fault.
//! All modes generate their requests with [`cartwheel_traffic::load`].

mod args;
mod compare;
mod during;
mod report;

use std::{
    cell::{Cell, RefCell},
    fs,
    path::Path,
    time::Instant,
};

use anyhow::{Context, anyhow, bail, ensure};
use cartwheel_campaign::{
    cluster_api::Cluster as _,
    executor::Stop,
    fault::{Need, NodeNumber},
    workload::{CART_BUCKET, LWW_BUCKET},
};
use cartwheel_client::{ConnectOptions, Tls};
use cartwheel_traffic::{
    client::LazyClient,
    load::{self, Api, HttpApi, Operation, Outcome, Requests},
};
use futures::future::join;
use uuid::Uuid;

use crate::{
    cluster::process::{ClusterSpec, NetworkKind, ProcessCluster},
    runtime,
};
pub use args::BenchArgs;
pub use during::{FaultReport, Phase};
use report::Mix;
pub use report::{Comparison, Report, Row};

/// Runs the benchmark that the arguments select, and returns `None` if it is interrupted. Call it
/// from the main thread, outside any async runtime. `tls` is the certificate for `--against`.
///
/// # Errors
/// The cluster cannot be started or reached, a node dies, or its directory cannot be removed.
pub fn run(args: &BenchArgs, binary: &Path, tls: Option<Tls>) -> anyhow::Result<Option<Report>> {
    // A killed benchmark leaves its directory behind, and process ids repeat in containers.
    let dir = std::env::current_dir()?.join(format!(".cartwheel-bench-{}", Uuid::now_v7()));
    let stop = Stop::default();
    let measured = runtime::of_one_thread()?.block_on(async {
        // The first branch installs the signal handlers before the second creates anything.
        // Dropping the second kills the processes that it started.
        tokio::select! {
            biased;
            _ = join(runtime::request_on_interrupt(stop.clone()), stop.requested()) => Ok(None),
            report = measure(args, binary, &dir, tls) => report.map(Some),
        }
    });
    if dir.exists() {
        // A killed process may still complete the creation of a file during the first attempt.
        let removed = fs::remove_dir_all(&dir).or_else(|_| fs::remove_dir_all(&dir));
        removed.with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    measured
}

async fn measure(
    args: &BenchArgs,
    binary: &Path,
    dir: &Path,
    tls: Option<Tls>,
) -> anyhow::Result<Report> {
    if args.against.is_empty() {
        fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    }
    if let Some(nemesis) = args.during {
        let fault = during::draw(args, nemesis)?;
        let network =
            if nemesis.needs(Need::Links) { NetworkKind::Proxy } else { NetworkKind::Direct };
        let spec = ClusterSpec { network, ..cluster_spec(args, binary, dir) };
        let cluster = ProcessCluster::start(&spec).await?;
        let measured = during::measure(args, &cluster, &fault).await;
        stop(&cluster).await?;
        return Ok(Report { during: Some(measured?), ..Report::new(args) });
    }
    if args.http {
        let comparisons = compare::measure(args, binary, dir).await?;
        return Ok(Report { comparisons, ..Report::new(args) });
    }

    let target = if args.against.is_empty() {
        Target::start(args, binary, dir).await?
    } else {
        Target::connect(args, args.against.clone(), tls).await?
    };
    let mut rows = Vec::new();
    for (operation, clients) in args.plan() {
        let name = operation.name();
        args.progress(&format!("{name} with {clients} clients, {:?} …", args.time_limit));
        let args = BenchArgs { clients, ..args.clone() };
        let requests = args.requests(Api::Client(&target.client));
        if args.skip_fill || operation != Operation::Put || args.reads > 0 {
            fill(&args, &requests, &target.client).await?;
        }
        let row = target.measure(&args, &requests, operation).await;
        let is_down = row.ok_count == 0;
        rows.push(row);
        if is_down {
            break;
        }
    }
    target.stop().await?;
    Ok(Report { rows, ..Report::new(args) })
}

fn cluster_spec(args: &BenchArgs, binary: &Path, dir: &Path) -> ClusterSpec {
    let options = args.node_option.clone();
    let first_http_port = args.http.then_some(0);
    ClusterSpec { options, first_http_port, ..ClusterSpec::in_dir(binary, args.nodes.into(), dir) }
}

/// Returns a client of the HTTP ports of these nodes.
fn http_api(
    cluster: &ProcessCluster,
    nodes: impl IntoIterator<Item = NodeNumber>,
) -> anyhow::Result<HttpApi> {
    let addresses = nodes.into_iter().map(|node| cluster.http_address(node));
    Ok(HttpApi::new(addresses.collect::<anyhow::Result<_>>()?))
}

/// Writes the keys or carts that the requests expect, or checks that an earlier run has.
async fn fill(
    args: &BenchArgs,
    requests: &Requests<'_>,
    client: &LazyClient,
) -> anyhow::Result<()> {
    if args.skip_fill {
        let found = requests.probe(Operation::Get).await;
        return found.map_err(|why| anyhow!("--skip-fill needs {} keys: {why}", args.keys));
    }
    if !args.uses_carts() {
        args.progress(&format!("writing {} keys …", args.keys));
        requests.fill().await?;
    } else if args.items + args.removals > 0 {
        args.progress(&format!("filling {} carts …", args.keys));
        requests.workload.fill_carts(client, args.items.into(), args.removals.into()).await?;
    }
    Ok(())
}

/// Stops the nodes. Fails if one has died, because the figures are then those of fewer nodes.
async fn stop(cluster: &ProcessCluster) -> anyhow::Result<()> {
    cluster.stop().await;
    let errors = cluster.unexpected_errors();
    ensure!(errors.is_empty(), "the measurement is discarded: {}", errors.join("; "));
    Ok(())
}

/// The cluster that is measured.
struct Target {
    /// The cluster, if the benchmark started it. Only then is its CPU time known.
    own: Option<ProcessCluster>,
    client: LazyClient,
}

impl Target {
    async fn start(args: &BenchArgs, binary: &Path, dir: &Path) -> anyhow::Result<Self> {
        let own = ProcessCluster::start(&cluster_spec(args, binary, dir)).await?;
        let addresses = own.addresses().iter().map(ToString::to_string).collect();
        let connected = Self::connect(args, addresses, None).await?;
        Ok(Self { own: Some(own), ..connected })
    }

    async fn connect(
        args: &BenchArgs,
        addresses: Vec<String>,
        tls: Option<Tls>,
    ) -> anyhow::Result<Self> {
        let mut connection = format!("--node {}", addresses.join(","));
        if tls.is_some() {
            connection += " --tls DIR";
        }
        let client =
            LazyClient::new(addresses, ConnectOptions { tls, ..ConnectOptions::default() });
        let connected = client.connect().await.context("cannot connect")?;
        let directory = connected.refresh().await.context("the layout cannot be read")?;

        let name = args.bucket();
        let Some(bucket) = directory.bucket(name) else {
            ensure!(
                !args.against.is_empty(),
                "the benchmark's own cluster has no bucket {name}; choose {LWW_BUCKET} or \
                 default, or use --against"
            );
            let kind =
                if name == CART_BUCKET { "--kind cart" } else { "--conflict last-write-wins" };
            bail!(
                "the cluster has no bucket {name}; create it with \
                 `cartwheel bucket create {name} {kind} {connection}`"
            );
        };
        ensure!(
            !bucket.is_atomic,
            "the bucket {name} is atomic, and refuses plain writes; choose another --bucket"
        );
        Ok(Self { own: None, client })
    }

    async fn pids(&self) -> Vec<u32> {
        match &self.own {
            Some(own) => own.pids().await,
            None => Vec::new(),
        }
    }

    async fn stop(&self) -> anyhow::Result<()> {
        match &self.own {
            Some(own) => stop(own).await,
            None => Ok(()),
        }
    }

    /// Measures one operation, and the CPU time that the nodes spend on it.
    async fn measure(
        &self,
        args: &BenchArgs,
        requests: &Requests<'_>,
        operation: Operation,
    ) -> Row {
        let pids = self.pids().await;
        let cpu_before = Cell::new(None);
        let hedges_before = Cell::new(None);
        let mix = RefCell::new(None);
        let on_warm = || {
            mix.replace(Mix::new(args, operation));
            cpu_before.set(report::cpu_time(&pids));
            hedges_before.set(requests.hedges());
        };
        let on_outcome = |operation, due: Instant, outcome: &Outcome| {
            if let Some(mix) = &mut *mix.borrow_mut() {
                mix.record(operation, due.elapsed(), outcome);
            }
        };
        let load = args.load(args.time_limit);
        let measured = load::measure(&load, requests, operation, &on_warm, &on_outcome).await;

        let cpu = cpu_before.get().zip(report::cpu_time(&pids));
        let cpu = cpu.map(|(before, after)| after.saturating_sub(before));
        let hedges = hedges_before.get().zip(requests.hedges());
        let hedged_count = hedges.map(|(before, after)| after - before);
        let row = Row::new(args, operation, &measured, cpu);
        Row { hedged_count, ..row.with_parts(args, mix.borrow().as_ref()) }
    }
}
