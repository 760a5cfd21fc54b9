//! Counts per operation that do not depend on the machine: allocations, bytes and messages.
//!
//! Real shards run on one thread, from the decoding of a request to the encoding of its response,
//! with their queues, caches, commits and encoded messages. The threads, their inboxes and the
//! disk engines are left out, because their work depends on timing.
//!
//! `cargo bench` reports the counts through criterion. `cargo test --bench counts` is the gate: it
//! compares them with `baseline.txt`, which `UPDATE_GOLDENFILES=1` regenerates.

#![expect(clippy::print_stdout, reason = "the gate prints its table")]

mod cluster;
mod count;
mod workloads;

use std::{env, fs, hint::black_box, process::ExitCode, time::Duration};

use criterion::{BatchSize, Criterion, SamplingMode, measurement::Measurement};

use crate::{
    cluster::Cluster,
    count::Count,
    workloads::{Run, WORKLOADS},
};

const BASELINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/counts/baseline.txt");
const REGENERATE: &str = "UPDATE_GOLDENFILES=1 cargo test --bench counts";
/// The largest difference from the baseline that passes. A gain counts too, because a stale
/// baseline would hide a later regression.
const TOLERANCE: f64 = 0.05;
/// The largest difference in allocations that passes, however many an operation makes.
const TOLERANCE_ALLOCATIONS: f64 = 5.0;

/// The counts of one workload, in the order of [`Count::ALL`].
type Row = [f64; Count::ALL.len()];

fn main() -> ExitCode {
    if env::args().any(|argument| argument == "--bench") {
        report();
        return ExitCode::SUCCESS;
    }
    let rows = WORKLOADS.map(|(name, setup)| (name, measure(setup())));
    let table = table(&rows);
    print!("{table}");
    if env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1") {
        fs::write(BASELINE, table).expect("the baseline is writable");
    }
    let mut has_failed = false;
    for (name, row) in rows {
        for (count, before, now) in differences(name, row) {
            has_failed = true;
            let percent = 100.0 * (now / before - 1.0);
            println!("FAILED: {name}: {} {before} -> {now:.3} ({percent:+.1}%)", count.name());
        }
    }
    if has_failed {
        println!("If that is intended, run {REGENERATE}");
        return ExitCode::FAILURE;
    }
    assert_fails_puts(Count::BytesSent, "sending the object once more", |cluster| {
        cluster.repeats_next_message = true;
    });
    assert_fails_puts(Count::Allocations, "six more allocations", |_| {
        (0..6).for_each(|number| drop(black_box(Box::new(number))));
    });
    println!("All counts match the baseline within their tolerance.");
    ExitCode::SUCCESS
}

/// Runs the workloads under criterion, whose statistics expect times. It rejects a zero, so such
/// counts are left to the gate. Its t-test divides by the variance, and so calls any difference
/// between exact counts "no change"; it therefore gets a baseline that never exists.
fn report() {
    for (column, count) in Count::ALL.into_iter().enumerate() {
        let mut criterion = Criterion::default()
            .with_measurement(count)
            .sample_size(10)
            .nresamples(2_000)
            .warm_up_time(Duration::from_millis(1))
            .measurement_time(Duration::from_millis(500))
            .configure_from_args()
            .retain_baseline("never-saved".to_owned(), false)
            .without_plots();
        let mut group = criterion.benchmark_group(format!("counts/{}", count.name()));
        group.sampling_mode(SamplingMode::Flat);
        for (name, setup) in WORKLOADS.into_iter().filter(|(name, _)| baseline(name)[column] > 0.0)
        {
            group.bench_function(name, |bencher| {
                bencher.iter_batched_ref(setup, |run| run(), BatchSize::PerIteration);
            });
        }
        group.finish();
    }
}

fn measure(mut run: Run) -> Row {
    let starts = Count::ALL.map(|count| (count, count.start()));
    run();
    starts.map(|(count, start)| count.end(start))
}

fn table(rows: &[(&str, Row)]) -> String {
    let line = |name: &str, cells: [String; Count::ALL.len()]| {
        format!("{name:<20}{}\n", cells.map(|cell| format!("{cell:>14}")).concat())
    };
    let header = line("per operation", Count::ALL.map(|count| count.name().to_owned()));
    let lines = rows.iter().map(|(name, row)| line(name, row.map(|value| format!("{value:.3}"))));
    header + &lines.collect::<String>()
}

/// Reads a workload's row of the baseline.
fn baseline(name: &str) -> Row {
    let text = fs::read_to_string(BASELINE).expect("the baseline is readable");
    let cells = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    let values = cells.and_then(|cells| {
        let values: Result<Vec<f64>, _> = cells.split_whitespace().map(str::parse).collect();
        values.ok()?.try_into().ok()
    });
    values.unwrap_or_else(|| panic!("{BASELINE} has no valid row for {name}; run {REGENERATE}"))
}

/// Returns the counts that are out of tolerance, each with its baseline and its present value.
fn differences(name: &str, row: Row) -> impl Iterator<Item = (Count, f64, f64)> {
    let tolerance = |count, before: f64| match count {
        Count::Allocations => TOLERANCE_ALLOCATIONS.min(TOLERANCE * before),
        Count::BytesSent | Count::BytesStored | Count::Messages => TOLERANCE * before,
    };
    let all = Count::ALL.into_iter().zip(baseline(name)).zip(row);
    all.map(|((count, before), now)| (count, before, now))
        .filter(move |(count, before, now)| (now - before).abs() > tolerance(*count, *before))
}

/// Checks that the gate can fail: puts that each commit this `waste` must exceed their baseline.
fn assert_fails_puts(expected: Count, what: &str, waste: fn(&mut Cluster)) {
    let mut differences = differences("put", measure(workloads::puts(workloads::encode, waste)));
    assert!(
        differences.any(|(count, before, now)| count == expected && now > before),
        "the gate misses {what} per put; if puts have become cheaper, run {REGENERATE}"
    );
}
