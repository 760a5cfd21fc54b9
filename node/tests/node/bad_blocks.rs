//! Corruption in the files of a running node: a bad block stops the node and overwrites nothing,
//! and a backup finds it.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    time::Duration,
};

use cartwheel_client::copies::CopyQuery;
use cartwheel_node::{
    EngineKind::Fjall,
    Salvage,
    engine::{self, Batch, Engine, EngineError, Options},
};
use cartwheel_protocol::{id::NodeId, key::Partition, request::Request};

use crate::{
    changes::{client, converge, id},
    cluster::{Cluster, TIMEOUT, add},
    flips,
};

const TEXT: &str = "oat milk";

/// Opens a store with so little memory that a few KB fill a memtable.
fn open(data: &Path) -> Result<Arc<dyn Engine>, EngineError> {
    engine::open(Fjall, &Fjall.dir(data), &Options { cache_bytes: 50 << 10, ..Options::default() })
}

fn write(engine: &dyn Engine, key: &'static str, value: String) {
    let mut batch = Batch::new();
    batch.write(key.into(), Some(value.into()));
    engine.commit(batch).expect("it commits");
}

/// Moves all earlier writes to tables: a commit to a full memtable waits for the previous flush.
fn flush(engine: &dyn Engine) {
    for _ in 0..4 {
        write(engine, "~", "~".repeat(20_000));
    }
}

fn scrub(engine: &dyn Engine) -> Result<(), EngineError> {
    let mut below = u64::MAX;
    while let Some(table) = engine.scrub_table(below)? {
        below = table;
    }
    Ok(())
}

/// Corrupts the first occurrence of [`TEXT`] in each table, in place.
fn corrupt_tables(data: &Path) {
    corrupt_bytes(data, TEXT.as_bytes());
}

fn corrupt_bytes(data: &Path, text: &[u8]) {
    let mut has_corrupted = false;
    for path in flips::files(&data.join("fjall/keyspaces/1/tables")) {
        let bytes = fs::read(&path).expect("a table");
        if let Some(at) = bytes.windows(text.len()).position(|part| part == text) {
            let table = File::options().write(true).open(path).expect("a table");
            table.write_all_at(&[bytes[at] ^ 1], at as u64).expect("it is written");
            has_corrupted = true;
        }
    }
    assert!(has_corrupted, "no table has the text");
}

#[test]
fn read_of_a_bad_block_marks_the_store_whether_or_not_the_value_is_chunked() {
    for repetitions in [1, 10_000] {
        let dir = tempfile::tempdir().expect("a directory");
        let engine = open(dir.path()).expect("a store");
        write(&*engine, "k", TEXT.repeat(repetitions));
        flush(&*engine);
        corrupt_tables(dir.path());

        assert!(matches!(engine.read(b"k"), Err(EngineError::BadBlock(_))));
        engine.check().expect_err("the node stops, whichever thread has read");
        drop(engine);
        assert!(matches!(open(dir.path()), Err(EngineError::CannotOpen { .. })));
    }
}

#[test]
fn only_a_salvage_scans_past_a_chunk_in_a_bad_block() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("a store");
    write(&*engine, "a", format!("{0}{TEXT}{0}", " ".repeat(40_000)));
    write(&*engine, "b", "tea".to_owned());
    flush(&*engine);
    corrupt_tables(dir.path());
    assert!(matches!(engine.scan(b"a", None, 2), Err(EngineError::BadBlock(_))));
    drop(engine);

    fs::remove_file(dir.path().join("fjall/damaged")).expect("the store was marked");
    let options = Options { is_temporary: true, ..Options::default() };
    let engine = engine::open(Fjall, &Fjall.dir(dir.path()), &options).expect("it opens");
    let page = engine.scan(b"a", None, 2).expect("a page");
    assert!(matches!(page[..], [(_, Err(_)), (_, Ok(_))]), "{page:?}");
}

#[test]
fn scrub_finds_a_bad_block_of_an_overwritten_value() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("a store");
    write(&*engine, "k", TEXT.to_owned());
    flush(&*engine);
    write(&*engine, "k", "tea".to_owned());
    scrub(&*engine).expect("it is intact");

    corrupt_tables(dir.path());
    engine.read(b"k").expect("no read needs the block");
    assert!(matches!(scrub(&*engine), Err(EngineError::BadBlock(_))));
}

