//! Power losses while fjall's compactor reclaims space or aborts a compaction.
//!
//! The compactor checks the free space as it works. The tests intercept these queries to pause it,
//! to commit in the middle of a compaction, and to abort one. The disk meanwhile records a power
//! loss at each step, and every one of them is recovered afterwards.

use std::{
    collections::BTreeMap,
    sync::{Arc, mpsc::Receiver},
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_node::{
    EngineKind,
    engine::{self, Batch, Engine, Options},
};

use crate::{
    disk::{LossyDisks, SpaceQuery},
    open,
};

const DISK: &str = "running";
const VALUE_BYTES: u64 = 1_000;
/// The engine's memory, of which a memtable gets a fifth.
const CACHE_BYTES: u64 = 5 * MEMTABLE_VALUES * VALUE_BYTES;
/// The number of values that fill a memtable.
const MEMTABLE_VALUES: u64 = 48;
/// A lower bound on what a compaction writes between two space queries, in bytes.
const MIN_OUTPUT_BYTES: u64 = 128 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(120);

type Contents = BTreeMap<Bytes, Bytes>;

/// A store and the history of its contents.
struct Store<'a> {
    disks: &'a LossyDisks,
    /// Dropped before the engine, which waits for a paused compactor.
    queries: Receiver<SpaceQuery>,
    engine: Arc<dyn Engine>,
    /// For each commit, the number of power losses before it returned, and the resulting contents.
    history: Vec<(usize, Contents)>,
    deadline: Instant,
}

impl<'a> Store<'a> {
    fn create(disks: &'a LossyDisks) -> Self {
        let options = Options { cache_bytes: CACHE_BYTES, ..Options::default() };
        let path = disks.format(DISK).join("store");
        // Reopening trims the preallocated journal, which each recovery would otherwise read.
        drop(open(EngineKind::Fjall, &path).unwrap());
        let engine = engine::open(EngineKind::Fjall, &path, &options).unwrap();
        let queries = disks.intercept_space_queries();
        let history = vec![(0, Contents::new())];
        Self { disks, queries, engine, history, deadline: Instant::now() + TIMEOUT }
    }

    /// Writes a value that identifies this commit to the keys with these numbers.
    fn write(&mut self, numbers: impl IntoIterator<Item = u64>) {
        let value = vec![self.history.len() as u8; VALUE_BYTES as usize];
        self.commit(numbers, Some(value.into()));
    }

    /// Writes a memtable's worth of new keys.
    fn fill_memtable(&mut self) {
        let first = self.history.len() as u64 * MEMTABLE_VALUES;
        self.write(first..first + MEMTABLE_VALUES);
    }

    fn commit(&mut self, numbers: impl IntoIterator<Item = u64>, value: Option<Bytes>) {
        let mut contents = self.history.last().unwrap().1.clone();
        let mut batch = Batch::new();
        for key in numbers.into_iter().map(key) {
            batch.write(key.clone(), value.clone());
            match &value {
                Some(value) => contents.insert(key, value.clone()),
                None => contents.remove(&key),
            };
        }
        self.engine.commit(batch).unwrap();
        self.history.push((self.disks.recorded_power_losses(), contents));
    }

    /// Waits briefly for a space query, and fails once the test's deadline has passed.
    fn poll(&self, goal: &str) -> Option<SpaceQuery> {
        assert!(Instant::now() < self.deadline, "timed out waiting until {goal}");
        self.queries.recv_timeout(POLL_INTERVAL).ok()
    }

    /// Repeats `provoke` until the compactor pauses in a space query.
    fn next_query(&mut self, provoke: impl Fn(&mut Self)) -> SpaceQuery {
        loop {
            if let Some(query) = self.poll("the compactor checks the free space") {
                return query;
            }
            provoke(self);
        }
    }

    /// Aborts the compaction that is paused in `query`, and waits until its output is deleted.
    fn abort(&self, query: SpaceQuery) {
        let unlinked = self.disks.unlinked_bytes();
        query.report_full();
        while self.disks.unlinked_bytes() < unlinked + MIN_OUTPUT_BYTES {
            // No retry may succeed, because that would delete files too.
            if let Some(retry) = self.poll("the aborted compaction's output is deleted") {
                retry.report_full();
            }
        }
    }

    /// Closes the store and recovers from each recorded power loss. The result must be writable,
    /// and have the contents after the last acknowledged commit or the one in flight.
    fn assert_recovers_from_every_power_loss(self) {
        let Self { disks, queries, engine, history, .. } = self;
        drop(queries);
        drop(engine);
        for (loss, disk) in disks.finish_recording().iter().enumerate() {
            let engine = open(EngineKind::Fjall, &disks.dir(disk).join("store"))
                .unwrap_or_else(|error| panic!("{disk}: {error}"));
            let entries = engine
                .scan(b"", None, usize::MAX)
                .unwrap_or_else(|error| panic!("{disk}: {error}"));
            let found: Contents =
                entries.into_iter().map(|(key, value)| (key, value.expect(disk))).collect();
            let acknowledged = history.iter().rposition(|(losses, _)| *losses <= loss).unwrap();
            assert!(
                history[acknowledged..].iter().take(2).any(|(_, contents)| *contents == found),
                "{disk}: the contents are not those after commit {acknowledged} or the next"
            );
            engine.commit(Batch::new()).expect(disk);
            drop(engine);
            disks.discard(disk);
        }
    }
}

/// Returns a key that is far from those of neighbouring numbers, so that all tables overlap.
fn key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.reverse_bits().to_be_bytes())
}

#[test]
#[ignore = "needs FUSE"]
fn power_loss_during_a_reclaim_loses_and_resurrects_nothing() {
    const KEYS: u64 = 400;
    const REMOVED: u64 = 100;
    /// The number of space queries before the one in the middle of the merge into the last level.
    const EARLIER_QUERIES: u64 = 4;
    let disks = LossyDisks::mount();
    let mut store = Store::create(&disks);
    store.write(0..KEYS);
    store.commit(0..REMOVED, None);
    store.engine.set_short_of_space(true);
    let mut query = store.next_query(|_| {});
    let reclaimed_size = store.engine.size_bytes().unwrap() - REMOVED * VALUE_BYTES * 3 / 4;

    disks.record_power_losses(DISK);
    for number in 0..EARLIER_QUERIES {
        // One removed key returns, and one other key is overwritten.
        store.write([number, REMOVED + number]);
        drop(query);
        query = store.next_query(|_| {});
    }
    store.abort(query);
    while store.engine.size_bytes().unwrap() > reclaimed_size {
        drop(store.poll("the second attempt has reclaimed the space"));
    }
    store.assert_recovers_from_every_power_loss();
}

#[test]
#[ignore = "needs FUSE"]
fn power_loss_during_an_aborted_compaction_loses_nothing() {
    let disks = LossyDisks::mount();
    let mut store = Store::create(&disks);
    let at_start = store.next_query(Store::fill_memtable);

    disks.record_power_losses(DISK);
    drop(at_start);
    let midway = store.next_query(|_| {});
    // A table that is flushed now is newer than the compaction's output, but must not be deleted
    // with it. A full memtable waits for the previous flush, so at least one completes.
    for _ in 0..3 {
        store.fill_memtable();
    }
    store.abort(midway);
    // The next flush makes the deletion durable.
    for _ in 0..3 {
        store.fill_memtable();
    }
    store.assert_recovers_from_every_power_loss();
}
