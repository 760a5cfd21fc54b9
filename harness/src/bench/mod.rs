//! `cartwheel bench`: a load generator that reports throughput and latency percentiles.
//!
//! By default it starts a cluster of processes and measures puts and gets, one [`Row`] each;
//! `--against` uses a running cluster instead. `compare` alternates the same load between
//! Cartwheel, its gateway and the `peers` etcd and Redis, and `during` measures around a fault.
//! All modes issue `requests` from the closed or open loop in `load`.

mod args;
mod compare;
mod during;
mod load;
mod messages;
mod peers;
mod report;
mod requests;

use std::{
    cell::{Cell, RefCell},
    path::Path,
};

use anyhow::Context;

pub use args::{BenchArgs, Operation};
pub use during::{FaultReport, Phase};
pub use report::{Comparison, Report, Row};

use crate::{
    bench::{
        load::{Load, WARM_UP},
        messages::Messages,
        report::ServerWork,
        requests::{Requests, Sampler},
    },
    campaign::Stop,
    cluster::process::{ClusterSpec, NetworkKind, ProcessCluster, SharedClient},
    fault::Need,
    runtime,
};

/// Runs the benchmark that the arguments select. Call it from the main thread, outside any async
/// runtime.
///
/// # Errors
/// The cluster cannot be started or reached.
pub fn run(args: &BenchArgs, binary: &Path) -> anyhow::Result<Report> {
    let dir = std::env::current_dir()?.join(format!(".cartwheel-bench-{}", std::process::id()));
    std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    let measured = measure(args, binary, &dir);
    std::fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
    measured
}

fn measure(args: &BenchArgs, binary: &Path, dir: &Path) -> anyhow::Result<Report> {
    let runtime = runtime::of_one_thread()?;
    if args.against_peers || args.gateway {
        let stop = Stop::default();
        // etcd and Redis would outlive this process: on an interrupt their handles must be dropped.
        runtime.spawn(runtime::request_on_interrupt(stop.clone()));
        let comparisons = runtime.block_on(stop.unless(compare::measure(args, binary, dir)));
        return Ok(Report {
            comparisons: comparisons.context("interrupted")??,
            ..Report::new(args)
        });
    }
    if let Some(nemesis) = args.during {
        let fault = during::draw(args, nemesis)?;
        let network =
            if nemesis.needs(Need::Links) { NetworkKind::Proxy } else { NetworkKind::Direct };
        let spec = ClusterSpec { network, ..cluster_spec(args, binary, dir) };
        let cluster = runtime.block_on(ProcessCluster::start(&spec))?;
        let measured = runtime.block_on(during::measure(args, &cluster, &fault));
        runtime.block_on(cluster.stop());
        return Ok(Report { during: Some(measured?), ..Report::new(args) });
    }
    let target = runtime.block_on(Target::start(args, binary, dir))?;
    let mut rows = Vec::new();
    for (operation, clients) in args.plan() {
        args.progress(&format!("{} with {clients} clients, {:?} …", operation.name(), args.time));
        let args = BenchArgs { clients, ..args.clone() };
        rows.push(runtime.block_on(target.measure(&args, operation))?);
    }
    runtime.block_on(target.stop());
    Ok(Report { rows, ..Report::new(args) })
}

fn cluster_spec(args: &BenchArgs, binary: &Path, dir: &Path) -> ClusterSpec {
    let options = args.node_option.clone();
    ClusterSpec { options, ..ClusterSpec::in_dir(binary, args.nodes.into(), dir) }
}

/// The cluster that is measured.
struct Target {
    /// The cluster, if the benchmark started it. Only then is its CPU time known.
    own: Option<ProcessCluster>,
    client: SharedClient,
}

impl Target {
    async fn start(args: &BenchArgs, binary: &Path, dir: &Path) -> anyhow::Result<Self> {
        let own = if args.against.is_empty() {
            Some(ProcessCluster::start(&cluster_spec(args, binary, dir)).await?)
        } else {
            None
        };
        let addresses = match &own {
            Some(own) => own.addresses().iter().map(ToString::to_string).collect(),
            None => args.against.clone(),
        };
        let client = SharedClient::new(addresses);
        client.connect().await.context("no node is reachable")?;
        Ok(Self { own, client })
    }

    async fn pids(&self) -> Vec<u32> {
        match &self.own {
            Some(own) => own.pids().await,
            None => Vec::new(),
        }
    }

    async fn stop(&self) {
        if let Some(own) = &self.own {
            own.stop().await;
        }
    }

    /// Measures one operation.
    async fn measure(&self, args: &BenchArgs, operation: Operation) -> anyhow::Result<Row> {
        let sampler = Sampler::new(args);
        let requests = Requests { args, operation, client: &self.client };
        if operation == Operation::Get && !args.skip_fill {
            requests.fill().await?;
        }
        let pids = self.pids().await;
        let time = args.time;
        let load = Load::new(args, time.min(WARM_UP), time);
        let messages = Messages::of(&self.client).await;
        let sent = async || messages.as_ref()?.sent().await;
        let cpu_before = Cell::new(None);
        let sent_before = RefCell::new(None);
        let operate = |client, _| {
            let (key, number) = sampler.next(client);
            requests.operate(key, number)
        };
        let warm = async || {
            cpu_before.set(report::cpu_time(&pids));
            sent_before.replace(sent().await);
        };
        let measured = load::run(&load, operate, warm).await;
        let cpu = cpu_before.get().zip(report::cpu_time(&pids));
        let cpu = cpu.map(|(before, after)| after.saturating_sub(before));
        let sent = sent_before.into_inner().zip(sent().await);
        let messages = sent.and_then(|(before, after)| after.since(&before));
        Ok(Row::new(args, operation, &measured, ServerWork { cpu, messages }))
    }
}
