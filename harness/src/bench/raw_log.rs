//! The baseline of writes: appends to a raw log on the same disk.

use std::{
    io,
    path::Path,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};

use anyhow::Context;

use crate::bench::BenchArgs;

/// A raw log that is open: appends durably, from any thread.
pub type Append = Box<dyn Fn(&[u8]) -> io::Result<()> + Send + Sync>;
/// Opens a raw log at a path.
pub type Baseline<'a> = &'a dyn Fn(&Path) -> io::Result<Append>;

/// The longest time that the baseline is measured.
const MAX_DURATION: Duration = Duration::from_secs(5);

/// Measures the appends in a second of this many writers.
pub(super) fn measure(
    args: &BenchArgs,
    writers: u64,
    baseline: Baseline<'_>,
    path: &Path,
) -> anyhow::Result<f64> {
    let append = baseline(path).context("the raw log")?;
    let ends = AtomicBool::new(false);
    let appends = AtomicU64::new(0);
    let value = vec![0x5a; args.value_bytes as usize];
    let began = Instant::now();
    let written = thread::scope(|scope| {
        let writer = || {
            while !ends.load(Ordering::Relaxed) {
                append(&value)?;
                appends.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        };
        let writers: Vec<_> = (0..writers).map(|_| scope.spawn(writer)).collect();
        thread::sleep(Duration::from_secs(args.time).min(MAX_DURATION));
        ends.store(true, Ordering::Relaxed);
        let join = |writer: ScopedJoinHandle<'_, io::Result<()>>| {
            writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        writers.into_iter().try_for_each(join)
    });
    written.context("the raw log")?;
    std::fs::remove_file(path).context("the raw log")?;
    Ok(appends.load(Ordering::Relaxed) as f64 / began.elapsed().as_secs_f64())
}
