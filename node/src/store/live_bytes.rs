//! Live bytes: estimates the size of a node's records by partition and replication factor.
//!
//! An engine's size on disk includes dead space, and does not say which partitions hold the data.
//! Within a partition and bucket, keys are ordered by 16 bits of their hash, so the start of each
//! such range is a uniform sample. The sample doubles until it is complete or the time is up.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_protocol::{
    id::NodeId,
    key::{Key, RecordKey},
    view::View,
};

use super::engine_key;
use crate::engine::{Engine, EngineError};

/// The number of values of the hash bits that order a bucket's keys.
const HASHES: u64 = 1 << 16;
/// The expected size of the first sample, in bytes. A smaller store is measured exactly.
const FIRST_SAMPLE_BYTES: u64 = 16 << 20;
/// The time after which the sample is not doubled again.
const SAMPLE_FOR: Duration = Duration::from_millis(500);
/// The number of records in memory at a time.
const PAGE: usize = 8;

/// Estimates the bytes of keys and records in each partition replica that `me` owns in `view`, by
/// partition and replication factor. Hints and deleted buckets do not count. Blocks for up to about
/// a second.
pub(crate) fn estimate(
    engine: &dyn Engine,
    me: NodeId,
    view: &View,
) -> Result<BTreeMap<(u32, u8), u64>, EngineError> {
    let first = FIRST_SAMPLE_BYTES * HASHES / engine.size_bytes()?.max(1);
    sample(engine, me, view, first.clamp(1, HASHES), SAMPLE_FOR)
}

/// Reads the keys whose hash bits are below `first`, widens that range for `duration`, and scales
/// the result to all keys.
fn sample(
    engine: &dyn Engine,
    me: NodeId,
    view: &View,
    first: u64,
    duration: Duration,
) -> Result<BTreeMap<(u32, u8), u64>, EngineError> {
    let began = Instant::now();
    let mut sizes = BTreeMap::new();
    let mut hashes = 0..first;
    loop {
        for partition in view.partitions().iter() {
            let buckets = view.layout().live_buckets();
            for bucket in buckets.filter(|bucket| view.owns(me, partition, bucket.n)) {
                let at =
                    |bits| RecordKey { partition, key: Key::start_of(bucket.name.clone(), bits) };
                let bound = |hash| {
                    engine_key(&u16::try_from(hash).map_or_else(|_| at(0).after_bucket(), at))
                };
                let bytes = range_bytes(engine, bound(hashes.start), &bound(hashes.end))?;
                *sizes.entry((partition.0, bucket.n)).or_default() += bytes;
            }
        }
        if hashes.end == HASHES || began.elapsed() >= duration {
            sizes.values_mut().for_each(|bytes| *bytes = *bytes * HASHES / hashes.end);
            return Ok(sizes);
        }
        hashes = hashes.end..HASHES.min(2 * hashes.end);
    }
}

/// Sums the keys and values in `from..until`. An unreadable value counts as empty.
fn range_bytes(engine: &dyn Engine, mut from: Bytes, until: &[u8]) -> Result<u64, EngineError> {
    let mut bytes = 0;
    loop {
        let page = engine.scan(&from, Some(until), PAGE)?;
        for (key, value) in &page {
            bytes += (key.len() + value.as_ref().map_or(0, Bytes::len)) as u64;
        }
        let Some((last, _)) = page.get(PAGE - 1) else { return Ok(bytes) };
        from = [last.as_ref(), &[0]].concat().into();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cartwheel_protocol::{
        bucket::{Bucket, BucketName, Kind},
        id::Zone,
        key::Partitions,
        layout::{Layout, Member},
    };

    use super::*;
    use crate::engine::{Batch, MemoryEngine};

    #[test]
    fn owned_records_are_measured_exactly_or_from_a_sample() {
        let me = NodeId(1);
        let member = |id| Member {
            id: NodeId(id),
            name: "n".into(),
            address: "127.0.0.1:1".into(),
            zone: Zone("z1".into()),
            weight: 1,
        };
        let bucket =
            |name, n| Bucket::new(BucketName::new(name).expect("a valid name"), Kind::Register, n);
        let buckets = [bucket("a", 3), bucket("a1", 1), bucket("b", 3)];
        let layout = Layout::form(
            (1..=4).map(member),
            Partitions::new(4).expect("a power of two"),
            buckets.clone(),
        );
        let view = View::new(Arc::new(layout.expect("a layout")));
        let mut batch = Batch::new();
        let mut expected: BTreeMap<(u32, u8), u64> = BTreeMap::new();
        for bucket in &buckets {
            for number in 0..8_000_u32 {
                let key = view.place(Key::new(bucket.name.clone(), number.to_be_bytes()));
                let stored = engine_key(&key);
                let value = vec![0; 100 * key.partition.0 as usize];
                if view.owns(me, key.partition, bucket.n) {
                    let bytes = (stored.len() + value.len()) as u64;
                    *expected.entry((key.partition.0, bucket.n)).or_default() += bytes;
                }
                batch.write(stored, Some(value.into()));
            }
        }
        let engine = MemoryEngine::new();
        engine.commit(batch).expect("the engine is in memory");

        assert_eq!(estimate(&engine, me, &view).expect("the engine is in memory"), expected);
        assert_eq!(
            sample(&engine, me, &view, 3, Duration::MAX).expect("the engine is in memory"),
            expected
        );
        let sampled = sample(&engine, me, &view, HASHES / 4, Duration::ZERO)
            .expect("the engine is in memory");
        assert_ne!(sampled, expected, "only a quarter is read");
        for (replica, bytes) in expected {
            assert!(sampled[&replica].abs_diff(bytes) < bytes / 8, "{sampled:?}, not {bytes}");
        }
    }
}
