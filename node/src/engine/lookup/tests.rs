//! Lookups beside fjall's own, in tables of every kind and while they change.

use std::{
    fs,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use fjall::{
    Database, Keyspace, KeyspaceCreateOptions, compaction::Leveled, config::RestartIntervalPolicy,
};
use tempfile::TempDir;

use super::*;
use crate::engine::{Batch, Engine, FjallEngine, Options, checksum, pieces};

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
        Self::with_whole_keys(1)
    }

    /// A store that writes one of so many keys whole, and the others without their beginning.
    fn with_whole_keys(every: u8) -> Self {
        Self::within(tempfile::tempdir().expect("a folder"), every)
    }

    fn within(folder: TempDir, every: u8) -> Self {
        let db = Database::builder(folder.path()).open().expect("a store");
        let never = Arc::new(Leveled::default().with_l0_threshold(u8::MAX));
        let options = KeyspaceCreateOptions::default()
            .compaction_strategy(never)
            .data_block_restart_interval_policy(RestartIntervalPolicy::all(every));
        let records = db.keyspace("records", || options).expect("a keyspace");
        Self { records, db, _folder: folder }
    }

    fn put(&self, key: &str, value: &str) {
        self.records.insert(key, &*sealed(key, value)).expect("it is written");
    }

    /// Writes a table with every key whose number this divides; one in five is removed.
    fn add_table(&self, every: u32) {
        for number in (0..KEYS).filter(|number| number % every == 0) {
            match number / every % 5 {
                4 => self.records.remove(key(number)).expect("it is removed"),
                _ => self.put(&key(number), &format!("{number} of every {every}")),
            }
        }
        self.records.rotate_memtable_and_wait().expect("a table");
    }

    /// A lookup without a thread, with all locators that fit so many bytes.
    fn lookup(&self, bytes: u64) -> Lookup {
        let mut builder = Builder::new(&self.records.tree, bytes);
        while builder.step() {}
        let Builder { tree, tables, .. } = builder;
        let unflushed = Unflushed::of(&tree);
        let read_ahead = ReadAhead::default();
        Lookup { unflushed, read_ahead, tree, tables, builder: None }
    }

    fn tables(&self) -> Vec<Table> {
        self.records.tree.current_version().iter_tables().cloned().collect()
    }

    fn assert_agrees_with(&self, lookup: &Lookup) {
        for key in (0..KEYS + 10).map(key) {
            let found = lookup.get(key.as_bytes()).expect("it is read");
            let expected = self.records.get(&key).expect("it is read");
            assert_eq!(found.as_deref(), expected.as_deref(), "{key}");
        }
    }
}

fn key(number: u32) -> String {
    format!("key {number}")
}

fn sealed(key: &str, value: &str) -> Bytes {
    checksum::seal(pieces::key_of(key.as_bytes()), value.as_bytes())
}

fn located(lookup: &Lookup) -> Vec<TableId> {
    let tables = lookup.tables.read().expect("nobody has panicked");
    let located = tables.runs.iter().flatten().filter(|table| table.locator.is_some());
    let mut ids: Vec<TableId> = located.map(|located| located.table.id()).collect();
    ids.sort_unstable();
    ids
}

