//! `cartwheel bench`: throughput and latency of a cluster.
//!
//! Plain measurements are rows of a [`Report`]. The write gap (`gap.rs`) and the impact of
//! disturbances on the foreground (`impact/`, one file for each disturbance) have reports of their
//! own in it.

mod args;
mod compare;
mod gap;
mod impact;
mod load;
mod messages;
mod peers;
mod report;
mod requests;
mod standing;

use std::{
    cell::{Cell, RefCell},
    path::Path,
    time::Duration,
};

use anyhow::Context;

pub use args::{BenchArgs, Operation};
pub use gap::Gap;
pub use impact::{Figure, Figures, Impact, ImpactReport, Repetition};
pub use load::{Load, Measured};
pub use report::{Report, Row};
pub use standing::Standing;

use crate::{
    bench::{
        messages::Messages,
        report::ServerWork,
        requests::{Draws, Requests},
    },
    campaign::Stop,
    cluster::process::{ClusterSpec, ProcessCluster, SharedClient},
    progress::say,
    runtime,
};

/// Measures what the arguments ask for, and prints the progress unless the report is to be JSON. It
/// must be called from the main thread, outside any async runtime.
///
/// # Errors
/// The cluster cannot be started or reached.
pub fn run(args: &BenchArgs, program: &Path) -> anyhow::Result<Report> {
    let folder = std::env::current_dir()?.join(format!(".cartwheel-bench-{}", std::process::id()));
    std::fs::create_dir_all(&folder).with_context(|| folder.display().to_string())?;
    let measured = measure(args, program, &folder);
    std::fs::remove_dir_all(&folder).with_context(|| folder.display().to_string())?;
    measured
}

fn measure(args: &BenchArgs, program: &Path, folder: &Path) -> anyhow::Result<Report> {
    let runtime = runtime::of_one_thread()?;
    if args.against_peers || args.gateway {
        let stop = Stop::default();
        // Peers do not end with their parent: they must be dropped.
        runtime.spawn(runtime::request_on_interrupt(stop.clone()));
        let standings = runtime.block_on(stop.unless(compare::measure(args, program, folder)));
        return Ok(Report { standings: standings.context("interrupted")??, ..Report::new(args) });
    }
    let subject = runtime.block_on(Subject::start(args, program, folder))?;
    if let Some(own) = &subject.own {
        let report = runtime.block_on(measure_disturbed(args, own, &subject.client)).transpose();
        if let Some(report) = report {
            runtime.block_on(subject.stop());
            return report;
        }
    }
    let mut rows = Vec::new();
    for (operation, clients) in args.plan() {
        if !args.json {
            say(&format!("{} with {clients} clients, {} s …", operation.name(), args.time));
        }
        let args = BenchArgs { clients, ..args.clone() };
        rows.push(runtime.block_on(subject.measure(&args, operation))?);
    }
    runtime.block_on(subject.stop());
    Ok(Report { rows, ..Report::new(args) })
}

/// Measures the write gap or an impact, if the arguments ask for one.
async fn measure_disturbed(
    args: &BenchArgs,
    cluster: &ProcessCluster,
    client: &SharedClient,
) -> anyhow::Result<Option<Report>> {
    if let Some(operation) = args.gap {
        let gaps = gap::measure(args, operation, cluster, client).await?;
        return Ok(Some(Report { gaps, ..Report::new(args) }));
    }
    let Some(chosen) = impact::chosen(args) else { return Ok(None) };
    let name = chosen.disturbance.name();
    let impact = impact::measure(args, chosen, cluster, client).await?;
    Ok(Some(Report { impacts: [(name, impact)].into(), ..Report::new(args) }))
}

/// The cluster that is measured.
struct Subject {
    /// A cluster of its own: its processes and their processor time are known.
    own: Option<ProcessCluster>,
    client: SharedClient,
}

impl Subject {
    async fn start(args: &BenchArgs, program: &Path, folder: &Path) -> anyhow::Result<Self> {
        let own = match args.against {
            Some(_) => None,
            None => {
                let mut options = args.node_option.clone();
                let chosen = impact::chosen(args);
                options.extend(chosen.and_then(|chosen| chosen.disturbance.node_option()));
                let spec = ClusterSpec::in_folder(program, args.nodes.into(), folder);
                Some(ProcessCluster::start(&ClusterSpec { options, ..spec }).await?)
            }
        };
        let addresses = match (&args.against, &own) {
            (Some(address), _) => vec![address.clone()],
            (None, Some(own)) => own.addresses().iter().map(ToString::to_string).collect(),
            (None, None) => Vec::new(),
        };
        let client = SharedClient::new(addresses);
        client.connect().await.context("no node answers")?;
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

    /// Makes one plain measurement.
    async fn measure(&self, args: &BenchArgs, operation: Operation) -> anyhow::Result<Row> {
        let draws = Draws::new(args, args.keys);
        let requests = Requests { args, operation, w: args.w, client: &self.client };
        if operation == Operation::Get && !args.filled {
            requests.fill(args.keys).await?;
        }
        let pids = self.pids().await;
        let time = Duration::from_secs(args.time);
        let load = Load::new(args, time.min(Duration::from_secs(2)), time);
        let messages = Messages::of(&self.client).await;
        let sent = async || messages.as_ref()?.sent().await;
        let cpu_before = Cell::new(None);
        let sent_before = RefCell::new(None);
        let operate = |client, _| {
            let (key, number) = draws.next(client);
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
