//! Impact on the foreground: latencies while a disturbance goes on, relative to those of the same
//! load before it.
//!
//! Clients make requests all the time. The disturbance begins after half of it. Requests that were
//! due while it went on are compared with those that were due in as much time before it: of two
//! stretches the longer one has the worse moments.
//!
//! Each [`Disturbance`] has a file of its own, and a row in [`chosen`].

mod join;
mod missed_writes;
mod restart;
mod trees;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt::{self, Write as _},
    time::{Duration, Instant},
};

use anyhow::bail;
use futures::future::{self, LocalBoxFuture};
use serde::Serialize;

use crate::{
    bench::{
        BenchArgs, Operation,
        impact::{
            join::Join,
            missed_writes::{MissedWrites, Repairer},
            restart::Restart,
        },
        load::{self, Load},
        requests::{Draws, Requests},
    },
    cluster::{
        Cluster,
        process::{ProcessCluster, SharedClient},
    },
    progress::say,
};

/// The time that clients work before anything is measured.
const WARM_UP: Duration = Duration::from_secs(2);
/// Timeout for the cluster to settle, to build its trees, or to repair keys.
const WITHIN: Duration = Duration::from_secs(600);
/// The budget: p99.9 during a disturbance, in multiples of p99.9 before it.
const BUDGET: f64 = 1.5;

/// What the arguments ask for: clients that do one operation, and a disturbance.
pub(super) struct Chosen {
    operation: Operation,
    pub(super) disturbance: Box<dyn Disturbance>,
}

/// The table of disturbances, each with the flag that asks for it.
pub(super) fn chosen(args: &BenchArgs) -> Option<Chosen> {
    let of_keys = args.operation.unwrap_or(Operation::Get);
    let missed = |by, keys| Box::new(MissedWrites::new(by, keys)) as Box<dyn Disturbance>;
    let rows: [Option<(Operation, Box<dyn Disturbance>)>; 4] = [
        args.join.map(|operation| (operation, Box::new(Join) as _)),
        args.restart.map(|operation| (operation, Box::new(Restart) as _)),
        args.repair.map(|keys| (of_keys, missed(Repairer::Trees, keys))),
        args.hints.map(|keys| (of_keys, missed(Repairer::Hints, keys))),
    ];
    let asked = rows.into_iter().flatten().next();
    asked.map(|(operation, disturbance)| Chosen { operation, disturbance })
}

/// Something that goes on beside the requests of clients.
pub(super) trait Disturbance {
    /// The name of its report, and of the list of repetitions in it.
    fn name(&self) -> &'static str;

    /// What goes on, for people.
    fn text(&self) -> String;

    /// An option that the nodes need for it.
    fn node_option(&self) -> Option<(String, String)> {
        None
    }

    /// Figures that all repetitions have in common.
    fn figures(&self) -> Figures {
        Figures::new()
    }

    /// The number of keys, counted from the last, of which clients stay away.
    fn reserved_keys(&self, _args: &BenchArgs) -> u64 {
        0
    }

    /// Checks that the arguments go with it.
    fn check(&self, _args: &BenchArgs, _operation: Operation) -> anyhow::Result<()> {
        Ok(())
    }

    /// Makes the cluster ready before clients begin.
    fn prepare<'a>(
        &'a mut self,
        _bench: &'a Bench<'_>,
        _repetition: usize,
    ) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(future::ready(Ok(())))
    }

    /// Disturbs the cluster until that is over.
    fn disturb<'a>(
        &'a self,
        bench: &'a Bench<'_>,
        repetition: usize,
    ) -> LocalBoxFuture<'a, anyhow::Result<Disturbed>>;

    /// Undoes it when clients have ended.
    fn undo<'a>(
        &'a self,
        _bench: &'a Bench<'_>,
        _repetition: usize,
    ) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(future::ready(Ok(())))
    }
}

/// The cluster that is disturbed, and the requests of its clients.
pub(super) struct Bench<'a> {
    args: &'a BenchArgs,
    cluster: &'a ProcessCluster,
    client: &'a SharedClient,
    requests: Requests<'a>,
}

/// A disturbance that is over. Requests count that were due between `from` and `until`.
pub(super) struct Disturbed {
    from: Instant,
    until: Instant,
    figures: Figures,
}

/// Figures by name, as the report has them.
pub type Figures = BTreeMap<&'static str, Figure>;

