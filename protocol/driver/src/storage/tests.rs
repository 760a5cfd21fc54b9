//! Tests of a shard's reads, writes and scans of records that have one row.

use cartwheel_protocol::{
    bucket::BucketName,
    id::{Incarnation, NodeId},
    key::Key,
    record::HintTargets,
    vector_clock::{Actor, Dot, VersionVector},
    view::ViewId,
};

use super::*;
use crate::engine::{Replaced, testing::TestEngine};

const SHARDS: u16 = 3;

fn key(partition: u32, name: &str) -> RecordKey {
    let bucket = BucketName::new("default").expect("a name");
    RecordKey { partition: Partition(partition), key: Key::new(bucket, name.as_bytes()) }
}

fn record(counter: u64) -> Record {
    let own = Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter };
    let hint_targets = HintTargets::new(ViewId::of_layout(1), [NodeId(2)]);
    Record { own: Some(own), hint_targets, ..Record::default() }
}

fn object(counter: u64) -> Object {
    Object::from_parts(VersionVector::from_dots(record(counter).own), Vec::new(), Vec::new())
}

fn storage(shard: u16, cache_bytes: u64) -> ShardStorage {
    ShardStorage::new(ShardId(shard), SHARDS, &Limits { cache_bytes, ..Limits::default() })
}

/// Commits the writes of the step to the engine.
fn commit(engine: &TestEngine, storage: &mut ShardStorage) {
    storage.end_step();
    let commit = storage.take_commit().expect("a step has ended");
    commit.writes.into_iter().for_each(|write| engine.set(&write.key, write.value));
    storage.trim(commit.step);
}

#[test]
fn a_record_is_read_back_before_and_after_its_commit() {
    let engine = TestEngine::default();
    let mut storage = storage(1, 0);
    assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Absent);
    storage.over(&engine).write(key(1, "k"), Some(record(5)));
    assert!(storage.has_written());
    assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Found(record(5)));
    commit(&engine, &mut storage);
    assert!(!storage.has_written());
    assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Found(record(5)));
    storage.over(&engine).write(key(1, "k"), None);
    assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Absent);
}

#[test]
fn remembered_digest_is_returned_only_for_its_own_object() {
    let engine = TestEngine::default();
    let mut storage = storage(1, 1 << 20);
    let mut records = storage.over(&engine);
    let key = key(1, "k");
    for stored in [1, 2] {
        records.write(key.clone(), Some(Record { object: object(stored), ..Record::default() }));
        for asked in [1, 2, 1, 2].map(object) {
            assert_eq!(records.digest(&key, &asked), asked.digest(&key.key));
        }
    }
}

#[test]
fn digest_of_an_uncached_record_is_known_until_it_is_written_marked_or_found_corrupt() {
    let engine = TestEngine::default();
    // No record fits into this cache.
    let mut storage = storage(1, 1 << 10);
    let key = key(1, "k");
    let store = |storage: &mut ShardStorage, counter, corrupt| {
        let record = Record { object: object(counter), corrupt, ..Record::default() };
        storage.over(&engine).write(key.clone(), Some(record));
        let digest = storage.over(&engine).digest(&key, &object(counter));
        commit(&engine, storage);
        digest
    };

    let first = store(&mut storage, 1, None);
    assert!(storage.has_digest(&key, first) && !storage.is_in_memory(&key));
    let other = storage.over(&engine).digest(&key, &object(2));
    assert!(!storage.has_digest(&key, other), "it is not the stored object");

    storage.over(&engine).write(key.clone(), None);
    assert!(!storage.has_digest(&key, first) && !storage.has_digest(&key, Digest(0)));

    let marked = store(&mut storage, 2, Some(ViewId::of_layout(1)));
    assert!(!storage.has_digest(&key, marked));

    let last = store(&mut storage, 3, None);
    assert!(storage.has_digest(&key, last));
    engine.set(&engine_key(&key), Some(Bytes::from_static(b"garbage")));
    storage.over(&engine).scan(&key, None, 1);
    assert!(!storage.has_digest(&key, last));
}

#[test]
fn shrunk_and_removed_records_count_as_dead_bytes_whatever_was_read_before() {
    let size = |record: &Record| {
        let value = format::encode_record(record).len() + checksum::SEAL_BYTES;
        (engine_key(&key(1, "k")).len() + value) as u64
    };
    let large = record(5);
    let small = Record::default();
    assert!(size(&large) > size(&small));
    for (cache_bytes, read) in [(0, "k"), (1 << 20, "k"), (0, "other")] {
        let engine = TestEngine::default();
        let mut storage = storage(1, cache_bytes);
        for (written, dead_bytes) in [
            (Some(&large), 0),
            (Some(&large), 0),
            (Some(&small), size(&large) - size(&small)),
            (None, size(&small)),
            (None, 0),
        ] {
            storage.over(&engine).read(&key(1, read));
            storage.over(&engine).write(key(1, "k"), written.cloned());
            storage.end_step();
            let commit = storage.take_commit().expect("a step has ended");
            assert_eq!(commit.dead_bytes, dead_bytes, "{read}, {written:?}");
        }
    }
}

