//! Stores: the driver's rows, chunks and rounds over a simulated tree.
//!
//! The typed records of a [`Disk`](crate::disk::Disk) are the oracle. An *audit* checks that what
//! a restart would read equals the oracle's durable state: after each round, after a power loss in
//! the middle of some rounds, and after each crash.

mod compared;
mod tree;

use std::{slice, time::Duration};

use bytes::Bytes;
use cartwheel_driver::{
    Limits,
    commit::{COMMITS, Commit, ShardId, commit_round, decode_count},
    engine::{Batch, Entry, Format, Reader, StorageError, Tree, Values},
    storage::{
        MEMBERSHIP, RECORDS, ShardStorage, engine_key,
        rows::{BASES, HEAD_VERSION, base_key},
    },
};
use cartwheel_environment::rng::Rng;
use cartwheel_properties::panics;
use cartwheel_protocol::{
    id::NodeId,
    key::{Partition, RecordKey},
    record::{Record, Storage, Stored},
};

pub(crate) use self::{
    compared::{Compared, Mismatch},
    tree::Activity,
};
use self::{
    compared::{compare, compare_pages},
    tree::SimulatedTree,
};
use crate::settings::StoreSettings;

/// The last durable step of each writer in a round.
pub(crate) type Marks = Vec<(ShardId, u64)>;

/// The store on one disk.
#[derive(Debug)]
pub(crate) struct Store {
    tree: SimulatedTree,
    /// As in a node, these last from one opening of the store to the next.
    values: Values,
    /// The number of rounds that had writes.
    commits: u64,
}

/// Reads the values of a store.
pub(crate) struct StoreReader<'a> {
    store: &'a Store,
    /// The time that each read seems to wait for the disk.
    waits: Duration,
}

/// What a restart must find in a store.
pub(crate) struct Contents {
    pub(crate) records: Vec<(RecordKey, Stored)>,
    /// The encoded membership state.
    pub(crate) membership: Option<Bytes>,
    pub(crate) commits: u64,
}

impl Store {
    /// Creates an empty store. Without settings, it has a default node's format.
    pub(crate) fn new(settings: Option<&StoreSettings>) -> Self {
        let format = settings.map_or(Format::FJALL, |settings| Format {
            threshold_bytes: 2 * settings.chunk_bytes,
            chunk_bytes: settings.chunk_bytes,
            batch_chunks: settings.batch_chunks,
            ..if settings.is_sled { Format::SLED } else { Format::FJALL }
        });
        Self::unopened(SimulatedTree::new(format), 0)
    }

    fn unopened(tree: SimulatedTree, commits: u64) -> Self {
        Self { tree, values: Values::new(false), commits }
    }

    /// Opens the store as a starting node does, which forgets what the driver had in memory.
    pub(crate) fn open(&mut self) -> Result<(), Mismatch> {
        self.values = Values::new(false);
        let failed = |error| Mismatch::new(format!("fails: {error}")).when("in its recovery");
        Values::recover(&self.tree).map_err(failed)
    }

    /// Returns the number of rounds that had writes.
    pub(crate) fn commits(&self) -> u64 {
        self.commits
    }

    pub(crate) fn activity(&self) -> Activity {
        self.tree.activity()
    }

