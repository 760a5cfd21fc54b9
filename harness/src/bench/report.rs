//! Benchmark results, serialized as JSON or formatted as a table.

use std::{fmt::Write as _, time::Duration};

use cartwheel_traffic::load::{Measured, Operation, Outcome};
use serde::Serialize;
use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::bench::{BenchArgs, FaultReport};

/// All measurements of one run, and the arguments that matter for them.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Report {
    /// The number of nodes; `None` with `--against`.
    pub nodes: Option<u16>,
    /// The bucket.
    pub bucket: String,
    /// The number of items that this run put into each cart at first.
    pub items: u16,
    /// The same for removals.
    pub removals: u16,
    /// The number of keys.
    pub keys: u64,
    /// The exponent of their Zipf distribution; 0 for a uniform one.
    pub skew: f64,
    /// The percentage of each row's operations that are reads instead.
    pub reads_percent: u8,
    /// Whether the requests used strict quorums.
    pub strict: bool,
    /// The length of values; `None` if this run wrote none.
    pub value_bytes: Option<u64>,
    /// The number of processors of this machine, which the clients share with their own nodes.
    pub processors: usize,
    /// One row per operation and number of clients.
    pub rows: Vec<Row>,
    /// The results of `--http`.
    pub comparisons: Vec<Comparison>,
    /// The measurements around the fault of `--during`.
    pub during: Option<FaultReport>,
}

/// Throughput and latencies of one operation. Latencies are those of the operations that
/// succeeded, and `None` if none did.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Row {
    /// The clients' operation; `mix` with `--reads`.
    pub operation: &'static str,
    /// The number of clients.
    pub clients: usize,
    /// The number of operations due per second (open loop).
    pub rate: Option<u64>,
    /// The number of operations that succeeded per second.
    pub per_s: f64,
    /// The number of operations that succeeded.
    pub ok_count: u64,
    /// The number of operations that failed, in the warm-up too.
    pub failed_count: u64,
    /// The error of one of them.
    pub failure: Option<String>,
    /// The number of operations that were due, but found no free client within the time limit.
    pub unsent_count: u64,
    /// The number of requests that were also sent to a further node; `None` over HTTP.
    pub hedged_count: Option<u64>,
    /// Whether the latencies describe most of the load: see [`Measured::is_valid`].
    pub valid: bool,
    /// The median latency, in milliseconds.
    pub p50_ms: Option<f64>,
    /// The 99th percentile of latencies, in milliseconds.
    pub p99_ms: Option<f64>,
    /// The 99.9th percentile of latencies, in milliseconds.
    pub p999_ms: Option<f64>,
    /// The longest latency, in milliseconds.
    pub max_ms: Option<f64>,
    /// The CPU time of all nodes together for one operation, in microseconds; `None` where
    /// it is not measured.
    pub server_cpu_us: Option<f64>,
    /// The rows of the writes and of the reads of a mix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<Self>,
}

/// The separate measurements of the writes and the reads of a mix.
pub(super) struct Mix([(Operation, Measured); 2]);

impl Mix {
    /// Returns empty measurements, or `None` if the arguments ask for no mix.
    pub(super) fn new(args: &BenchArgs, write: Operation) -> Option<Self> {
        let part = |operation| (operation, Measured::new(args.time_limit));
        (args.reads > 0).then(|| Self([write, Operation::Get].map(part)))
    }

    pub(super) fn record(&mut self, operation: Operation, latency: Duration, outcome: &Outcome) {
        self.0[usize::from(operation == Operation::Get)].1.record(latency, outcome);
    }
}

impl Report {
    /// A report without measurements.
    pub(super) fn new(args: &BenchArgs) -> Self {
        Self {
            nodes: args.against.is_empty().then_some(args.nodes),
            bucket: args.bucket().to_owned(),
            items: args.items,
            removals: args.removals,
            keys: args.keys,
            skew: args.skew,
            reads_percent: args.reads,
            strict: args.strict,
            value_bytes: args.value_bytes(),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            rows: Vec::new(),
            comparisons: Vec::new(),
            during: None,
        }
    }

