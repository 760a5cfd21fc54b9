//! Stores that no node would serve any more: what is left of them is read.

use std::ffi::OsString;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName},
    id::{Incarnation, Zone},
    key::{Key, Partition},
    layout::{Layout, Member},
    membership::{Run, Saved},
    view::ViewId,
};

use super::*;
use crate::{
    engine::{self, Batch, Options, SledEngine},
    store::{
        StoreId, engine_key,
        identity::write_identity,
        metadata::{write_known_runs, write_own_runs, write_saved},
    },
};

const KEYS: u32 = 100;

fn place(number: u32) -> RecordKey {
    let bucket = BucketName::new("default").expect("a name");
    let key = Key::new(bucket, format!("k{number:03}").as_bytes());
    RecordKey { partition: Partition(number / 10), key }
}

/// Creates the store of node 1 with a view and without records.
fn empty_store(data: &Path, kind: EngineKind, options: &Options) -> Arc<dyn Engine> {
    fs::create_dir_all(data).expect("a directory");
    write_identity(data, &StoreId { id: NodeId(1), name: "n1".into() }, None).expect("a file");
    let engine = engine::open(kind, &kind.dir(data), options).expect("a store");
    let zone = Zone("z1".into());
    let member =
        Member { id: NodeId(1), name: "n1".into(), address: "n1:1".into(), zone, weight: 1 };
    let layout = Layout::form([member], Partitions::DEFAULT, Bucket::built_in());
    let view = Arc::new(View::new(Arc::new(layout.expect("a layout"))));
    write_saved(engine.as_ref(), &Saved::new(view)).expect("it is written");
    engine
}