    /// Returns a reader whose reads seem to wait for the disk as long as `waits`.
    pub(crate) fn reader(&self, waits: Duration) -> StoreReader<'_> {
        StoreReader { store: self, waits }
    }

    /// Runs a round, and adds its marks to `marks`.
    pub(crate) fn commit(&mut self, round: Vec<Commit>, marks: &mut Marks) -> Result<(), Mismatch> {
        self.tree.trim_log();
        let has_writes = round.iter().any(|commit| !commit.writes.is_empty());
        let committed = self.run_round(round, marks);
        self.commits += u64::from(has_writes);
        committed.map_err(|error| Mismatch::new(format!("fails: {error}")).when("in a commit"))
    }

    /// Checks that a shard without a cache reads `key` as it was `written`.
    pub(crate) fn check_record(&self, key: &RecordKey, written: &Stored) -> Result<(), Mismatch> {
        let read = restarted_shard().over(&self.reader(Duration::ZERO)).read(key);
        compare(key, &read, written).map_err(|mismatch| mismatch.when("after a commit"))
    }

    /// Checks a copy of the store that has lost power during the last round, or just after its
    /// fsync. The round is atomic, and durable once it has been fsynced.
    pub(crate) fn check_power_loss(
        &self,
        before: &Contents,
        after: &Contents,
        rng: &mut Rng,
    ) -> Result<(), Mismatch> {
        let (synced, logged) = self.tree.logged();
        let kept = if rng.chance(0.5) { synced } else { rng.below(logged as u64 + 1) as usize };
        let mut copy = Self::unopened(self.tree.clone(), self.commits);
        copy.tree.lose_power(kept);
        copy.open()?;
        let checked = copy.check(after);
        if kept >= synced {
            return checked.map_err(|mismatch| mismatch.when("if the power fails after a commit"));
        }
        let checked = checked.or_else(|_| copy.check(before));
        checked.map_err(|mismatch| mismatch.when("if the power fails during a commit"))
    }

    /// Loses power in a round with the `lost` commits, and recovers. One read may fail meanwhile.
    /// The store must then have the `durable` contents, if they are given.
    pub(crate) fn crash(
        &mut self,
        lost: Vec<Commit>,
        durable: Option<&Contents>,
        rng: &mut Rng,
    ) -> Result<(), Mismatch> {
        self.tree.is_failing = true;
        self.tree.reads_left.set(rng.chance(0.5).then(|| rng.below(64) >> rng.below(5)));
        let mut marks = Marks::new();
        if self.run_round(lost, &mut marks).is_err() && !marks.is_empty() {
            return Err(Mismatch::new("reports it as durable".into()).when("in a failed commit"));
        }

        let (synced, logged) = self.tree.logged();
        self.tree.lose_power(rng.between(synced as u64, logged as u64) as usize);
        let is_recovered = self.open().is_ok();
        self.tree.reads_left.set(None);
        if !is_recovered {
            self.open()?;
        }
        let Some(durable) = durable else { return Ok(()) };
        self.check(durable).map_err(|mismatch| mismatch.when("after a crash"))?;
        self.check_failed_reads(durable, rng).map_err(|it| it.when("after an I/O error"))
    }

    /// Stores or removes a record outside of any round.
    pub(crate) fn overwrite(&self, key: &RecordKey, record: Option<Record>) {
        let mut shard = restarted_shard();
        shard.over(&self.reader(Duration::ZERO)).write(key.clone(), record);
        shard.end_step();
        let mut batch = Batch::new();
        for write in shard.take_commit().expect("a step has ended").writes {
            batch.write(write.key, write.value);
        }
        self.values.commit(&self.tree, &batch).expect("the tree has no fault");
    }

    /// Flips a bit in one of the rows of `key`, or removes its base.
    pub(crate) fn corrupt(&self, key: &RecordKey, rng: &mut Rng) {
        let main = engine_key(key);
        let mut batch = Batch::new();
        for at in [base_key(&main), main] {
            let is_base = at[0] == BASES;
            let Ok(Some(row)) = self.reader(Duration::ZERO).read(&at) else { continue };
            if is_base && rng.chance(0.5) {
                continue;
            }
            let mut flipped = row.to_vec();
            flipped[rng.below(row.len() as u64) as usize] ^= 1 << rng.below(8);
            let is_removed = is_base && rng.chance(0.5);
            batch.write(at, if is_removed { None } else { Some(flipped.into()) });
            break;
        }
        self.values.commit(&self.tree, &batch).expect("the tree has no fault");
    }

    fn run_round(&self, round: Vec<Commit>, marks: &mut Marks) -> Result<(), StorageError> {
        let commit = |batch, _| self.values.commit(&self.tree, &batch);
        commit_round(round, self.commits, commit, |shard, step| marks.push((shard, step)))
    }

    /// Checks that the store has exactly these contents.
    fn check(&self, expected: &Contents) -> Result<(), Mismatch> {
        let reader = self.reader(Duration::ZERO);
        let first = RecordKey::start_of(Partition(0));
        let records = restarted_shard().over(&reader).scan(&first, None, usize::MAX);
        compare_pages(&records, &expected.records)?;

        if reader.read(MEMBERSHIP).ok().as_ref() != Some(&expected.membership) {
            return Err(Mismatch::new("reads other votes or views than were saved".to_owned()));
        }
        let commits = reader.read(COMMITS).and_then(decode_count);
        if commits.as_ref().ok() != Some(&expected.commits) {
            let why = format!("reads its {} commits as {commits:?}", expected.commits);
            return Err(Mismatch::new(why));
        }
        if expected.records.iter().any(|(_, stored)| *stored == Stored::Corrupt) {
            return Ok(());
        }
        self.check_leaks()
    }

    /// Checks that every base has a head, and every chunk a value.
    fn check_leaks(&self) -> Result<(), Mismatch> {
        let unreadable = |why: String| Mismatch::new(format!("cannot read a row: {why}"));
        let rows = self.reader(Duration::ZERO).scan(&[], None, usize::MAX);
        let Format { threshold_bytes, chunk_bytes, .. } = self.tree.format();
        let mut heads = 0;
        let mut bases = 0;
        let mut entries = 0;
        for (key, row) in rows.map_err(|error| unreadable(error.to_string()))? {
            let row = row.map_err(|error| unreadable(error.to_string()))?;
            heads += usize::from(is_head(&key, &row));
            bases += usize::from(key[0] == BASES);
            entries += 1;
            if row.len() >= threshold_bytes {
                entries += row.len().div_ceil(chunk_bytes);
            }
        }

        if bases != heads {
            return Err(Mismatch::new(format!("keeps {bases} bases for {heads} heads")));
        }
        if self.tree.len() != entries {
            let why = format!("keeps {} entries for values that need {entries}", self.tree.len());
            return Err(Mismatch::new(why));
        }
        Ok(())
    }

    /// Checks that a read or a scan which meets an I/O error stops the node or is right (rule R2).
    fn check_failed_reads(&self, expected: &Contents, rng: &mut Rng) -> Result<(), Mismatch> {
        let Some(record @ (key, _)) = rng.pick(&expected.records) else { return Ok(()) };
        let reader = self.reader(Duration::ZERO);
        let mut shard = restarted_shard();
        let records = shard.over(&reader);
        let mut checked = Ok(());
        for is_scan in [false, true] {
            self.tree.reads_left.set(Some(rng.below(16) >> rng.below(4)));
            let mut read = Vec::new();
            let step = || {
                read = if is_scan {
                    records.scan(key, None, 1)
                } else {
                    vec![(key.clone(), records.read(key))]
                };
            };
            if panics::catch(|| panics::step(NodeId(0), None, step)).is_ok() {
                checked = checked.and(compare_pages(&read, slice::from_ref(record)));
            }
        }
        self.tree.reads_left.set(None);
        checked
    }
}

impl Default for Store {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Clone for Store {
    /// Opens a copy of the tree, since [`Values`] have locks and cannot be copied.
    fn clone(&self) -> Self {
        let mut copy = Self::unopened(self.tree.clone(), self.commits);
        copy.open().expect("the tree has no fault");
        copy
    }
}

impl Reader for StoreReader<'_> {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.store.values.read(&self.store.tree, key)
    }

    fn timed_read(&self, key: &[u8]) -> Result<(Option<Bytes>, Duration), StorageError> {
        Ok((self.read(key)?, self.waits))
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        self.store.values.scan(&self.store.tree, from, until, limit)
    }
}

/// Returns whether a row is the head of a large cart.
pub(crate) fn is_head(key: &[u8], row: &[u8]) -> bool {
    key.first() == Some(&RECORDS) && row.first() == Some(&HEAD_VERSION)
}

/// Returns the storage of a shard that has all partitions, and nothing in memory.
fn restarted_shard() -> ShardStorage {
    ShardStorage::new(ShardId(0), 1, &Limits { cache_bytes: 0, ..Limits::default() })
}