/// One figure of a report.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(untagged)]
pub enum Figure {
    /// A number of things.
    Count(u64),
    /// A time in seconds.
    Seconds(f64),
    /// A name.
    Name(&'static str),
}

/// Latencies before and during a disturbance.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Impact {
    /// Operations in a second, before.
    pub idle_per_s: f64,
    /// The 99.9th percentile of latencies before, in milliseconds.
    pub idle_p999_ms: f64,
    /// Operations in a second, during the disturbance.
    pub during_per_s: f64,
    /// The 99.9th percentile of latencies during the disturbance, in milliseconds.
    pub during_p999_ms: f64,
    /// The number of operations that failed.
    pub failed_count: u64,
    /// The error of one of them.
    pub failure: Option<String>,
}

/// One repetition of a disturbance.
#[derive(Clone, Debug, Serialize)]
pub struct Repetition {
    /// Its impact.
    #[serde(flatten)]
    pub impact: Impact,
    /// What else was measured.
    #[serde(flatten)]
    pub figures: Figures,
}

/// The impact of one kind of disturbance.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ImpactReport {
    /// The clients' operation.
    pub operation: &'static str,
    /// The number of clients.
    pub clients: usize,
    /// The number of operations due in a second (open loop).
    pub rate: Option<u64>,
    /// Figures that all repetitions have in common.
    #[serde(flatten)]
    pub figures: Figures,
    /// All repetitions, under the disturbance's name.
    #[serde(flatten)]
    pub repetitions: BTreeMap<&'static str, Vec<Repetition>>,
    /// The median of the ratios of p99.9 during the disturbance to p99.9 before it.
    pub ratio_median: f64,
    /// The highest ratio that is allowed.
    pub budget: f64,
    /// Whether the median ratio keeps within the budget.
    pub budget_met: bool,
}

/// Measures the impact as often as `--repetitions` says.
pub(super) async fn measure(
    args: &BenchArgs,
    Chosen { operation, mut disturbance }: Chosen,
    cluster: &ProcessCluster,
    client: &SharedClient,
) -> anyhow::Result<ImpactReport> {
    disturbance.check(args, operation)?;
    let requests = Requests { args, operation, w: args.w, client };
    if operation != Operation::CartAdd {
        requests.fill(args.keys).await?;
    }
    let bench = Bench { args, cluster, client, requests };
    let draws = Draws::new(args, args.keys - disturbance.reserved_keys(args));
    let mut repetitions = Vec::new();
    for repetition in 0..args.repetitions as usize {
        if !args.json {
            let name = operation.name();
            let text = disturbance.text();
            say(&format!("{name} while {text}, {} of {} …", repetition + 1, args.repetitions));
        }
        disturbance.prepare(&bench, repetition).await?;
        let disturbed = disturbance.disturb(&bench, repetition);
        repetitions.push(bench.observe(&draws, disturbed).await?);
        disturbance.undo(&bench, repetition).await?;
    }
    let name = disturbance.name();
    let figures = disturbance.figures();
    Ok(ImpactReport::new(args, operation, name, figures, repetitions))
}

impl Bench<'_> {
    /// Loads the cluster for twice `--time`, disturbs it after half of that, and waits until the
    /// disturbance is over.
    async fn observe(
        &self,
        draws: &Draws,
        disturbed: impl Future<Output = anyhow::Result<Disturbed>>,
    ) -> anyhow::Result<Repetition> {
        let half = Duration::from_secs(self.args.time);
        let load = Load::new(self.args, WARM_UP, 2 * half);
        let samples = RefCell::new(Vec::new());
        let began = Instant::now();
        let operate = |client, due: Instant| {
            let (key, number) = draws.next(client);
            let samples = &samples;
            async move {
                let done = self.requests.operate(key, number).await;
                let latency = due.elapsed();
                let due = due.saturating_duration_since(began);
                samples.borrow_mut().push(Sample { due, latency, is_ok: done.is_ok() });
                done
            }
        };
        let disturb = async {
            tokio::time::sleep_until((began + WARM_UP + half).into()).await;
            let idle_until = began.elapsed();
            disturbed.await.map(|disturbed| (idle_until, disturbed))
        };
        let (measured, disturbed) =
            future::join(load::run(&load, operate, async || {}), disturb).await;
        let (idle_until, Disturbed { from, until, figures }) = disturbed?;
        let samples = samples.into_inner();
        let end = (until - began).min(WARM_UP + 2 * half);
        // As much time as the disturbance took, or all that there is.
        let idle_from = idle_until.saturating_sub(end.saturating_sub(from - began)).max(WARM_UP);
        let idle = Stretch::of(&samples, idle_from, idle_until);
        let during = Stretch::of(&samples, from - began, end);
        let impact = Impact {
            idle_per_s: idle.per_s,
            idle_p999_ms: idle.p999_ms,
            during_per_s: during.per_s,
            during_p999_ms: during.p999_ms,
            failed_count: measured.failed,
            failure: measured.failure,
        };
        Ok(Repetition { impact, figures })
    }

    /// Waits until the cluster is settled.
    async fn wait_until_settled(&self) -> anyhow::Result<()> {
        let unsettled = self.cluster.unsettled(WITHIN, &mut |_| {}).await;
        if !unsettled.is_empty() {
            bail!("not quiet before the disturbance: {}", unsettled.join("; "));
        }
        Ok(())
    }
}

