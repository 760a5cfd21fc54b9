//! Tests of salvaging records from stores that a node would refuse.

use std::ffi::OsString;

use cartwheel_driver::{control::write_peer_incarnations, storage::engine_key};
use cartwheel_protocol::{
    bucket::{Bucket, BucketName},
    id::{Incarnation, Zone},
    key::{Key, Partition},
    membership::{PersistentState, Run},
    record::Record,
    ring::{Layout, Member},
    view::ViewId,
};

use super::*;
use crate::{
    engine::{self, Batch, Options, SledEngine, checksum},
    store::{
        StoreId,
        identity::write_identity,
        metadata::{write_membership, write_own_incarnations},
    },
};

const KEYS: u32 = 100;
/// Enough records for a table of many blocks.
const TABLE_RECORDS: u32 = 4_000;

pub(super) fn place(number: u32) -> RecordKey {
    let bucket = BucketName::new("default").expect("a name");
    let key = Key::new(bucket, format!("k{number:03}").as_bytes());
    RecordKey { partition: Partition(number / 10), key }
}

/// Creates the store of node 1 with a view and without records.
pub(super) fn empty_store(data: &Path, kind: EngineKind, options: &Options) -> Arc<dyn Engine> {
    fs::create_dir_all(data).expect("a directory");
    write_identity(data, &StoreId { id: NodeId(1), name: "n1".into() }, None).expect("a file");
    let engine = engine::open(kind, &kind.dir(data), options).expect("a store");
    let zone = Zone("z1".into());
    let member =
        Member { id: NodeId(1), name: "n1".into(), address: "n1:1".into(), zone, weight: 1 };
    let layout = Layout::form([member], Partitions::DEFAULT, Bucket::built_in());
    let view = Arc::new(View::new(Arc::new(layout.expect("a layout"))));
    write_membership(engine.as_ref(), Some(&PersistentState::new(view))).expect("it is written");
    engine
}

pub(super) fn commit(engine: &dyn Engine, (key, value): (Bytes, Option<Bytes>)) {
    let mut batch = Batch::new();
    batch.write(key, value);
    engine.commit(batch).expect("it is written");
}

fn entry(place: &RecordKey, record: &Record) -> (Bytes, Option<Bytes>) {
    let key = engine_key(place);
    let sealed = checksum::seal(&key, &format::encode_record(record));
    (key, Some(sealed))
}

/// Creates a store with records in ten partitions, each in a commit of its own.
fn store(data: &Path, kind: EngineKind) -> Arc<dyn Engine> {
    let engine = empty_store(data, kind, &Options::default());
    for number in 0..KEYS {
        commit(engine.as_ref(), entry(&place(number), &Record::default()));
    }
    engine
}

/// Salvages a store, and returns its record count and any reported corruption.
fn salvage(data: &Path) -> (u32, Option<String>) {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Salvage::open(data, &dir.path().join("copy")).expect("it opens");
    (store.records().count() as u32, store.corruption([]))
}

/// Creates a fjall store, and returns the path and the content of its journal.
fn store_with_journal(data: &Path) -> (PathBuf, Vec<u8>) {
    drop(store(data, EngineKind::Fjall));
    // Reopening truncates the journal's preallocated space.
    drop(open_as_a_node(data).expect("an intact store"));
    let journal = data.join("fjall/0.jnl");
    let bytes = fs::read(&journal).expect("a journal");
    (journal, bytes)
}

fn open_as_a_node(data: &Path) -> Result<Arc<dyn Engine>, EngineError> {
    engine::open(EngineKind::Fjall, &EngineKind::Fjall.dir(data), &Options::default())
}

fn position(bytes: &[u8], text: &[u8]) -> usize {
    bytes.windows(text.len()).position(|part| part == text).expect("the text")
}

fn files(dir: &Path) -> Vec<(OsString, Vec<u8>)> {
    let entries = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry"));
    let files = entries.filter(|entry| entry.path().is_file());
    let mut files: Vec<_> =
        files.map(|entry| (entry.file_name(), fs::read(entry.path()).expect("a file"))).collect();
    files.sort();
    files
}