#[test]
fn write_claims_the_size_of_the_previous_write_and_nothing_about_a_corrupt_record() {
    let at = engine_key(&key(1, "k"));
    for (cache_bytes, read) in [(0, "k"), (1 << 20, "k"), (0, "other")] {
        let engine = TestEngine::default();
        engine.set(&at, Some(Bytes::from_static(b"a corrupt record")));
        let mut storage = storage(1, cache_bytes);
        let mut expected = Replaced::Unknown;
        for written in [Some(record(5)), Some(Record::default()), None, Some(record(6))] {
            storage.over(&engine).read(&key(1, read));
            storage.over(&engine).write(key(1, "k"), written);
            storage.end_step();
            let write = storage.take_commit().expect("a step has ended").writes.remove(0);
            assert_eq!(write.replaced, expected, "{cache_bytes}, {read}");
            expected = Replaced::AtMost(write.value.map_or(0, |value| at.len() + value.len()));
        }
    }
}

#[test]
fn read_reports_the_same_size_with_and_without_the_cache() {
    for cache_bytes in [0, 1 << 20] {
        let engine = TestEngine::default();
        let mut storage = storage(1, cache_bytes);
        storage.over(&engine).write(key(1, "k"), Some(record(5)));
        storage.end_step();
        let commit = storage.take_commit().expect("a step has ended");
        let records = storage.over(&engine);
        records.read(&key(1, "k"));
        assert_eq!(records.read_bytes(), commit.bytes(), "{cache_bytes}");
    }
}

#[test]
fn cache_is_write_through_and_scans_still_detect_corruption() {
    let engine = TestEngine::default();
    let mut storage = storage(1, 1 << 20);
    for written in [Some(record(5)), None, Some(record(6)), Some(record(7))] {
        storage.over(&engine).write(key(1, "k"), written.clone());
        commit(&engine, &mut storage);
        assert_eq!(
            storage.over(&engine).read(&key(1, "k")),
            written.map_or(Stored::Absent, Stored::Found)
        );
    }
    engine.set(&engine_key(&key(1, "k")), Some(Bytes::from_static(b"garbage")));
    assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Found(record(7)));
    assert_eq!(storage.over(&engine).scan(&key(1, "k"), None, 1), [(key(1, "k"), Stored::Corrupt)]);
    assert_eq!(
        storage.over(&engine).read(&key(1, "k")),
        Stored::Corrupt,
        "the scan has evicted it"
    );
}

#[test]
fn flipped_bit_reads_as_corrupt_not_absent() {
    let engine = TestEngine::default();
    let mut storage = storage(1, 0);
    storage.over(&engine).write(key(1, "k"), Some(record(5)));
    commit(&engine, &mut storage);
    let at = engine_key(&key(1, "k"));
    let sealed = engine.read(&at).expect("memory").expect("the record");
    for byte in 0..sealed.len() {
        let mut bytes = sealed.to_vec();
        bytes[byte] ^= 1;
        engine.set(&at, Some(bytes.into()));
        assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Corrupt, "byte {byte}");
        let scanned = storage.over(&engine).scan(&RecordKey::start_of(Partition(1)), None, 9);
        assert_eq!(scanned, [(key(1, "k"), Stored::Corrupt)], "byte {byte}");
    }
}

#[test]
fn record_in_unknown_format_is_corrupt() {
    let engine = TestEngine::default();
    let at = engine_key(&key(1, "k"));
    engine.set(&at, Some(checksum::seal(&at, &[250, 1, 2])));
    assert_eq!(storage(1, 0).over(&engine).read(&key(1, "k")), Stored::Corrupt);
}

