//! Stores of format 1: every record is found afterwards, wherever the migration was interrupted.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use cartwheel_protocol::{
    bucket::BucketName,
    id::{ClusterId, NodeId},
    key::{Key, Partition, RecordKey},
    record::{Owed, Record, Storage, Stored},
    view::ViewId,
};
use metrics::Counter;
use xxhash_rust::xxh3::xxh3_64;

use super::*;
use crate::{
    committer::ShardId,
    config::EngineKind,
    engine::{self, Entry, Layer, MemoryEngine, Options, Overlay, Unreadable},
    identity::IDENTITY,
    salvage::Salvage,
    shard::ShardStorage,
    store::{Binding, Store},
};

const KEYS: u32 = 300;
const DAMAGED: u32 = 7;

/// An engine whose process ends after a number of commits.
struct Crashing(Arc<dyn Engine>, AtomicUsize);

impl Layer for Crashing {
    fn below(&self) -> &dyn Engine {
        self.0.as_ref()
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        assert!(batch.bytes() < BATCH_BYTES + 100_000, "a batch is bounded");
        match self.1.fetch_sub(1, Ordering::Relaxed) {
            0 => Err(EngineError::Failed("a crash".to_owned())),
            _ => self.0.commit(batch),
        }
    }
}

/// An engine whose scans can read no value.
pub(crate) struct FailingScans(pub(crate) Arc<dyn Engine>);

impl Layer for FailingScans {
    fn below(&self) -> &dyn Engine {
        self.0.as_ref()
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, most: usize) -> Result<Vec<Entry>, EngineError> {
        let page = self.0.scan(from, to, most)?.into_iter();
        Ok(page.map(|(key, _)| (key, Err(Unreadable("this once".to_owned())))).collect())
    }
}

/// Writes three batches' worth of records in format 1, and a damaged key. Returns them in order.
fn fill(engine: &dyn Engine) -> Vec<(RecordKey, Stored)> {
    let mut batch = Batch::new();
    let mut all = Vec::new();
    for number in 0..KEYS {
        let bucket = BucketName::new(["carts", "default"][number as usize % 2]).expect("a name");
        let key = Key::new(bucket, format!("k{number}").as_bytes());
        let place = RecordKey { partition: Partition(number % 3), key };
        // Some are so large that sled keeps them in pieces.
        let owners = (0..if number % 10 == 0 { 10_000 } else { 1 }).map(NodeId);
        let owed = Owed::new(ViewId::of_layout(1), owners.chain([NodeId(number.into())]));
        let record = Record { owed, ..Record::default() };
        let key = [&[0x10][..], &v1::record_key_bytes(&place)].concat();
        let sealed_for = if number == DAMAGED { &b"another key"[..] } else { &key };
        let sealed = checksum::seal(sealed_for, &v1::encode_record(&record));
        batch.write(key.into(), Some(sealed));
        all.push((place, if number == DAMAGED { Stored::Damaged } else { Stored::Found(record) }));
    }
    batch.write(Bytes::from_static(b"\x10\0\0\0\x01Carts\0k"), Some(Bytes::new()));
    engine.commit(batch).expect("it commits");
    all.sort();
    all
}

fn assert_holds(engine: &Arc<dyn Engine>, all: &[(RecordKey, Stored)]) {
    let overlay = Overlay::new(engine.clone(), ShardId(0), 0);
    let storage = ShardStorage::new(overlay, ShardId(0), 1, Counter::noop());
    assert!(storage.scan(&RecordKey::start_of(Partition(0)), None, 999) == all);
    assert!(all.iter().all(|(key, stored)| storage.read(key) == *stored));
    let left = engine.scan(&[OLD_RECORDS], Some(&[RECORDS]), 9).expect("it lists");
    assert_eq!(left, [(Bytes::from_static(MOVED), Ok(Bytes::new()))]);
    move_records(&Crashing(engine.clone(), 0.into())).expect("nothing is written again");
}

fn assert_salvaged(data: &Path, all: &[(RecordKey, Stored)]) {
    let folder = tempfile::tempdir().expect("a folder");
    let store = Salvage::open(data, &folder.path().join("copy")).expect("it is read");
    let sound = all.iter().filter(|(_, stored)| *stored != Stored::Damaged);
    let read = store.records(Partition(0)).map(|(key, _)| key);
    assert!(read.eq(sound.map(|(key, _)| key.clone())));
    assert_eq!(store.damaged(), 2, "a value and a key");
}

#[test]
fn a_value_that_one_read_missed_is_moved() {
    let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
    let all = fill(engine.as_ref());
    move_records(&FailingScans(engine.clone())).expect("they move");
    assert_holds(&engine, &all);
}

#[test]
fn a_migration_goes_on_after_a_crash_at_any_commit() {
    for commits in 0..=3 {
        let engine: Arc<dyn Engine> = Arc::new(MemoryEngine::new());
        let all = fill(engine.as_ref());
        let first = move_records(&Crashing(engine.clone(), commits.into()));
        assert_eq!(first.is_ok(), commits == 3);
        assert!(matches!(first, Ok(()) | Err(EngineError::Io(_))), "the store is not set aside");
        move_records(engine.as_ref()).expect("it goes on");
        assert_holds(&engine, &all);
    }
}

#[test]
fn an_old_store_is_salvaged_at_any_stage_and_opens_with_the_new_format() {
    for kind in EngineKind::ON_DISK {
        let folder = tempfile::tempdir().expect("a folder");
        let data = folder.path();
        let cluster = ClusterId(7);
        let text = format!(
            "format = 1\nid = \"n1\"\nname = \"n1\"\ncluster = \"{cluster}\"\nengine = \"{kind}\"\n"
        );
        let text = format!("{text}checksum = \"{:016x}\"\n", xxh3_64(text.as_bytes()));
        fs::write(data.join(IDENTITY), text).expect("a file");
        let open = || engine::open(kind, &kind.folder(data), &Options::default()).expect("a store");
        let all = fill(open().as_ref());
        assert_salvaged(data, &all);
        move_records(&Crashing(open(), 1.into())).expect_err("it ends half way");
        assert_salvaged(data, &all);

        let binding = Binding { cluster, layout: None, engine: kind };
        let store = Store::open(data, binding, 8).expect("it opens");
        assert!(store.has_served && store.id.id == NodeId(1));
        assert_holds(&store.engine, &all);
        drop(store);
        assert_salvaged(data, &all);
        let text = fs::read_to_string(data.join(IDENTITY)).expect("a file");
        assert!(text.starts_with("format = 2\n") && text.contains("cluster"), "{text}");
    }
}
