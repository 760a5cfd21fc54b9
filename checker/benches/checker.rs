//! Checker speed: a cart history from file to verdict, and parsing of both history formats.
//!
//! The budget for one million operations is 10 s and 1 GiB. The benchmark prints the peak memory of
//! its first check, before criterion's analysis can raise it.

#![expect(clippy::print_stdout, reason = "criterion does not measure memory")]

mod generate;

use std::{cell::LazyCell, fs::File, io::BufWriter, path::Path, time::Duration};

use cartwheel_checker::{Verdict, cart, read_history, write_edn};
use criterion::{
    BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};

use crate::generate::Shape;

const MILLION: Shape =
    Shape { operations: 1_000_000, carts: 10_000, items: 11, processes: 50, seed: 1 };
const SMALL: Shape = Shape { operations: 20_000, carts: 200, items: 11, processes: 50, seed: 1 };

/// Returns this process's peak resident memory in MiB, where the system reports it.
fn peak_mib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmHWM:"))?;
    line.split_whitespace().nth(1)?.parse::<u64>().ok().map(|kib| kib / 1024)
}

fn create(path: &Path) -> BufWriter<File> {
    BufWriter::new(File::create(path).expect("a new file"))
}

fn check(path: &Path) {
    let results = cart::check_file(path);
    assert_eq!(results.valid, Verdict::Valid, "{:?}", results.error);
}

fn file_to_verdict(c: &mut Criterion) {
    // `cargo test` omits this flag, and criterion then only tests that the benchmark works.
    let shape = if std::env::args().any(|word| word == "--bench") { MILLION } else { SMALL };
    let dir = LazyCell::new(|| tempfile::tempdir().expect("a temporary directory"));
    let history = LazyCell::new(|| {
        let path = dir.path().join("history.jsonl");
        let written = generate::write(shape, create(&path)).expect("a history");
        check(&path);
        let per_read = written.shown as f64 / written.reads as f64;
        println!("{} events, {per_read:.1} items per read", written.events);
        peak_mib().inspect(|peak| println!("peak memory: {peak} MiB"));
        path
    });
    let mut group = c.benchmark_group("check/cart");
    group.sampling_mode(SamplingMode::Flat).measurement_time(Duration::from_secs(15));
    group.throughput(Throughput::Elements(shape.operations as u64));
    group.bench_function(BenchmarkId::from_parameter(shape.operations), |b| {
        let path = &*history;
        b.iter(|| check(path));
    });
    group.finish();
}

fn formats(c: &mut Criterion) {
    let histories = LazyCell::new(|| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let jsonl = dir.path().join("history.jsonl");
        generate::write(SMALL, create(&jsonl)).expect("a history");
        let events = read_history(&jsonl).expect("a valid history");
        write_edn(&events, &mut create(&jsonl.with_extension("edn"))).expect("a history");
        dir
    });
    let mut group = c.benchmark_group("read_history");
    group.sampling_mode(SamplingMode::Flat);
    group.throughput(Throughput::Elements(SMALL.operations as u64));
    for format in ["jsonl", "edn"] {
        group.bench_function(format, |b| {
            let path = histories.path().join("history").with_extension(format);
            b.iter(|| read_history(&path).expect("a valid history"));
        });
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(10)
        .nresamples(10_000)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(3));
    targets = file_to_verdict, formats
}
criterion_main!(benches);