    /// Returns the first measurement that is not [valid](Row::valid). Of `--during`, only the
    /// phase before the fault is judged, because an outage is what the others measure.
    pub fn first_invalid(&self) -> Option<&Row> {
        let rounds = self.comparisons.iter().flat_map(|comparison| &comparison.rounds);
        let before = self.during.iter().map(|during| &during.phases[0].row);
        self.rows.iter().chain(rounds).chain(before).find(|row| !row.valid)
    }

    /// A table with a line for each measurement.
    pub fn table(&self) -> String {
        let nodes = self.nodes.map_or("a running cluster".to_owned(), |n| format!("{n} nodes"));
        let users = if self.nodes.is_some() { "clients and nodes" } else { "the clients" };
        let mut table = match &self.during {
            Some(during) => during.table(),
            None if self.comparisons.is_empty() => self.table_of_rows(),
            None => comparison_table(&self.comparisons),
        };
        table += &format!("{nodes}, {} keys in {}", self.keys, self.bucket);
        if self.skew > 0.0 {
            table += &format!(" with a skew of {}", self.skew);
        }
        if self.items + self.removals > 0 {
            table += &format!(", {} items and {} removals each", self.items, self.removals);
        }
        if self.reads_percent > 0 {
            table += &format!(", {}% reads", self.reads_percent);
        }
        if self.strict {
            table += ", strict quorums";
        }
        table.extend(self.value_bytes.map(|bytes| format!(", values of {bytes} bytes")));
        table + &format!("; {users} share {} processors", self.processors)
    }

    fn table_of_rows(&self) -> String {
        let mut table = format!(
            "{:<9} {:>7} {:>9} {:>8} {:>8} {:>8} {:>8} {:>10}\n",
            "", "clients", "ops/s", "p50 ms", "p99 ms", "p99.9 ms", "max ms", "CPU µs/op",
        );
        for row in &self.rows {
            let Row { operation, clients, per_s, .. } = row;
            let latencies = row.latency_cells();
            let cpu = cell(row.server_cpu_us, 1);
            table += &format!("{operation:<9} {clients:>7} {per_s:>9.0} {latencies} {cpu:>10}\n");
            table += &(row.part_lines() + &row.failure_lines());
        }
        table
    }
}

impl Row {
    /// `cpu` is the CPU time of all nodes together, if it is known.
    pub(super) fn new(
        args: &BenchArgs,
        operation: Operation,
        measured: &Measured,
        cpu: Option<Duration>,
    ) -> Self {
        let ok_count = measured.latencies.len();
        let per_operation = |cpu: Duration| cpu.as_secs_f64() * 1e6 / ok_count as f64;
        Self {
            operation: operation.name(),
            clients: args.clients as usize,
            rate: args.rate,
            per_s: measured.per_second(),
            ok_count,
            failed_count: measured.failed,
            failure: measured.failure.clone(),
            unsent_count: measured.unsent,
            hedged_count: None,
            valid: measured.is_valid(),
            p50_ms: measured.quantile_ms(0.5),
            p99_ms: measured.quantile_ms(0.99),
            p999_ms: measured.quantile_ms(0.999),
            max_ms: measured.quantile_ms(1.0),
            server_cpu_us: cpu.filter(|_| ok_count > 0).map(per_operation),
            parts: Vec::new(),
        }
    }

    /// Adds the rows of the parts, if this row is that of a mix.
    pub(super) fn with_parts(self, args: &BenchArgs, mix: Option<&Mix>) -> Self {
        let Some(Mix(parts)) = mix else { return self };
        let part = |(operation, measured): &(_, _)| Self::new(args, *operation, measured, None);
        Self { operation: "mix", parts: parts.iter().map(part).collect(), ..self }
    }

    /// Formats a table line for each part of a mix.
    pub(super) fn part_lines(&self) -> String {
        let line = |Self { operation, per_s, p50_ms, p99_ms, p999_ms, .. }: &Self| {
            let [p50, p99, p999] = [p50_ms, p99_ms, p999_ms].map(|ms| cell(*ms, 2));
            format!("          {operation}: {per_s:.0} ops/s, p50 {p50}, p99 {p99}, p99.9 {p999}\n")
        };
        self.parts.iter().map(line).collect()
    }

    /// Formats the four columns of latencies.
    pub(super) fn latency_cells(&self) -> String {
        let latencies = [self.p50_ms, self.p99_ms, self.p999_ms, self.max_ms];
        latencies.map(|latency| format!("{:>8}", cell(latency, 2))).join(" ")
    }