fn commit(engine: &dyn Engine, (key, value): (Bytes, Option<Bytes>)) {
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

/// Returns the number of records that are salvaged from a store, and its damage.
fn salvage(data: &Path) -> (u32, Option<String>) {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Salvage::open(data, &dir.path().join("copy")).expect("it opens");
    (store.records().count() as u32, store.damage([]))
}

/// Creates a fjall store, and returns the path and the content of its journal.
fn store_with_journal(data: &Path) -> (PathBuf, Vec<u8>) {
    drop(store(data, EngineKind::Fjall));
    // Opening it again cuts the unused space off the journal.
    drop(open_as_a_node(data).expect("a sound store"));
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
fn a_store_that_was_found_damaged_is_read_and_left_as_it_was() {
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

    let store = Salvage::open(&data, &copy).expect("it is read all the same");
    let read: Vec<RecordKey> = store.records().map(|(key, _)| key).collect();
    let mut whole: Vec<RecordKey> = (0..KEYS).filter(|number| *number != 7).map(place).collect();
    whole.sort();
    assert_eq!(read, whole);
    assert!(store.damage([]).is_some_and(|damage| damage.contains("a page")));
    drop(store);
    assert_eq!(files(&sled), before, "the store has changed");
    assert!(!copy.exists(), "the copy is left");
}

#[test]
fn corrupt_journal_batch_loses_only_itself_even_after_a_node_refused_the_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let (journal, sound) = store_with_journal(dir.path());
    assert_eq!(salvage(dir.path()), (KEYS, None));
    // As many bytes as one batch has, so that every field is hit.
    for at in position(&sound, b"k020")..position(&sound, b"k021") {
        let mut bytes = sound.clone();
        bytes[at] ^= 1;
        fs::write(&journal, &bytes).expect("a file");
        let is_refused = open_as_a_node(dir.path()).is_err();
        let (records, damage) = salvage(dir.path());
        assert!(records >= KEYS - 1, "byte {at}: {records} records");
        assert!(is_refused || records == KEYS, "byte {at}: a node serves it");
        assert_eq!(damage.is_some(), is_refused, "byte {at}: {damage:?}");
    }
}

#[test]
fn truncated_journal_is_damage_but_a_torn_write_is_not() {
    let dir = tempfile::tempdir().expect("a directory");
    let (journal, sound) = store_with_journal(dir.path());
    fs::write(&journal, &sound[..position(&sound, b"k080")]).expect("a file");
    let (records, damage) = salvage(dir.path());
    assert_eq!(records, 80);
    assert!(damage.is_some_and(|damage| damage.contains("its log ends")));
    fs::write(&journal, [&sound[..], &sound[..20]].concat()).expect("a file");
    assert_eq!(salvage(dir.path()), (KEYS, None));
}

#[test]
fn corrupt_version_file_is_damage_and_the_store_is_still_read() {
    let dir = tempfile::tempdir().expect("a directory");
    store_with_journal(dir.path());
    let current = dir.path().join("fjall/keyspaces/1/current");
    let mut bytes = fs::read(&current).expect("a file");
    bytes[10] ^= 1;
    fs::write(current, bytes).expect("a file");
    let (records, damage) = salvage(dir.path());
    assert_eq!(records, KEYS);
    assert!(damage.is_some_and(|damage| damage.contains("version file")));
}

#[test]
fn corrupt_table_block_does_not_hide_the_rest_of_its_partition() {
    const RECORDS: u32 = 4_000;

    let dir = tempfile::tempdir().expect("a directory");
    // With so little memory, the next commit flushes the records to a table.
    let options = Options { cache_bytes: 1 << 18, ..Options::default() };
    let engine = empty_store(dir.path(), EngineKind::Fjall, &options);
    let mut batch = Batch::new();
    for number in 0..RECORDS {
        let place = RecordKey { partition: Partition(0), ..place(number) };
        let (key, value) = entry(&place, &Record::default());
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
    // Compactions decide which table has the records.
    for table in fs::read_dir(dir.path().join("fjall/keyspaces/1/tables")).expect("a directory") {
        let table = table.expect("an entry").path();
        let mut bytes = fs::read(&table).expect("a table");
        if bytes.windows(7).any(|part| part == b"default") {
            let at = bytes.len() / 5;
            bytes[at] ^= 1;
            fs::write(table, bytes).expect("a file");
        }
    }
    let (records, damage) = salvage(dir.path());
    assert!((RECORDS / 4 * 3..RECORDS).contains(&records), "{records} records");
    assert!(damage.is_some_and(|damage| damage.contains("key ranges")));
}

#[test]
fn record_that_is_corrupt_or_awaits_repair_is_damage() {
    let marked = Record { damaged: Some(ViewId::of_layout(1)), ..Record::default() };
    let corrupt = (engine_key(&place(7)), Some(Bytes::from_static(b"anything")));
    for (write, records) in [(entry(&place(7), &marked), KEYS), (corrupt, KEYS - 1)] {
        let dir = tempfile::tempdir().expect("a directory");
        commit(store(dir.path(), EngineKind::Fjall).as_ref(), write);
        let damage = Some("corrupt records or key ranges: 1".to_owned());
        assert_eq!(salvage(dir.path()), (records, damage));
    }
}

#[test]
fn store_that_lacks_a_run_which_a_peer_remembers_is_rolled_back() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = |start| Sighting {
        node: NodeId(1),
        run: Run { start, incarnation: Incarnation(start), commits: 0 },
        address: "n1:1".into(),
    };
    let open = |name: &str, own: u64, known: u64| {
        let data = dir.path().join(name);
        let engine = empty_store(&data, EngineKind::Fjall, &Options::default());
        write_own_runs(engine.as_ref(), &[run(own)]).expect("it is written");
        commit(engine.as_ref(), write_known_runs(&[run(known)]));
        drop(engine);
        Salvage::open(&data, &data.with_extension("copy")).expect("it opens")
    };
    let old = open("old", 1, 1);
    let new = open("new", 2, 2);
    assert_eq!(new.damage([&old]), None);
    assert!(old.damage([&new]).is_some_and(|damage| damage.contains("rolled back")));
}
