//! Stores whose files vanish while they are open, and stores with foreign files.

use std::{
    assert_matches,
    fs::{self, File},
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use cartwheel_node::{
    EngineKind::{self, Fjall, Sled},
    Salvage,
    engine::{self, Batch, EngineError},
};

use crate::{
    changes::{client, converge},
    cluster::{Cluster, add},
    flips,
};

#[test]
fn engines_notice_that_a_file_is_gone() {
    let fjall =
        ["", "0.jnl", "commits", "keyspaces/0/tables", "keyspaces/1/v0", "keyspaces/1/tables"]
            .map(|it| (Fjall, it));
    for (kind, name) in fjall.into_iter().chain(["", "db", "conf"].map(|name| (Sled, name))) {
        let dir = tempfile::tempdir().expect("a directory");
        let store = kind.dir(dir.path());
        let engine = engine::open(kind, &store, &engine::Options::default()).expect("a store");
        engine.check().expect("it is complete");
        fs::rename(store.join(name), dir.path().join("elsewhere")).expect("it exists");
        let checked = engine.check();
        if ["0.jnl", "commits", "db"].contains(&name) {
            assert!(matches!(checked, Err(EngineError::Vanished(_))), "{kind}/{name}: {checked:?}");
        } else {
            assert!(matches!(checked, Err(EngineError::Missing(_))), "{kind}/{name}: {checked:?}");
        }
    }
}

#[test]
fn truncated_journal_has_vanished_even_if_it_grows_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Fjall.dir(dir.path());
    let engine = engine::open(Fjall, &store, &engine::Options::default()).expect("a store");
    engine.commit(Batch::new()).expect("it commits");
    engine.check().expect("it is complete");
    let journal = File::options().write(true).open(store.join("0.jnl")).expect("it exists");
    let length = journal.metadata().expect("it exists").len();
    for length in [length - 1, length] {
        journal.set_len(length).expect("it is writable");
        assert_matches!(engine.check(), Err(EngineError::Vanished(_)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_whose_files_are_moved_away_and_back_stops_and_returns() {
    for (kind, name) in [(Fjall, "fjall/keyspaces"), (Fjall, "fjall"), (Sled, "sled/conf")] {
        let mut cluster = Cluster::start(2, kind).await;
        cluster.client(0).await.write(&add("ann", 1, "milk", 1)).await;
        cluster.kill(1).await;
        let failure = cluster.restart_until_failure(1).await;

        let data = cluster.configs[1].data.clone();
        fs::rename(data.join(name), data.join("elsewhere")).expect("it exists");
        assert!(failure.await.contains(name));
        fs::rename(data.join("elsewhere"), data.join(name)).expect("it exists");

        cluster.kill(1).await;
        cluster.restart(1).await.expect("the store is intact");
        assert_eq!(cluster.client(1).await.cart("ann").await, [("milk".to_owned(), 1)]);
    }
}

#[test]
fn journal_rotation_is_no_loss_but_losing_the_new_journal_is() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = Fjall.dir(dir.path());
    let options = engine::Options { cache_bytes: 32 << 20, ..engine::Options::default() };
    let engine = engine::open(Fjall, &store, &options).expect("a store");
    create(&store, "9.jnl");
    engine.check().expect("a foreign file is not the journal");
    fs::remove_file(store.join("9.jnl")).expect("it exists");

    for byte in (0..=u8::MAX).take_while(|_| store.join("0.jnl").exists()) {
        let mut batch = Batch::new();
        batch.write(Bytes::from_static(b"k"), Some(vec![byte; 1 << 20].into()));
        engine.commit(batch).expect("it commits");
        engine.check().expect("only fjall has deleted files");
    }
    assert!(!store.join("0.jnl").exists(), "the journal has rotated");
    let mut journals = (1..100).map(|id| store.join(format!("{id}.jnl")));
    fs::remove_file(journals.rfind(|path| path.exists()).expect("a journal")).expect("it exists");
    assert_matches!(engine.check(), Err(EngineError::Vanished(_)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_whose_store_is_swapped_for_a_copy_stops_and_does_not_return() {
    for kind in EngineKind::ON_DISK {
        let mut cluster = Cluster::start(2, kind).await;
        let data = cluster.configs[1].data.clone();
        cluster.kill(1).await;
        flips::copy(&data, &data.with_extension("copy"));
        let failure = cluster.restart_until_failure(1).await;
        let client = client(&cluster, &[0]).await;
        converge(&client).await;

        fs::rename(&data, data.with_extension("original")).expect("it exists");
        fs::rename(data.with_extension("copy"), &data).expect("it exists");
        let why = failure.await;
        assert!(why.contains("vanished") && why.contains("--join"), "{why}");
        client.barrier(Duration::from_millis(1_500), |_| {}).await.expect_err("a disk is lost");

        // No peer is left that could reveal the rollback.
        cluster.kill(0).await;
        cluster.kill(1).await;
        let refused = cluster.restart(1).await.expect_err("the copy lacks commits").to_string();
        assert!(refused.contains("unusable") && refused.contains("replaced"), "{refused}");
    }
}

/// A volume that is mounted over the data directory takes its path in the same way.
#[test]
#[cfg(target_os = "linux")]
fn open_engine_keeps_to_its_directory_when_another_store_takes_the_path() {
    let dir = tempfile::tempdir().expect("a directory");
    let [path, other, hidden] = ["store", "other", "hidden"].map(|name| dir.path().join(name));
    let options = engine::Options { cache_bytes: 50 << 10, ..engine::Options::default() };
    // The second open cuts off the journal's hole.
    for _ in 0..2 {
        engine::open(Fjall, &other, &options).expect("a store");
    }
    let engine = engine::open(Fjall, &path, &options).expect("a store");
    fs::rename(&path, &hidden).and_then(|()| fs::rename(&other, &path)).expect("they are swapped");
    let before = flips::contents(&path);

    // Each value fills a memtable, so later commits wait for tables to be written.
    for key in 0..8 {
        let mut batch = Batch::new();
        batch.write(vec![key].into(), Some(vec![key; 20_000].into()));
        engine.commit(batch).expect("it commits");
    }
    assert_matches!(engine.check(), Err(EngineError::Vanished(_)));
    drop(engine);

    assert!(flips::contents(&path) == before, "the other store has changed");
    let engine = engine::open(Fjall, &hidden, &options).expect("an intact store");
    assert_eq!(engine.scan(b"", None, 9).expect("it is read").len(), 8);
}

/// Creates an empty file, or a directory if `name` ends with a slash.
fn create(store: &Path, name: &str) {
    let path = store.join(name);
    let created =
        if name.ends_with('/') { fs::create_dir(path) } else { File::create(path).map(drop) };
    created.expect("its parent exists");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_files_are_refused_by_name_and_left_out_of_a_salvage() {
    let in_fjall = [
        "._0.jnl",
        "9.jnl/",
        "keyspaces/old/",
        "keyspaces/1/tables/77/",
        "keyspaces/1/tables/.7.X",
    ];
    for (kind, foreign, harmless) in [
        (Fjall, &in_fjall[..], &["keyspaces/notes", "keyspaces/1/tables/.DS_Store"][..]),
        (Sled, &["snap.old/"], &["snap.1.generating", "blobs/.DS_Store"]),
    ] {
        let mut cluster = Cluster::start(2, kind).await;
        cluster.client(0).await.write(&add("ann", 1, "milk", 1)).await;
        cluster.kill(1).await;
        let data = cluster.configs[1].data.clone();
        let store = kind.dir(&data);
        for name in [foreign, harmless, &["lost+found/", ".DS_Store"]].concat() {
            create(&store, name);
        }

        let salvage = Salvage::open(&data, &data.with_extension("copy")).expect("it opens");
        assert_eq!((salvage.records().count(), salvage.corruption([])), (1, None));
        let refused = cluster.restart(1).await.expect_err("they are in the way").to_string();
        assert!(!refused.contains("unusable"), "{refused}");
        for (number, name) in foreign.iter().map(|name| name.trim_end_matches('/')).enumerate() {
            assert!(refused.contains(name), "{name} is missing in: {refused}");
            fs::rename(store.join(name), data.join(number.to_string())).expect("it was kept");
        }
        cluster.restart(1).await.expect("the store is intact");
    }
}
