//! Live bytes: estimates the size of a node's records by partition and replication factor.
//!
//! An engine's size on disk includes dead space, and does not say which partitions hold the data.
//! Within a partition and bucket, keys are ordered by 16 bits of their hash, so the start of each
//! such range is a uniform sample. The sample doubles until it is complete or the time is up.
//! Partitions that even the first sample has not reached by then count as average.
//!
//! A partition that is still arriving is not a uniform sample of anything, so only the bytes that
//! were read count for it.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_driver::storage::{engine_key, rows::Rows};
use cartwheel_protocol::{
    bucket::BucketName,
    id::NodeId,
    key::{Key, Partition, RecordKey},
    view::View,
};

use crate::engine::{Engine, EngineError};

/// The number of values of the hash bits that order a bucket's keys.
const HASHES: u64 = 1 << 16;
/// The expected size of the first sample, in bytes.
const FIRST_SAMPLE_BYTES: u64 = 16 << 20;
/// The time after which sampling stops.
const SAMPLE_FOR: Duration = Duration::from_secs(1);
/// The number of partitions per replication factor that are sampled however long it takes.
const MIN_PARTITIONS: usize = 64;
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
/// the result to all keys. The replication factors share the time.
fn sample(
    engine: &dyn Engine,
    me: NodeId,
    view: &View,
    first: u64,
    duration: Duration,
) -> Result<BTreeMap<(u32, u8), u64>, EngineError> {
    let mut sizes = BTreeMap::new();
    let factors = view.layout().sizes();
    for &n in &factors {
        let began = Instant::now();
        let is_late = || began.elapsed() >= duration / factors.len() as u32;
        let is_complete = |partition: &Partition| view.owners(*partition, n).contains(&me);
        let mut owned = Vec::from_iter(view.partitions().iter().filter(|of| view.owns(me, *of, n)));
        owned.sort_by_key(|partition| !is_complete(partition));
        let mut estimates = BTreeMap::new();
        let mut sampled = vec![0; owned.len()];
        let mut hashes = 0..first;
        'sampling: while !hashes.is_empty() {
            for (partition, bytes) in owned.iter().zip(&mut sampled) {
                if estimates.len() >= MIN_PARTITIONS.min(owned.len()) && is_late() {
                    break 'sampling;
                }
                for bucket in view.layout().live_buckets().filter(|bucket| bucket.n == n) {
                    let from = bound(*partition, &bucket.name, hashes.start);
                    let until = bound(*partition, &bucket.name, hashes.end);
                    *bytes += range_bytes(engine, from, &until)?;
                }
                estimates.insert(*partition, *bytes * HASHES / hashes.end);
            }
            hashes = hashes.end..HASHES.min(2 * hashes.end);
        }
        estimates.retain(|partition, _| is_complete(partition));
        let mean = estimates.values().sum::<u64>() / estimates.len().max(1) as u64;
        for (partition, read) in owned.iter().zip(sampled) {
            let otherwise = if is_complete(partition) { mean } else { read };
            sizes.insert((partition.0, n), *estimates.get(partition).unwrap_or(&otherwise));
        }
    }
    Ok(sizes)
}

/// Returns the engine key at which a bucket's keys with hash bits from `hash` upwards begin.
fn bound(partition: Partition, bucket: &BucketName, hash: u64) -> Bytes {
    let at = |bits| RecordKey { partition, key: Key::start_of(bucket.clone(), bits) };
    engine_key(&u16::try_from(hash).map_or_else(|_| at(0).after_bucket(), at))
}

/// Sums the rows of the records in `from..until`. An unreadable value counts as empty.
fn range_bytes(engine: &dyn Engine, mut from: Bytes, until: &[u8]) -> Result<u64, EngineError> {
    let mut bytes = 0;
    loop {
        let page = engine.scan(&from, Some(until), PAGE)?;
        for (key, value) in &page {
            let main = value.as_deref().unwrap_or_default();
            let rows = Rows::describe(key, main);
            bytes += rows.map_or(key.len() + main.len(), |rows| rows.stored_bytes()) as u64;
        }
        let Some((last, _)) = page.get(PAGE - 1) else { return Ok(bytes) };
        from = [last.as_ref(), &[0]].concat().into();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cartwheel_protocol::{
        bucket::{Bucket, Kind},
        id::Zone,
        key::Partitions,
        ring::{Command, Layout, Member},
        view::Change,
    };

    use super::*;
    use crate::engine::{Batch, MemoryEngine};

    const ME: NodeId = NodeId(1);

    /// Returns a store whose values have `value_bytes` in each partition, its view, and the true
    /// sizes of what [`ME`] owns.
    fn store(
        partitions: u32,
        value_bytes: fn(u32) -> u32,
    ) -> (MemoryEngine, View, BTreeMap<(u32, u8), u64>) {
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
            Partitions::new(partitions).expect("a power of two"),
            buckets.clone(),
        );
        let view = View::new(Arc::new(layout.expect("a layout")));
        let mut batch = Batch::new();
        let mut expected: BTreeMap<(u32, u8), u64> = BTreeMap::new();
        for bucket in &buckets {
            for number in 0..8_000_u32 {
                let key = view.place(Key::new(bucket.name.clone(), number.to_be_bytes()));
                let stored = engine_key(&key);
                let value = vec![0; value_bytes(key.partition.0) as usize];
                if view.owns(ME, key.partition, bucket.n) {
                    let bytes = (stored.len() + value.len()) as u64;
                    *expected.entry((key.partition.0, bucket.n)).or_default() += bytes;
                }
                batch.write(stored, Some(value.into()));
            }
        }
        let engine = MemoryEngine::new();
        engine.commit(batch).expect("the engine is in memory");
        (engine, view, expected)
    }

    #[test]
    fn owned_records_are_measured_exactly_or_from_a_sample() {
        let (engine, view, expected) = store(4, |partition| 100 * partition);
        let measured =
            |first, duration| sample(&engine, ME, &view, first, duration).expect("a scan");
        assert_eq!(estimate(&engine, ME, &view).expect("a scan"), expected);
        assert_eq!(measured(3, Duration::MAX), expected);
        let sampled = measured(HASHES / 4, Duration::ZERO);
        assert_ne!(sampled, expected, "only a quarter is read");
        for (replica, bytes) in expected {
            assert!(sampled[&replica].abs_diff(bytes) < bytes / 8, "{sampled:?}, not {bytes}");
        }
    }

    #[test]
    fn partitions_that_are_not_reached_in_time_count_as_average() {
        let (engine, view, expected) = store(256, |_| 100);
        let sampled = sample(&engine, ME, &view, HASHES, Duration::ZERO).expect("a scan");
        assert_ne!(sampled, expected, "only the first partitions are read");
        assert!(sampled.keys().eq(expected.keys()));
        let total: u64 = expected.values().sum();
        assert!(sampled.values().sum::<u64>().abs_diff(total) < total / 20, "{sampled:?}");
    }

    #[test]
    fn partitions_that_are_still_arriving_are_not_extrapolated() {
        let (engine, view, old) = store(256, |_| 100);
        let next = view.layout().step(&[Command::Leave(NodeId(4))], false).expect("a valid change");
        let joint = view.joint(1, Arc::new(next), Change::default(), view.reaped());
        let arriving = |duration| {
            let mut sizes = sample(&engine, ME, &joint, HASHES / 4, duration).expect("a scan");
            sizes.retain(|replica, _| !old.contains_key(replica));
            sizes.values().sum::<u64>()
        };
        assert_eq!(arriving(Duration::ZERO), 0, "none of them was read");
        assert!(arriving(Duration::MAX) > 0);
    }
}
