//! Durable writes through the committer and the engine.
//!
//! Each iteration is one durable write from each of the concurrent writers. The stores are in the
//! temporary directory (`TMPDIR`).

use std::{
    cell::LazyCell,
    hint::black_box,
    path::Path,
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_allocator as _;
use cartwheel_node::{
    EngineKind,
    committer::{Commit, CommitSender, Committer, Config, ShardId, Watermarks, Write},
    engine::{self, Replaced, checksum},
};
use criterion::{
    BenchmarkId, Criterion, SamplingMode, Throughput, criterion_group, criterion_main,
};

/// Value size in bytes, and number of concurrent writers.
const CASES: [(usize, u16); 5] = [(100, 1), (100, 64), (4 << 10, 64), (64 << 10, 64), (1 << 20, 1)];
/// Number of keys that each writer overwrites in rotation.
const KEYS: u64 = 100;
/// A value is stamped with its step number every this many bytes, so that every chunk changes.
const STAMPED_BYTES: usize = 4096;

/// Stands in for a shard: writes one record per step and waits until it is durable.
struct Writer {
    shard: ShardId,
    step: u64,
    sender: CommitSender,
    woken: Receiver<u64>,
    watermarks: Arc<Watermarks>,
    value: Vec<u8>,
}

impl Writer {
    fn write(&mut self) {
        self.step += 1;
        // Unchanged entries are not rewritten, so modify every part of the value.
        for part in self.value.chunks_mut(STAMPED_BYTES) {
            part[..8].copy_from_slice(&self.step.to_be_bytes());
        }
        let mut key = vec![1];
        key.extend_from_slice(&self.shard.0.to_be_bytes());
        key.extend_from_slice(&(self.step % KEYS).to_be_bytes());
        let sealed = checksum::seal(&key, black_box(&self.value));
        let replaced = Replaced::AtMost(sealed.len());
        let writes = vec![Write { key: Bytes::from(key), value: Some(sealed), replaced }];
        self.sender
            .send(Commit { shard: self.shard, step: self.step, writes, dead_bytes: 0 })
            .expect("it runs");
        while self.watermarks.take(self.shard) < self.step {
            self.woken.recv().expect("the committer runs");
        }
    }
}

fn start(kind: EngineKind, dir: &Path, count: u16, bytes: usize) -> (Committer, Vec<Writer>) {
    let engine =
        engine::open(kind, &dir.join("store"), &engine::Options::default()).expect("a new store");
    let (wakers, woken): (Vec<Mutex<Sender<u64>>>, Vec<Receiver<u64>>) = (0..count)
        .map(|_| {
            let (sender, receiver) = channel();
            (Mutex::new(sender), receiver)
        })
        .unzip();
    let wake = move |shard: ShardId, step| {
        let waker = wakers[usize::from(shard.0)].lock().expect("no writer panics");
        // The writer may have exited already.
        let _ended = waker.send(step);
    };
    let watermarks = Arc::new(Watermarks::new(count.into(), Box::new(wake)));
    let fail = Box::new(|error| panic!("the disk of the bench failed: {error}"));
    let committer =
        Committer::spawn(engine, watermarks.clone(), Config::default(), fail).expect("a thread");
    let writers = woken
        .into_iter()
        .zip(0..)
        .map(|(woken, shard)| Writer {
            shard: ShardId(shard),
            step: 0,
            sender: committer.sender(),
            woken,
            watermarks: watermarks.clone(),
            value: vec![7; bytes],
        })
        .collect();
    (committer, writers)
}

/// Runs `rounds` writes on each writer concurrently, and returns the elapsed time.
fn timed(writers: &mut [Writer], rounds: u64) -> Duration {
    let began = Instant::now();
    thread::scope(|scope| {
        for writer in writers {
            scope.spawn(move || (0..rounds).for_each(|_| writer.write()));
        }
    });
    began.elapsed()
}

fn commit(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("commit");
    group.sampling_mode(SamplingMode::Flat);
    for engine in EngineKind::ON_DISK {
        for (bytes, count) in CASES {
            group.throughput(Throughput::ElementsAndBytes {
                elements: u64::from(count),
                bytes: u64::from(count) * bytes as u64,
            });
            let id = BenchmarkId::new(engine.to_string(), format!("{bytes} B, {count} writers"));
            let dir = LazyCell::new(|| tempfile::tempdir().expect("a temporary directory"));
            let mut started = None;
            group.bench_function(id, |bencher| {
                let (_, writers) =
                    started.get_or_insert_with(|| start(engine, dir.path(), count, bytes));
                bencher.iter_custom(|rounds| timed(writers, rounds));
            });
            if let Some((committer, writers)) = started {
                drop(writers);
                committer.join();
            }
        }
    }
    group.finish();
}

criterion_group! {
    name = benches;
    config = Criterion::default()
        .sample_size(10)
        .nresamples(10_000)
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2));
    targets = commit
}
criterion_main!(benches);
