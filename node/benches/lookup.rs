//! Reads of single keys in stores that have outgrown their memory, as a put makes at each owner.
//!
//! An iteration is one read. The stores are in the temporary folder, and so in the system's cache.

use std::hint::black_box;

use bytes::Bytes;
use cartwheel_node::{
    config::EngineKind,
    engine::{self, Batch, Options, checksum},
};
use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use xxhash_rust::xxh3::xxh3_64;

const KEYS: u64 = 1_000_000;
const KEYS_IN_BATCH: u64 = 10_000;
/// As long as the record of a value of 100 bytes.
const RECORD: [u8; 162] = [7; 162];

/// A key that begins with a hash, as those of records do.
fn key(number: u64) -> Bytes {
    format!("{:08x} key {number}", xxh3_64(&number.to_be_bytes()) as u32).into()
}

fn lookup(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("lookup");
    for (name, kind) in [("fjall", EngineKind::Fjall), ("sled", EngineKind::Sled)] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let options = Options { cache_bytes: 32 << 20, ..Options::default() };
        let store = engine::open(kind, &folder.path().join("store"), &options).expect("a store");
        for first in (0..KEYS).step_by(KEYS_IN_BATCH as usize) {
            let mut batch = Batch::new();
            for key in (first..first + KEYS_IN_BATCH).map(key) {
                batch.write(key.clone(), Some(checksum::seal(&key, &RECORD)));
            }
            store.commit(batch).expect("the disk takes it");
        }
        for (which, numbers) in [("present", 0..KEYS), ("absent", KEYS..2 * KEYS)] {
            let expected = (numbers.start < KEYS).then_some(&RECORD[..]);
            let mut keys = numbers.cycle().map(key);
            group.bench_function(BenchmarkId::new(name, which), |bencher| {
                bencher.iter(|| {
                    let key = keys.next().expect("the keys go round");
                    let sealed = store.read(black_box(&key)).expect("it is read");
                    let found = sealed.as_ref().and_then(|sealed| sealed.get(..RECORD.len()));
                    assert_eq!(found, expected);
                });
            });
        }
    }
    group.finish();
}

criterion_group!(benches, lookup);
criterion_main!(benches);