#[test]
fn scrub_finds_a_flipped_bit_anywhere_in_a_table() {
    let dir = tempfile::tempdir().expect("a directory");
    let engine = open(dir.path()).expect("a store");
    write(&*engine, "k", TEXT.to_owned());
    flush(&*engine);
    let path = &flips::files(&dir.path().join("fjall/keyspaces/1/tables"))[0];
    let bytes = fs::read(path).expect("a table");
    let table = File::options().write(true).open(path).expect("a table");

    // The index, the filter, the metadata and the trailer follow the data.
    for at in (0..bytes.len()).rev().step_by(23).take(100) {
        table.write_all_at(&[bytes[at] ^ 1], at as u64).expect("it is written");
        assert!(matches!(scrub(&*engine), Err(EngineError::BadBlock(_))), "byte {at}");
        table.write_all_at(&[bytes[at]], at as u64).expect("it is written");
    }
    engine.check().expect_err("the store is marked");
}

#[test]
fn scrub_does_not_mark_another_store_at_its_path() {
    let root = tempfile::tempdir().expect("a directory");
    let [data, other, hidden] = ["data", "other", "hidden"].map(|name| root.path().join(name));
    let tables = other.join("fjall/keyspaces/1/tables");
    fs::create_dir_all(&tables).expect("a directory");
    for id in 0..32 {
        fs::write(tables.join(id.to_string()), "another table").expect("a file");
    }
    let engine = open(&data).expect("a store");
    flush(&*engine);
    fs::rename(&data, hidden).and_then(|()| fs::rename(other, &data)).expect("they are swapped");

    let scrubbed = scrub(&*engine);
    if cfg!(target_os = "linux") {
        scrubbed.expect("the engine still reads its own tables");
    } else {
        assert!(matches!(scrubbed, Err(EngineError::Vanished(_))), "{scrubbed:?}");
    }
    assert!(!data.join("fjall/damaged").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn salvage_reads_a_store_whose_commit_marks_are_corrupt() {
    let mut cluster = Cluster::start(1, Fjall).await;
    let request = Request { quorum: Some(1), ..add("ann", 1, TEXT, 1) };
    cluster.client(0).await.write(&request).await;
    cluster.kill(0).await;
    let data = &cluster.configs[0].data;
    flush(&*open(data).expect("an intact store"));
    // A table stores the length of a mark's key, then its tag and its number.
    corrupt_bytes(data, b"\x09\x01\0\0\0\0\0\0");
    assert!(matches!(open(data), Err(EngineError::BadBlock(_))));

    let salvage = Salvage::open(data, &data.with_extension("copy")).expect("it opens");
    assert!(salvage.corruption([]).is_some());
    assert_eq!(salvage.records().count(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_stops_two_nodes_with_a_cached_bad_block_and_a_salvage_has_their_other_carts() {
    let mut cluster = Cluster::start(3, Fjall).await;
    // Each of these carts has a base that fills a block.
    for (cart, sku) in [("ann", TEXT), ("bob", "rye loaf"), ("eve", "mint tea")] {
        let request = Request { quorum: Some(3), ..add(cart, 1, &sku.repeat(1_000), 1) };
        cluster.client(0).await.write(&request).await;
    }
    let mut failures = Vec::new();
    for node in [1, 2] {
        cluster.kill(node).await;
        flush(&*open(&cluster.configs[node].data).expect("an intact store"));
        failures.push((node, cluster.restart_until_failure(node).await));
    }
    // The nodes read every block to build their Merkle trees.
    let client = client(&cluster, &[0]).await;
    converge(&client).await;

    for (node, failure) in failures {
        corrupt_tables(&cluster.configs[node].data);
        let address = cluster.configs[node].listen.to_string();
        let first_page =
            CopyQuery { partition: Partition(0), bucket: None, after: None, with_values: true };
        let page =
            client.copies_at(&address, NodeId(id(&cluster, node)), first_page, TIMEOUT).await;
        assert_eq!(page.expect("a response").expect("a page").corrupt, []);
        assert!(failure.await.contains("corrupt"));
    }
    client.barrier(Duration::from_millis(500), |_| {}).await.expect_err("two disks are corrupt");

    for node in [1, 2] {
        cluster.kill(node).await;
        let refused = cluster.restart(node).await.expect_err("it is marked").to_string();
        assert!(refused.contains("unusable") && refused.contains("--from-stores"), "{refused}");
        let data = &cluster.configs[node].data;
        let salvage = Salvage::open(data, &data.with_extension("copy")).expect("it opens");
        assert_eq!(salvage.records().filter(|(_, cart)| cart.additions().len() == 1).count(), 2);
        assert!(salvage.corruption([]).is_some());
    }
}
