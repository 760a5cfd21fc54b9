//! `bench --during FAULT`: latencies and availability before, during and after one fault.
//!
//! The load runs without interruption through three phases of `--time-limit` each. The nemesis
//! draws its fault from `--seed`, as in a campaign; the fault is injected when the second phase
//! starts and healed when it ends. The third phase shows the cost of recovery (restart, hinted
//! handoff, anti-entropy). Latencies and failures count in the phase in which a request was due;
//! throughput counts in the phase in which it completed.

use std::{
    cell::RefCell,
    pin::pin,
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use cartwheel_campaign::{
    cluster_api::Cluster,
    fault::{Fault, NEMESES, Need, Nemesis, PlatformKind},
    schedule::{Schedule, ScheduleParams},
};
use cartwheel_traffic::load::{self, Api, Measured, Operation, Outcome};
use futures::future::{Either, join, select};
use serde::Serialize;
use tokio::time::{sleep, sleep_until};

use super::{
    BenchArgs,
    compare::wait_until_ready,
    fill, http_api,
    report::{Mix, Row},
};
use crate::cluster::process::ProcessCluster;

const PHASES: [&str; 3] = ["before", "during", "after"];
/// The interval at which faults with several steps, such as a rolling restart, are advanced.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The measurements around one fault.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct FaultReport {
    /// The fault that the nemesis drew, such as `kill n2`.
    pub fault: String,
    /// Whether the requests went to the HTTP ports of the spared nodes.
    pub http: bool,
    /// The phases before, during and after the fault.
    pub phases: Vec<Phase>,
}

/// The measurements of one phase.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Phase {
    /// `before`, `during` or `after`.
    pub phase: &'static str,
    /// Throughput, latencies and failures.
    #[serde(flatten)]
    pub row: Row,
    /// The longest time in which no client's request succeeded, in milliseconds, without the reads
    /// of a mix. For writes this is the *write gap*.
    pub longest_gap_ms: f64,
}

/// Whether the nemesis works on a benchmark's cluster, which has one zone and one binary, mounts no
/// disks and runs on loopback. Only the executor of a campaign carries out `wait`.
fn is_supported(nemesis: &Nemesis) -> bool {
    nemesis != Nemesis::WAIT
        && nemesis != Nemesis::UPGRADE
        && !nemesis.needs(Need::Zones)
        && !nemesis.needs(Need::OwnDisks)
        && nemesis.runs_on(PlatformKind::Proxy)
}

/// Lists the names that `--during` accepts.
pub(super) fn supported() -> String {
    let supported = NEMESES.iter().filter(|nemesis| is_supported(nemesis));
    supported.map(|nemesis| nemesis.name).collect::<Vec<_>>().join(", ")
}

/// Parses the name of a supported nemesis.
pub(super) fn parse(name: &str) -> Result<&'static Nemesis, String> {
    let nemesis = name.parse::<&'static Nemesis>()?;
    if is_supported(nemesis) {
        return Ok(nemesis);
    }
    let reason = "it needs zones, mounted disks, two binaries or a history, as in a campaign";
    Err(format!("{reason}; choose one of {}", supported()))
}

/// Returns the first fault that the nemesis draws from the seed.
pub(super) fn draw(args: &BenchArgs, nemesis: &'static Nemesis) -> anyhow::Result<Fault> {
    let in_memory = args.node_option.iter().any(|(name, to)| name == "engine" && to == "memory");
    ensure!(
        !(in_memory && nemesis.restarts_nodes),
        "--during {nemesis} restarts nodes, which is impossible with engine=memory"
    );
    let too_few = || format!("--during {nemesis} needs more than --nodes {}", args.nodes);
    ensure!(args.nodes > 1 || !nemesis.needs(Need::Links), too_few());
    let pace = ScheduleParams {
        nodes: args.nodes.into(),
        // A long schedule would always open with the same shape of partition.
        time_limit_ms: 30_000,
        nemeses: vec![nemesis],
        fault_every_ms: 1_000,
        ..ScheduleParams::default()
    };
    let first = Schedule::generate(args.seed, &pace).faults.into_iter().next();
    let fault = first.with_context(too_few)?.fault;
    let spares_a_node = fault.nodes().len() < args.nodes.into();
    ensure!(
        !args.http || spares_a_node,
        "--http needs a node that the fault spares, unlike {fault}"
    );
    Ok(fault)
}

