//! Lookups beside fjall's own, in tables of every kind and while they change.

use std::{
    fs,
    time::{Duration, Instant},
};

use bytes::Bytes;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, compaction::Leveled};
use tempfile::TempDir;

use super::*;
use crate::engine::{Batch, Engine, FjallEngine, Options};

const KEYS: u32 = 2_000;
const PATIENCE: Duration = Duration::from_secs(20);

/// A keyspace that compacts only when it is told to.
struct Store {
    records: Keyspace,
    db: Database,
    _folder: TempDir,
}

impl Store {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let db = Database::builder(folder.path()).open().expect("a store");
        let never = Arc::new(Leveled::default().with_l0_threshold(u8::MAX));
        let options = || KeyspaceCreateOptions::default().compaction_strategy(never);
        let records = db.keyspace("records", options).expect("a keyspace");
        Self { records, db, _folder: folder }
    }

    /// Writes a table with every key whose number this divides; one in five is removed.
    fn add_table(&self, every: u32) {
        for number in (0..KEYS).filter(|number| number % every == 0) {
            let written = match number / every % 5 {
                4 => self.records.remove(key(number)),
                _ => self.records.insert(key(number), format!("{number} of every {every}")),
            };
            written.expect("it is written");
        }
        self.records.rotate_memtable_and_wait().expect("a table");
    }

    /// A lookup without a thread, with all locators that fit so many bytes.
    fn lookup(&self, bytes: u64) -> Lookup {
        let (tree, locators) = (self.records.tree.clone(), Arc::<RwLock<_>>::default());
        let builder = Builder { tree: tree.clone(), bytes, locators: locators.clone() };
        while builder.step() {}
        let unflushed = Unflushed::of(&tree);
        Lookup { tree, unflushed, locators, announced: 0.into(), builder: None }
    }

    fn tables(&self) -> Vec<Table> {
        self.records.tree.current_version().iter_tables().cloned().collect()
    }

    fn assert_agrees_with(&self, lookup: &Lookup) {
        for key in (0..KEYS + 10).map(key) {
            let found = lookup.get(key.as_bytes()).expect("it is read");
            assert_eq!(found, self.records.get(&key).expect("it is read"), "{key}");
        }
    }
}

fn key(number: u32) -> String {
    format!("key {number}")
}

fn located(lookup: &Lookup) -> Vec<TableId> {
    let locators = lookup.locators.read().expect("nobody has panicked");
    locators.iter().filter_map(|(id, locator)| locator.as_ref().map(|_| *id)).collect()
}

#[test]
fn a_lookup_finds_what_fjall_finds_with_all_locators_with_some_and_with_none() {
    let store = Store::new();
    // While a snapshot is open, flushes keep old versions.
    let _snapshot = store.db.snapshot();
    [1, 2, 3].into_iter().for_each(|every| store.add_table(every));
    for version in 0..500 {
        store.records.insert(key(1), format!("version {version}")).expect("it is written");
    }
    store.add_table(7);
    let newest = &store.tables()[0];
    assert!(newest.metadata.item_count > 500, "a key's versions fill several blocks");
    let for_one = Locator::bytes_for(newest).expect("its entries are small");
    for (bytes, tables) in [(u64::MAX, 4), (for_one, 1), (0, 0)] {
        let lookup = store.lookup(bytes);
        assert_eq!(located(&lookup).len(), tables);
        store.assert_agrees_with(&lookup);
    }
}

#[test]
fn a_table_with_a_locator_is_read_past_fjall() {
    let store = Store::new();
    store.add_table(1);
    let cached_after = |lookup: Lookup, numbers: std::ops::Range<u32>| {
        numbers.for_each(|number| drop(lookup.get(key(number).as_bytes()).expect("it is read")));
        store.db.cache_size()
    };
    // The first read opens the file.
    let before = cached_after(store.lookup(0), 0..1);
    assert_eq!(cached_after(store.lookup(u64::MAX), 0..KEYS), before);
    assert!(cached_after(store.lookup(0), 0..KEYS) > before);
}

#[test]
fn a_damaged_block_is_an_error_and_never_an_older_value() {
    let store = Store::new();
    [1, 2].into_iter().for_each(|every| store.add_table(every));
    let before = store.lookup(u64::MAX);
    // This opens the file, and puts another block into fjall's cache.
    before.get(key(990).as_bytes()).expect("it is read");
    let path = store.tables()[0].path.clone();
    let mut bytes = fs::read(&*path).expect("a table");
    bytes[100] ^= 1;
    fs::write(&*path, bytes).expect("it is damaged");
    let after = store.lookup(u64::MAX);
    assert_eq!((located(&before).len(), located(&after).len()), (2, 1));
    for lookup in [before, after] {
        assert!(lookup.get(key(0).as_bytes()).is_err());
        let sound = lookup.get(key(990).as_bytes()).expect("it is read");
        assert_eq!(sound.as_deref(), Some(&b"990 of every 2"[..]));
    }
}

#[test]
fn locators_follow_the_tables_but_for_those_of_large_values() {
    let store = Store::new();
    [1, 2].into_iter().for_each(|every| store.add_table(every));
    let lookup = Lookup::spawn(&store.records.tree, u64::MAX).expect("a thread");
    let await_locators = |of: &[Table]| {
        let (began, mut ids) = (Instant::now(), of.iter().map(Table::id).collect::<Vec<_>>());
        ids.sort_unstable();
        while located(&lookup) != ids {
            assert!(began.elapsed() < PATIENCE, "{:?} are not {ids:?}", located(&lookup));
            store.assert_agrees_with(&lookup);
        }
    };
    await_locators(&store.tables());
    store.records.major_compact().expect("one table");
    store.records.insert("a large one", vec![0; 8 << 10]).expect("it is written");
    store.records.rotate_memtable_and_wait().expect("another table");
    let mut tables = store.tables();
    tables.retain(|table| table.metadata.item_count > 1);
    await_locators(&tables);
}

#[test]
fn no_read_is_older_than_the_last_commit_through_flushes_compactions_and_restarts() {
    const SOME: u64 = 97;
    let folder = tempfile::tempdir().expect("a folder");
    // A memtable holds a few commits.
    let options = Options { cache_bytes: 80 << 10, ..Options::default() };
    let key = |turn: u64| Bytes::from((turn % SOME).to_string());
    let committed = AtomicU64::new(0);
    let check = |engine: &FjallEngine| {
        let last = committed.load(Ordering::Acquire);
        for turn in last.saturating_sub(SOME)..last {
            let value = engine.read(&key(turn)).expect("it is read").expect("it was written");
            let found = u64::from_be_bytes(*value.first_chunk().expect("a number"));
            assert!(found >= turn, "{found} was read after {turn} was committed");
        }
    };
    for turns in [0..400_u64, 400..800] {
        let engine = FjallEngine::open(&folder.path().join("store"), &options).expect("a store");
        check(&engine);
        thread::scope(|scope| {
            let writer = scope.spawn(|| {
                for turn in turns {
                    let mut batch = Batch::new();
                    batch.write(key(turn), Some(turn.to_be_bytes().repeat(100).into()));
                    engine.commit(batch).expect("it commits");
                    committed.store(turn + 1, Ordering::Release);
                }
            });
            while !writer.is_finished() {
                check(&engine);
            }
        });
        check(&engine);
    }
}