#[test]
fn store_marked_corrupt_is_salvaged_without_modification() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("n1");
    let copy = dir.path().join("copy");
    let corrupt = (engine_key(&place(7)), Some(Bytes::from_static(b"anything")));
    commit(store(&data, EngineKind::Sled).as_ref(), corrupt);
    let sled = data.join("sled");
    fs::write(sled.join("damaged"), "a page\n").expect("a file");
    fs::remove_file(sled.join("commits")).expect("it is there");
    SledEngine::open(&sled).expect_err("no node would serve it");
    let before = files(&sled);

    let store = Salvage::open(&data, &copy).expect("salvage opens it");
    let read: Vec<RecordKey> = store.records().map(|(key, _)| key).collect();
    let mut whole: Vec<RecordKey> = (0..KEYS).filter(|number| *number != 7).map(place).collect();
    whole.sort();
    assert_eq!(read, whole);
    assert!(store.corruption([]).is_some_and(|corruption| corruption.contains("a page")));
    drop(store);
    assert_eq!(files(&sled), before, "the store has changed");
    assert!(!copy.exists(), "the copy is left");
}

#[test]
fn corrupt_journal_batch_loses_only_itself_even_after_a_node_refused_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let (journal, intact) = store_with_journal(dir.path());
    assert_eq!(salvage(dir.path()), (KEYS, None));
    // Cover the length of one batch, so that every field gets a flipped bit.
    for at in position(&intact, b"k020")..position(&intact, b"k021") {
        let mut bytes = intact.clone();
        bytes[at] ^= 1;
        fs::write(&journal, &bytes).expect("a file");
        let is_refused = open_as_a_node(dir.path()).is_err();
        let (records, corruption) = salvage(dir.path());
        assert!(records >= KEYS - 1, "byte {at}: {records} records");
        assert!(is_refused || records == KEYS, "byte {at}: a node serves it");
        assert_eq!(corruption.is_some(), is_refused, "byte {at}: {corruption:?}");
    }
}

#[test]
fn truncated_journal_is_corruption_but_a_torn_write_is_not() {
    let dir = tempfile::tempdir().expect("a directory");
    let (journal, intact) = store_with_journal(dir.path());
    fs::write(&journal, &intact[..position(&intact, b"k080")]).expect("a file");
    let (records, corruption) = salvage(dir.path());
    assert_eq!(records, 80);
    assert!(corruption.is_some_and(|corruption| corruption.contains("its log ends")));
    fs::write(&journal, [&intact[..], &intact[..20]].concat()).expect("a file");
    assert_eq!(salvage(dir.path()), (KEYS, None));
}

#[test]
fn corrupt_version_file_is_corruption_and_the_store_is_still_read() {
    let dir = tempfile::tempdir().expect("a directory");
    store_with_journal(dir.path());
    let current = dir.path().join("fjall/keyspaces/1/current");
    let mut bytes = fs::read(&current).expect("a file");
    bytes[10] ^= 1;
    fs::write(current, bytes).expect("a file");
    let (records, corruption) = salvage(dir.path());
    assert_eq!(records, KEYS);
    assert!(corruption.is_some_and(|corruption| corruption.contains("version file")));
}

/// Creates a fjall store of one partition, and flips a bit among its main rows.
fn store_with_corrupt_table_block(has_bases: bool) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    // With so little memory, the next commit flushes the records to a table.
    let options = Options { cache_bytes: 1 << 18, ..Options::default() };
    let engine = empty_store(dir.path(), EngineKind::Fjall, &options);
    let mut batch = Batch::new();
    for number in 0..TABLE_RECORDS {
        let place = RecordKey { partition: Partition(0), ..place(number) };
        let (key, value) = entry(&place, &Record::default());
        if has_bases {
            let key = rows::base_key(&key);
            let base = checksum::seal(&key, &format::encode_record(&Record::default()));
            batch.write(key, Some(base));
        }
        batch.write(key, value);
    }
    engine.commit(batch).expect("it is written");

    let mut filler = Batch::new();
    filler.write(Bytes::from_static(&[0xf0]), Some(vec![0; 60_000].into()));
    // A commit waits for the previous flush once the next memtable is full.
    for _ in 0..4 {
        engine.commit(filler.clone()).expect("it is written");
    }
    drop(engine);

    // Try every table, because compaction may have moved the records.
    for table in fs::read_dir(dir.path().join("fjall/keyspaces/1/tables")).expect("a directory") {
        let table = table.expect("an entry").path();
        let mut bytes = fs::read(&table).expect("a table");
        if bytes.windows(7).any(|part| part == b"default") {
            let at = bytes.len() / 5;
            bytes[at] ^= 1;
            fs::write(table, bytes).expect("a file");
        }
    }
    dir
}

