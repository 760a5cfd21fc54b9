//! Stores that no node would serve any more: what is left of them is read.

use std::ffi::OsString;

use cartwheel_protocol::{bucket::BucketName, key::Key, record::Record};

use super::*;
use crate::{
    engine::{Batch, SledEngine},
    store::engine_key,
};

const KEYS: u32 = 100;

fn place(number: u32) -> RecordKey {
    let bucket = BucketName::new("default").expect("a name");
    let key = Key::new(bucket, format!("k{number:03}").as_bytes());
    RecordKey { partition: Partition(number / 10), key }
}

/// A node's directory with records in ten partitions. One of them is damaged.
fn store(data: &Path, kind: EngineKind) {
    let engine = engine::open(kind, &kind.dir(data), &Options::default()).expect("a store");
    for number in 0..KEYS {
        let key = engine_key(&place(number));
        let sealed = checksum::seal(&key, &format::encode_record(&Record::default()));
        let value = if number == 7 { Bytes::from_static(b"anything") } else { sealed };
        let mut batch = Batch::new();
        batch.write(key, Some(value));
        engine.commit(batch).expect("it is written");
    }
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
    store(&data, EngineKind::Sled);
    let sled = data.join("sled");
    fs::write(sled.join("damaged"), "a page\n").expect("a file");
    fs::remove_file(sled.join("commits")).expect("it is there");
    SledEngine::open(&sled).expect_err("no node would serve it");
    let before = files(&sled);

    let store = Salvage::open(&data, &copy).expect("it is read all the same");
    let read: Vec<RecordKey> = store.records(Partition(0)).map(|(key, _)| key).collect();
    let mut whole: Vec<RecordKey> = (0..KEYS).filter(|number| *number != 7).map(place).collect();
    whole.sort();
    assert_eq!(read, whole);
    assert_eq!(store.damaged(), 1);
    assert_eq!(store.records(Partition(4)).next().map(|(key, _)| key), (40..50).map(place).min());
    drop(store);
    assert_eq!(files(&sled), before, "the store has changed");
    assert!(!copy.exists(), "the copy is left");
}

#[test]
fn a_flipped_bit_in_a_journal_leaves_what_came_before_it() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("n1");
    let copy = dir.path().join("copy");
    store(&data, EngineKind::Fjall);
    let journal = data.join("fjall/0.jnl");
    let mut bytes = fs::read(&journal).expect("a journal");
    let at = bytes.windows(4).position(|part| part == b"k080").expect("a key");
    bytes[at] ^= 1;
    fs::write(&journal, bytes).expect("a file");
    let store = Salvage::open(&data, &copy).expect("it is read all the same");
    let read = store.records(Partition(0)).count();
    assert_eq!(read, 79, "all before it, but for the one that was damaged in the first place");
    assert_eq!(store.damaged(), 2, "one record, and the journal");
}