/// One operation.
#[derive(Clone, Copy, Debug)]
struct Sample {
    /// When it was due, since the load began.
    due: Duration,
    /// The time from then to its end. An operation that failed would have taken longer.
    latency: Duration,
    is_ok: bool,
}

/// The operations of a stretch of time.
struct Stretch {
    /// Operations that succeeded, in a second.
    per_s: f64,
    /// The 99.9th percentile of all latencies, in milliseconds.
    p999_ms: f64,
}

impl Stretch {
    fn of(samples: &[Sample], from: Duration, until: Duration) -> Self {
        let mut latencies = load::histogram();
        let mut succeeded = 0_u64;
        for sample in samples.iter().filter(|sample| (from..until).contains(&sample.due)) {
            latencies.saturating_record(sample.latency.as_nanos() as u64);
            succeeded += u64::from(sample.is_ok);
        }
        let per_s = succeeded as f64 / until.saturating_sub(from).as_secs_f64();
        Self { per_s, p999_ms: latencies.value_at_quantile(0.999) as f64 / 1e6 }
    }
}

impl Impact {
    /// The ratio of p99.9 during the disturbance to p99.9 before it; infinite if nothing succeeded
    /// meanwhile.
    pub fn ratio(&self) -> f64 {
        if self.during_per_s == 0.0 {
            f64::INFINITY
        } else {
            self.during_p999_ms / self.idle_p999_ms
        }
    }
}

/// The median ratio; of an even number the higher one in the middle.
fn median_ratio<'a>(impacts: impl Iterator<Item = &'a Impact>) -> f64 {
    let mut ratios: Vec<_> = impacts.map(Impact::ratio).collect();
    ratios.sort_by(f64::total_cmp);
    ratios.get(ratios.len() / 2).copied().unwrap_or(f64::NAN)
}

impl ImpactReport {
    fn new(
        args: &BenchArgs,
        operation: Operation,
        name: &'static str,
        figures: Figures,
        repetitions: Vec<Repetition>,
    ) -> Self {
        let ratio_median = median_ratio(repetitions.iter().map(|one| &one.impact));
        Self {
            operation: operation.name(),
            clients: args.clients as usize,
            rate: args.rate,
            figures,
            repetitions: [(name, repetitions)].into(),
            ratio_median,
            budget: BUDGET,
            budget_met: ratio_median <= BUDGET,
        }
    }

    /// A table with a line for each repetition, and the verdict.
    pub(super) fn table(&self) -> String {
        let mut table = String::new();
        for (name, repetitions) in &self.repetitions {
            let figures =
                repetitions.first().map(|one| self.figures.keys().chain(one.figures.keys()));
            let names = figures.into_iter().flatten().map(|name| name.replace('-', " "));
            // Writing to a string cannot fail.
            let _ = writeln!(
                table,
                "{name:<9} {:>7} {:>10} {:>10} {:>10} {:>10} {:>6}{}",
                "clients",
                "idle op/s",
                "p99.9 ms",
                "then op/s",
                "p99.9 ms",
                "ratio",
                names.map(|name| format!(" {name:>14}")).collect::<String>(),
            );
            for Repetition { impact, figures } in repetitions {
                let figures = self.figures.values().chain(figures.values());
                let _ = writeln!(
                    table,
                    "{:<9} {:>7} {:>10.0} {:>10.2} {:>10.0} {:>10.2} {:>6.2}{}",
                    self.operation,
                    self.clients,
                    impact.idle_per_s,
                    impact.idle_p999_ms,
                    impact.during_per_s,
                    impact.during_p999_ms,
                    impact.ratio(),
                    figures
                        .map(|figure| format!(" {:>14}", figure.to_string()))
                        .collect::<String>(),
                );
                if let Some(failure) = &impact.failure {
                    let _ = writeln!(table, "          {} failed: {failure}", impact.failed_count);
                }
            }
        }
        let met = if self.budget_met { "met" } else { "missed" };
        let _ = writeln!(table, "median ratio {:.2}, budget {BUDGET}: {met}", self.ratio_median);
        table
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Seconds(seconds) => write!(f, "{seconds:.2}"),
            Self::Name(name) => f.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests;