#[test]
fn scan_returns_only_own_partitions_in_order() {
    let engine = TestEngine::default();
    let mut shards: Vec<ShardStorage> = (0..SHARDS).map(|s| storage(s, 0)).collect();
    for partition in 0..12 {
        for name in ["a", "b", "c"] {
            let shard = &mut shards[partition as usize % 3];
            shard.over(&engine).write(key(partition, name), Some(record(1)));
            if name == "b" {
                commit(&engine, shard);
            }
        }
    }
    let mut expected: Vec<RecordKey> = [1, 4, 7, 10]
        .into_iter()
        .flat_map(|partition| ["a", "b", "c"].map(|name| key(partition, name)))
        .collect();
    expected.sort();
    for limit in 1..=13 {
        let page = shards[1].over(&engine).scan(&RecordKey::start_of(Partition(0)), None, limit);
        let keys: Vec<RecordKey> = page.into_iter().map(|(key, _)| key).collect();
        assert_eq!(keys, expected[..limit.min(12)], "limit {limit}");
    }
    let from_within = shards[1].over(&engine).scan(&key(4, "b"), None, 3);
    assert_eq!(from_within.first().map(|(key, _)| key.clone()), Some(key(4, "b")));
    assert_eq!(shards[1].over(&engine).scan(&key(11, "x"), None, 5), []);
    let below =
        shards[1].over(&engine).scan(&RecordKey::start_of(Partition(0)), Some(Partition(4)), 99);
    assert!(below.iter().all(|(key, _)| key.partition == Partition(1)), "{below:?}");
    assert!(!below.is_empty());
}

/// An engine that injects an unreadable value, or a scan failure at a given key.
struct Broken {
    memory: TestEngine,
    value_of: Option<Bytes>,
    keys_at: Option<Bytes>,
}

impl Reader for Broken {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.memory.read(key)
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut page = self.memory.scan(from, until, limit)?;
        if page.iter().any(|(key, _)| Some(key) == self.keys_at.as_ref()) {
            return Err(StorageError::BadBlock("a page".to_owned()));
        }
        for (key, value) in &mut page {
            if Some(&*key) == self.value_of.as_ref() {
                *value = Err(Unreadable("a value".to_owned()));
            }
        }
        Ok(page)
    }
}

/// Returns an engine with the given faults and keys a, b and c in partitions 1 and 4 (shard 1).
fn broken(value_of: Option<&RecordKey>, keys_at: Option<&RecordKey>) -> Broken {
    let memory = TestEngine::default();
    let mut shard = storage(1, 0);
    for partition in [1, 4] {
        for name in ["a", "b", "c"] {
            shard.over(&memory).write(key(partition, name), Some(record(1)));
            commit(&memory, &mut shard);
        }
    }
    Broken { memory, value_of: value_of.map(engine_key), keys_at: keys_at.map(engine_key) }
}

fn found(engine: &Broken, limit: usize) -> Vec<(RecordKey, bool)> {
    let page = storage(1, 0).over(engine).scan(&RecordKey::start_of(Partition(1)), None, limit);
    page.into_iter().map(|(key, stored)| (key, stored != Stored::Corrupt)).collect()
}

#[test]
fn scan_reports_unreadable_value_as_corrupt_and_continues() {
    for broken_name in ["a", "b", "c"] {
        let engine = broken(Some(&key(1, broken_name)), None);
        let mut all = [(1, "a"), (1, "b"), (1, "c"), (4, "a"), (4, "b"), (4, "c")]
            .map(|(partition, name)| (key(partition, name), (partition, name) != (1, broken_name)));
        all.sort();
        for limit in 1..=7 {
            assert_eq!(found(&engine, limit), all[..limit.min(6)], "{broken_name}, {limit}");
        }
    }
}

#[test]
#[should_panic(expected = "the store cannot be read: the store has a corrupt block: a page")]
fn scan_failure_stops_the_node() {
    found(&broken(None, Some(&key(1, "b"))), 5);
}

#[test]
fn next_own_returns_the_shards_next_partition() {
    for shard in 0..SHARDS {
        let storage = storage(shard, 0);
        for partition in 0..20 {
            let next = storage.next_own(Partition(partition));
            let least = (partition + 1..).map(Partition).find(|p| storage.is_own(*p));
            assert_eq!(Some(next), least);
        }
    }
}

#[test]
fn scan_skips_a_row_whose_key_is_malformed() {
    let engine = broken(None, None);
    let start = engine_key(&RecordKey::start_of(Partition(1)));
    engine.memory.set(&[&start[..5], b"\xff"].concat(), Some("row".into()));
    assert_eq!(found(&engine, 10), found(&broken(None, None), 10));
}

#[test]
fn write_repairs_a_row_whose_entry_is_malformed() {
    let engine = TestEngine::default();
    let entry = [&[0], &engine_key(&key(1, "k"))[..]].concat();
    engine.0.entries.borrow_mut().insert(entry, "\x07".into());
    let mut storage = storage(1, 0);
    assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Corrupt);
    storage.over(&engine).write(key(1, "k"), Some(record(1)));
    commit(&engine, &mut storage);
    assert_eq!(storage.over(&engine).read(&key(1, "k")), Stored::Found(record(1)));
}

#[test]
#[should_panic(expected = "the store cannot be read: the store's disk failed")]
fn write_that_cannot_read_what_it_replaces_stops_the_node() {
    let engine = TestEngine::default();
    engine.0.fails.set(true);
    storage(1, 0).over(&engine).write(key(1, "k"), Some(record(1)));
}