    /// Formats the table lines about failed, unsent and hedged requests, if there were any.
    pub(super) fn failure_lines(&self) -> String {
        let mut lines = String::new();
        if let Some(failure) = &self.failure {
            lines += &format!("          {} failed: {failure}\n", self.failed_count);
        }
        if self.unsent_count > 0 {
            lines += &format!("          {} not sent: all clients were busy\n", self.unsent_count);
        }
        if let Some(count @ 1..) = self.hedged_count {
            lines += &format!("          {count} hedged\n");
        }
        lines
    }
}

/// Formats a figure, or a dash if it was not measured.
fn cell(figure: Option<f64>, decimals: usize) -> String {
    figure.map_or_else(|| "-".to_owned(), |figure| format!("{figure:.decimals$}"))
}

/// One side's result for one operation.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Comparison {
    /// `cartwheel` or `http`.
    pub side: &'static str,
    /// Its rounds, the slowest first.
    pub rounds: Vec<Row>,
    /// Cartwheel's rate divided by this side's in the same round; the median over all rounds.
    pub ratio: f64,
}

impl Comparison {
    pub(super) fn new(side: &'static str, mut rounds: Vec<Row>, ours: &[Row]) -> Self {
        let rates = ours.iter().zip(&rounds).map(|(ours, its)| (ours.per_s, its.per_s));
        let ratio = median_ratio(rates);
        rounds.sort_by(|one, other| one.per_s.total_cmp(&other.per_s));
        Self { side, rounds, ratio }
    }
}

fn median_ratio(rates: impl Iterator<Item = (f64, f64)>) -> f64 {
    let mut ratios: Vec<f64> = rates.map(|(ours, its)| ours / its).collect();
    ratios.sort_by(f64::total_cmp);
    ratios[ratios.len() / 2]
}

/// Formats the median round of each comparison.
fn comparison_table(comparisons: &[Comparison]) -> String {
    let mut table =
        "          clients side          ops/s   p99 ms  CPU µs/op  cartwheel is\n".to_owned();
    for Comparison { side, rounds, ratio } in comparisons {
        let median = &rounds[rounds.len() / 2];
        let Row { operation, clients, rate, per_s, p99_ms, server_cpu_us, .. } = *median;
        let p99_ms = cell(p99_ms, 2);
        let cpu = cell(server_cpu_us, 0);
        // An open loop has the same throughput on both sides.
        let ratio = if rate.is_some() { "-".to_owned() } else { format!("{ratio:.2} ×") };
        let figures = format!("{per_s:>9.0} {p99_ms:>8} {cpu:>10} {ratio:>13}");
        // Writing to a string cannot fail.
        let _ = writeln!(table, "{operation:<9} {clients:>7} {side:<9} {figures}");
        table += &median.part_lines();
        table.extend(rounds.iter().map(Row::failure_lines));
    }
    table
}

/// The CPU time that these processes have used so far, user and system together; `None` if
/// there are none, or the system does not report it.
pub(super) fn cpu_time(pids: &[u32]) -> Option<Duration> {
    let pids: Vec<_> = pids.iter().copied().map(Pid::from_u32).collect();
    let mut system = System::new().ok()?;
    let cpu = ProcessRefreshKind::nothing().without_tasks().with_cpu();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&pids), false, cpu);
    let times_ms = pids.iter().map(|pid| Some(system.process(*pid)?.accumulated_cpu_time()));
    let time = Duration::from_millis(times_ms.sum::<Option<u64>>()?);
    (!pids.is_empty()).then_some(time)
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{cpu_time, median_ratio};

    #[test]
    fn cpu_time_advances() {
        let before = cpu_time(&[std::process::id()]).expect("our own");
        let began = Instant::now();
        while cpu_time(&[std::process::id()]).expect("our own") <= before {
            assert!(began.elapsed() < Duration::from_secs(60), "no time passes");
        }
        assert_eq!(cpu_time(&[]), None);
    }

    #[test]
    fn ratio_is_the_median_of_the_rounds() {
        let ratio = |ours: [f64; 3]| median_ratio(ours.into_iter().zip([100.0, 50.0, 100.0]));
        assert_eq!(ratio([75.0, 50.0, 10.0]), 0.75);
        assert_eq!(ratio([25.0, 50.0, 25.0]), 0.25);
    }
}