/// Runs the load through the three phases.
pub(super) async fn measure(
    args: &BenchArgs,
    cluster: &ProcessCluster,
    fault: &Fault,
) -> anyhow::Result<FaultReport> {
    let operation = args.operation().expect("--during has a default operation");
    let client = &cluster.client().library;
    // A load balancer would take a failed node out of rotation.
    let spared = cluster.members().into_iter().filter(|node| !fault.nodes().contains(node));
    let http = args.http.then(|| http_api(cluster, spared)).transpose()?;
    let requests = args.requests(http.as_ref().map_or(Api::Client(client), Api::Http));
    wait_until_ready(args, &requests).await?;
    fill(args, &requests, client).await?;
    args.progress(&format!("{} before, during and after {fault} …", operation.name()));

    let time = args.time_limit;
    let load = args.load(time * PHASES.len() as u32);
    let measured = RefCell::new(PHASES.map(|_| Measured::new(time)));
    let mixes = RefCell::new(PHASES.map(|_| Mix::new(args, operation)));
    let successes = RefCell::new(Vec::new());
    let gap_ends = RefCell::new(Vec::new());
    let start = Instant::now();
    // Offsets from `start`; phase i lasts from bounds[i] to bounds[i + 1].
    let bounds = [0, 1, 2, 3].map(|phase| load.warm_up + time * phase);
    let record = |sent: Operation, due: Instant, outcome: &Outcome| {
        if outcome.is_ok() {
            successes.borrow_mut().push(start.elapsed());
            gap_ends.borrow_mut().extend((sent == operation).then(|| start.elapsed()));
        }
        if let Some(phase) = (0..PHASES.len()).rfind(|phase| start + bounds[*phase] <= due) {
            measured.borrow_mut()[phase].record(due.elapsed(), outcome);
            if let Some(mix) = &mut mixes.borrow_mut()[phase] {
                mix.record(sent, due.elapsed(), outcome);
            }
        }
    };

    // The count of hedges at each bound.
    let hedges = RefCell::new(Vec::new());
    let note_hedges = || hedges.borrow_mut().push(requests.hedges());
    let inject = async {
        sleep_until((start + bounds[1]).into()).await;
        note_hedges();
        ensure!(cluster.begin(0, fault).await?, "it had no effect");
        sleep_until((start + bounds[2]).into()).await;
        note_hedges();
        cluster.end(0).await
    };
    let loading = load::measure(&load, &requests, operation, &note_hedges, &record);
    let run = pin!(join(loading, inject));
    let mut unsent = match select(run, pin!(poll(cluster))).await {
        Either::Left(((whole, injected), _)) => injected.map(|()| whole.unsent),
        Either::Right((error, _)) => Err(error),
    }
    .with_context(|| fault.to_string())?;
    note_hedges();

    // The backlog consists of the operations that were due last.
    for phase in measured.borrow_mut().iter_mut().rev() {
        phase.unsent = unsent.min(load.due_within(time));
        unsent -= phase.unsent;
    }

    let successes = successes.borrow();
    let measured = measured.borrow();
    let hedges = hedges.borrow();
    let gap_ends = gap_ends.borrow();
    let phase = |index: usize| {
        let hedged_count = hedges[index].zip(hedges[index + 1]).map(|(from, until)| until - from);
        let span = bounds[index]..bounds[index + 1];
        let completed = successes.iter().filter(|at| span.contains(*at)).count();
        let row = Row::new(args, operation, &measured[index], None);
        let row = row.with_parts(args, mixes.borrow()[index].as_ref());
        Phase {
            phase: PHASES[index],
            row: Row { per_s: completed as f64 / time.as_secs_f64(), hedged_count, ..row },
            longest_gap_ms: longest_gap(&gap_ends, span.start, span.end).as_secs_f64() * 1e3,
        }
    };
    let phases = (0..PHASES.len()).map(phase).collect();
    Ok(FaultReport { fault: fault.to_string(), http: args.http, phases })
}

/// Polls the cluster until that fails.
async fn poll(cluster: &ProcessCluster) -> anyhow::Error {
    loop {
        if let Err(error) = cluster.poll().await {
            return error;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the longest interval without a success that overlaps `from..until`. An interval that is
/// open at `from` counts from its start, and none counts beyond `until`. `successes` is sorted.
fn longest_gap(successes: &[Duration], from: Duration, until: Duration) -> Duration {
    let first = successes.partition_point(|at| *at <= from);
    let end = successes.partition_point(|at| *at < until);
    let mut last = if first > 0 { successes[first - 1] } else { from };
    let mut longest = Duration::ZERO;
    for at in successes[first..end.max(first)].iter().chain([&until]) {
        longest = longest.max(at.saturating_sub(last));
        last = *at;
    }
    longest
}

impl FaultReport {
    /// Formats one line per phase.
    pub(super) fn table(&self) -> String {
        let Row { operation, clients, .. } = self.phases[0].row;
        let api = if self.http { ", over HTTP to the other nodes" } else { "" };
        let mut table = format!(
            "{}: {operation} with {clients} clients{api}\n           \
             ops/s   p50 ms   p99 ms p99.9 ms   max ms longest gap ms\n",
            self.fault
        );
        for Phase { phase, row, longest_gap_ms } in &self.phases {
            let per_s = row.per_s;
            let latencies = row.latency_cells();
            table += &format!("{phase:<6} {per_s:>9.0} {latencies} {longest_gap_ms:>14.1}\n");
            table += &(row.part_lines() + &row.failure_lines());
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::longest_gap;

    /// The gap between 100 ms and 200 ms.
    fn gap(successes: &[u64]) -> u64 {
        let ms = Duration::from_millis;
        let successes: Vec<_> = successes.iter().copied().map(ms).collect();
        longest_gap(&successes, ms(100), ms(200)).as_millis() as u64
    }

    #[test]
    fn gap_is_longest_interval_without_success() {
        assert_eq!(gap(&[99, 101, 110, 150, 190, 199, 205]), 40);
        assert_eq!(gap(&[100, 120, 121, 122, 199]), 77);
    }

    #[test]
    fn intervals_outside_the_phase_are_ignored() {
        assert_eq!(gap(&[1, 99, 130, 160, 190, 201, 900]), 31);
    }

    #[test]
    fn interval_open_at_phase_start_counts_in_full() {
        assert_eq!(gap(&[50, 130, 160, 190]), 80);
    }

    #[test]
    fn unfinished_gap_lasts_until_phase_end() {
        assert_eq!(gap(&[99, 110]), 90);
        assert_eq!(gap(&[99, 110, 900]), 90);
        assert_eq!(gap(&[99]), 101);
        assert_eq!(gap(&[]), 100);
    }
}