#[test]
fn corrupt_table_block_does_not_hide_the_rest_of_its_partition() {
    let (records, corruption) = salvage(store_with_corrupt_table_block(false).path());
    assert!((TABLE_RECORDS / 4 * 3..TABLE_RECORDS).contains(&records), "{records} records");
    assert!(corruption.is_some_and(|corruption| corruption.contains("key ranges")));
}

#[test]
fn bases_stand_in_for_the_heads_in_a_corrupt_table_block() {
    let dir = store_with_corrupt_table_block(true);
    let store = Salvage::open(dir.path(), &dir.path().join("copy")).expect("it opens");
    let keys: Vec<_> = store.records().map(|(key, _)| key).collect();
    assert_eq!(keys.len(), TABLE_RECORDS as usize);
    assert!(keys.is_sorted_by(|one, next| one < next), "a backup merges stores in key order");
    assert!(store.corruption([]).is_some_and(|corruption| corruption.contains("key ranges")));
}

#[test]
fn record_that_is_corrupt_or_awaits_repair_is_corruption() {
    let marked = Record { corrupt: Some(ViewId::of_layout(1)), ..Record::default() };
    let corrupt = (engine_key(&place(7)), Some(Bytes::from_static(b"anything")));
    for (write, records) in [(entry(&place(7), &marked), KEYS), (corrupt, KEYS - 1)] {
        let dir = tempfile::tempdir().expect("a directory");
        commit(store(dir.path(), EngineKind::Fjall).as_ref(), write);
        let corruption = Some("corrupt records or key ranges: 1".to_owned());
        assert_eq!(salvage(dir.path()), (records, corruption));
    }
}

#[test]
fn rollback_is_detected_from_an_incarnation_that_a_peer_has_seen() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = |start| LastSeenIncarnation {
        node: NodeId(1),
        run: Run { start, incarnation: Incarnation(start), commits: 0 },
        address: "n1:1".into(),
    };
    let open = |name: &str, own: u64, known: u64| {
        let data = dir.path().join(name);
        let engine = empty_store(&data, EngineKind::Fjall, &Options::default());
        write_own_incarnations(engine.as_ref(), &[run(own)]).expect("it is written");
        let write = write_peer_incarnations(&[run(known)]);
        commit(engine.as_ref(), (write.key, write.value));
        drop(engine);
        Salvage::open(&data, &data.with_extension("copy")).expect("it opens")
    };
    let old = open("old", 1, 1);
    let new = open("new", 2, 2);
    assert_eq!(new.corruption([&old]), None);
    assert!(old.corruption([&new]).is_some_and(|corruption| corruption.contains("rolled back")));

    old.count_corrupt();
    assert_eq!(old.corruption([&new]).as_deref(), Some("corrupt records or key ranges: 1"));
}

#[test]
fn os_error_is_told_apart_from_corruption_and_leaves_the_store_incomplete() {
    let dir = tempfile::tempdir().expect("a directory");
    drop(empty_store(dir.path(), EngineKind::Fjall, &Options::default()));
    let store = Salvage::open(dir.path(), &dir.path().join("copy")).expect("it opens");
    store.readable::<()>(|| Err(EngineError::BadBlock("checksum mismatch".into())));
    assert_eq!(store.os_error(), None);
    store.readable::<()>(|| Err(io::Error::other("too many open files").into()));
    assert_eq!(store.os_error(), Some("too many open files"));
    assert!(store.corruption([]).is_some_and(|why| why.contains("may be intact")));
}