#[test]
fn a_lookup_finds_what_fjall_finds_with_all_locators_with_some_and_with_none() {
    for store in [Store::new(), Store::with_whole_keys(4)] {
        // While a snapshot is open, flushes keep old versions.
        let _snapshot = store.db.snapshot();
        [1, 2, 3].into_iter().for_each(|every| store.add_table(every));
        (0..500).for_each(|version| store.put(&key(1), &format!("version {version}")));
        store.put(&key(2), &"too long for a place".repeat(200));
        store.records.insert(key(3), "not sealed").expect("it is written");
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
}

#[test]
fn a_key_is_found_in_whichever_table_of_a_run_has_it() {
    let store = Store::new();
    store.add_table(1);
    store.records.tree.major_compact(8 << 10, 0).expect("small tables");
    let lookup = store.lookup(u64::MAX);
    assert!(located(&lookup).len() > 3);
    store.assert_agrees_with(&lookup);
}

#[test]
fn a_sealed_memtable_hides_the_tables_before_and_after_the_filter_hears_of_the_seal() {
    let store = Store::new();
    store.add_table(1);
    // Otherwise fjall would move the table to the last level at some time.
    store.records.major_compact().expect("it is there");
    let lookup = store.lookup(u64::MAX);
    lookup.note_write(key(0).as_bytes());
    store.put(&key(0), "newer");
    // The tree's own call: nobody flushes this one.
    store.records.tree.rotate_memtable().expect("it is sealed");
    let read = || lookup.get(key(0).as_bytes()).expect("it is read");
    assert_eq!(read(), Some(sealed(&key(0), "newer")));
    lookup.note_seal();
    assert_eq!(read(), Some(sealed(&key(0), "newer")));
}

/// A seal names its key by a hash, with which anybody can find another key.
#[test]
fn the_place_of_another_key_gives_no_value_even_if_that_is_sealed_for_this_key() {
    let store = Store::new();
    store.put("xmine", "mine");
    store.records.insert("xyours", &*sealed("xmine", "forged")).expect("it is written");
    store.records.rotate_memtable_and_wait().expect("a table");
    let locator = Locator::build(&store.tables()[0]).expect("it is read");
    let place_of = |key: &[u8]| locator.find(hash_of(key)).expect("a place");
    let read_at = |key: &[u8]| locator.read(place_of(key), b"xmine", &ReadAhead::default());
    assert_eq!(read_at(b"xmine"), Some(sealed("xmine", "mine")));
    assert_eq!(read_at(b"xyours"), None);
}

#[test]
fn a_table_with_a_locator_is_read_past_fjall() {
    let store = Store::new();
    // Lengths of one byte and of two.
    let keys: Vec<String> = (2..300).map(|length| "k".repeat(length)).collect();
    keys.iter().for_each(|key| store.put(key, key));
    store.records.rotate_memtable_and_wait().expect("a table");
    // Otherwise fjall would move the table to the last level at some time.
    store.records.major_compact().expect("it is there");
    let cached_after = |lookup: Lookup| {
        for key in &keys {
            assert_eq!(lookup.get(key.as_bytes()).expect("it is read"), Some(sealed(key, key)));
        }
        store.db.cache_size()
    };
    let before = store.db.cache_size();
    assert_eq!(cached_after(store.lookup(u64::MAX)), before);
    assert!(cached_after(store.lookup(0)) > before);
}

/// The bytes that this thread has asked a disk for.
#[cfg(target_os = "linux")]
fn bytes_fetched() -> Option<u64> {
    let counts = fs::read_to_string("/proc/thread-self/io").ok()?;
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
}

#[cfg(target_os = "linux")]
#[test]
fn entries_are_fetched_ahead_for_a_while_after_a_read_has_waited_for_the_disk() {
    use std::io::Write;

    use rustix::fs::{Advice, FsWord, fadvise, fstatfs};

    const EXT4: FsWord = 0xef53;
    // The temporary folder may be in memory.
    let program = std::env::current_exe().expect("this program");
    let folder = tempfile::tempdir_in(program.parent().expect("its folder"));
    let store = Store::within(folder.expect("a folder"), 1);
    (0..KEYS).for_each(|number| store.put(&key(number), &"v".repeat(800)));
    store.records.rotate_memtable_and_wait().expect("a table");
    // Otherwise fjall would move the table to the last level at some time.
    store.records.major_compact().expect("it is there");
    let lookup = store.lookup(u64::MAX);
    let table = fs::File::open(&*store.tables()[0].path).expect("a table");
    let evict = || fadvise(&table, 0, None, Advice::DontNeed).expect("it is advice");
    let keys = || [300, 500, 700].map(|number| key(number).into_bytes()).into_iter();
    let read = || assert!(keys().all(|key| lookup.get(&key).expect("it is read").is_some()));
    let read_fetches = || {
        let before = bytes_fetched();
        read();
        bytes_fetched() > before
    };
    let assert_idle =
        || lookup.read_ahead(keys().inspect(|_| panic!("no read has waited of late")));
    assert_idle();
    evict();
    if !(fstatfs(&table).is_ok_and(|system| system.f_type == EXT4) && read_fetches()) {
        let said = b"skipped: the build is not on ext4, or reads of the disk are not counted\n";
        return io::stderr().write_all(said).expect("standard error takes it");
    }
    // The count also has the pages of this program, when they are first used.
    let are_fetched_ahead = (0..20).any(|_| {
        evict();
        lookup.read_ahead(keys());
        !read_fetches()
    });
    assert!(are_fetched_ahead, "each read asks the disk itself");
    (0..100).for_each(|_| lookup.read_ahead(keys()));
    read();
    assert_idle();
}

#[test]
fn a_damaged_entry_is_an_error_and_never_an_older_value() {
    let store = Store::new();
    [1, 2].into_iter().for_each(|every| store.add_table(every));
    let before = store.lookup(u64::MAX);
    let path = store.tables()[0].path.clone();
    let sound = fs::read(&*path).expect("a table");
    let start = sound.windows(6).position(|bytes| bytes == b"\x05key 0").expect("the first key");
    for byte in start..start + 7 + sealed(&key(0), "0 of every 2").len() {
        let mut bytes = sound.clone();
        bytes[byte] ^= 1;
        fs::write(&*path, bytes).expect("it is damaged");
        let after = store.lookup(u64::MAX);
        assert_eq!((located(&before).len(), located(&after).len()), (2, 1));
        for lookup in [&before, &after] {
            assert!(lookup.get(key(0).as_bytes()).is_err(), "byte {byte}");
            let other = lookup.get(key(990).as_bytes()).expect("it is read");
            assert_eq!(other, Some(sealed(&key(990), "990 of every 2")));
        }
    }
}

#[test]
fn compacted_tables_are_let_go_of_though_nothing_is_read() {
    let store = Store::new();
    store.add_table(1);
    let lookup = Lookup::spawn(&store.records.tree, u64::MAX).expect("a thread");
    for _ in 0..2 {
        store.records.major_compact().expect("another table");
        lookup.note_seal();
        let began = Instant::now();
        while located(&lookup) != [store.tables()[0].id()] {
            assert!(began.elapsed() < PATIENCE, "{:?} are held", located(&lookup));
            thread::yield_now();
        }
    }
}

#[test]
fn locators_follow_the_tables_but_for_those_of_large_values() {
    let store = Store::new();
    [1, 2].into_iter().for_each(|every| store.add_table(every));
    let lookup = Lookup::spawn(&store.records.tree, u64::MAX).expect("a thread");
    let await_locators = |of: &[Table]| {
        let began = Instant::now();
        let mut ids = of.iter().map(Table::id).collect::<Vec<_>>();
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
                    let value = turn.to_be_bytes().repeat(100);
                    batch.write(key(turn), Some(checksum::seal(&key(turn), &value)));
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
