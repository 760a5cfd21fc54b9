//! Shard storage: a shard's records, over the overlay of its uncommitted writes.
//!
//! Records are written as checksummed [`rows`]. A record that fails verification or
//! decoding is reported as corrupt, never as absent. A shard sees only its own partitions, because
//! other threads may be modifying the rest.
//!
//! The core's [`Storage`] trait is infallible, so the node halts (fail-stop) if the engine cannot
//! read or cannot list its keys.

mod cache;
mod digests;
mod recent_reads;
pub mod rows;

use std::{
    cell::{Cell, RefCell},
    collections::HashSet,
    mem,
    time::Duration,
};

use bytes::Bytes;
use cartwheel_protocol::{
    Input, Priority, format,
    key::{Partition, RecordKey},
    membership::PersistentState,
    object::{Digest, Object},
    record::{Record, Storage, Stored},
    shard_of,
    wire_version::BASE_VERSION,
};

pub use self::cache::Loaded;
pub(crate) use self::recent_reads::RecentReads;
use self::{
    cache::{Cached, RecordCache},
    rows::{Previous, Rows, Update},
};
use crate::{
    Limits,
    commit::{COMMITS, Commit, Overlay, ShardId},
    engine::{Entry, Reader, StorageError, Unreadable, checksum},
};

/// Key of the membership state in the engine.
pub const MEMBERSHIP: &[u8] = &[1];
/// First byte of records' keys in the engine.
pub const RECORDS: u8 = 0x11;
/// Exclusive upper bound of the engine keys that hold records.
const RECORDS_END: &[u8] = &[RECORDS + 1];

const _: () = assert!(COMMITS[0] < MEMBERSHIP[0] && MEMBERSHIP[0] < RECORDS);

/// What a shard keeps in memory of its records: their cache, and its uncommitted writes.
#[derive(Clone, Debug)]
pub struct ShardStorage {
    overlay: Overlay,
    cache: RefCell<RecordCache>,
    recent_reads: Cell<RecentReads>,
    /// The keys that are being prefetched and have not been written since that began.
    prefetching: HashSet<RecordKey>,
    shard: ShardId,
    /// Number of shards of the node.
    shards: u16,
    min_split_bytes: usize,
    /// The wire version of the shard's view, which limits the encodings that it writes (U1).
    wire_version: u8,
    /// Whether the current step serves a client. Any other step rewrites the base of a cart that it
    /// changes: after a handoff, the sender drops its copy, and the old base may be corrupt.
    is_foreground: bool,
    /// Whether the current step has written.
    has_written: bool,
    /// Size of the keys and values written since the last commit was taken.
    written_bytes: usize,
    /// The [dead bytes](crate::engine::Batch::dead_bytes) of those writes.
    dead_bytes: u64,
    /// Length of the largest version vector written so far. It is monitored because only reap
    /// rounds prune entries (rule V6).
    clock_entries: usize,
}

/// The records of one shard's partitions: a [`ShardStorage`] over its engine.
pub struct Records<'a> {
    storage: &'a mut ShardStorage,
    engine: &'a dyn Reader,
    read_bytes: Cell<usize>,
}

/// Returns the engine key of a record.
pub fn engine_key(key: &RecordKey) -> Bytes {
    let bytes = format::record_key_bytes(key);
    Bytes::from([&[RECORDS], bytes.as_slice()].concat())
}

/// Returns the value of the key [`MEMBERSHIP`] that persists the membership state.
pub fn encode_membership(saved: &PersistentState) -> Bytes {
    checksum::seal_owned(MEMBERSHIP, format::encode_persistent_state(saved))
}

impl ShardStorage {
    /// Creates the storage of one of a node's `shards` shards, which has not run a step.
    pub fn new(shard: ShardId, shards: u16, limits: &Limits) -> Self {
        Self {
            overlay: Overlay::new(shard),
            cache: RecordCache::new(limits).into(),
            recent_reads: Cell::default(),
            prefetching: HashSet::new(),
            shard,
            shards,
            min_split_bytes: limits.min_split_bytes,
            wire_version: BASE_VERSION,
            is_foreground: true,
            has_written: false,
            written_bytes: 0,
            dead_bytes: 0,
            clock_entries: 0,
        }
    }

    /// Returns the shard's records, for a step or a scan.
    pub fn over<'a>(&'a mut self, engine: &'a dyn Reader) -> Records<'a> {
        Records { storage: self, engine, read_bytes: Cell::new(0) }
    }

    /// Allows the encodings of a wire version. A view with that version must be durable, so that an
    /// older binary refuses the store (U1).
    pub fn set_wire_version(&mut self, wire_version: u8) {
        self.wire_version = wire_version;
    }

    /// Returns the sequence number of the current step.
    pub fn step(&self) -> u64 {
        self.overlay.step()
    }

    /// Returns the length of the largest version vector written so far.
    pub fn clock_entries(&self) -> usize {
        self.clock_entries
    }

    /// Ends the current step, which makes it part of the next commit.
    pub fn end_step(&mut self) {
        self.has_written = false;
        self.overlay.end_step();
    }

    /// Returns the commit of the steps that have ended since the last call, if there are any.
    pub fn take_commit(&mut self) -> Option<Commit> {
        self.cache.get_mut().forget_latest();
        let commit = self.overlay.take_commit()?;
        self.written_bytes = 0;
        Some(Commit { dead_bytes: mem::take(&mut self.dead_bytes), ..commit })
    }

    /// Begins the step that handles `input`.
    pub(crate) fn begin_step(&mut self, input: &Input) {
        self.is_foreground = if let Input::Message { message, .. } = input {
            message.priority() == Priority::Request
        } else {
            matches!(input, Input::Request { .. })
        };
    }

    /// Returns whether the current step has written.
    pub(crate) fn has_written(&self) -> bool {
        self.has_written
    }

    /// Returns the size of the writes that the next commit will have.
    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Drops the writes of steps up to `durable` from the overlay, since the engine now has them.
    pub(crate) fn trim(&mut self, durable: u64) {
        self.overlay.trim(durable);
    }

    /// Returns whether `key` can be read without the engine.
    pub(crate) fn is_in_memory(&self, key: &RecordKey) -> bool {
        self.cache.borrow().get(key).is_some()
            || self.overlay.uncommitted(&engine_key(key)).is_some()
    }

    /// See [`Storage::is_known_to_have`].
    pub(crate) fn has_digest(&self, key: &RecordKey, digest: Digest) -> bool {
        self.cache.borrow().has_digest(key, digest)
    }

    /// Announces a read of `key` on another thread. The key must not be [in
    /// memory](Self::is_in_memory), so that the engine has its current value, nor be prefetched
    /// already.
    pub(crate) fn begin_prefetch(&mut self, key: RecordKey) {
        self.prefetching.insert(key);
    }

    /// Caches what a prefetch has `read`, unless the key has been written meanwhile.
    pub(crate) fn finish_prefetch(&mut self, key: RecordKey, read: Option<Box<Loaded>>) {
        let is_current = self.prefetching.remove(&key);
        mutant!(StalePrefetchCached, let is_current = true);
        let Some(read) = read else { return };
        self.note_read(read.took, read.cached.rows.stored_bytes());
        if is_current {
            self.cache.get_mut().insert(key, read.cached, true);
        }
    }

    /// Returns the duration and size of the recent reads past the cache.
    pub(crate) fn recent_reads(&self) -> RecentReads {
        self.recent_reads.get()
    }

    /// Records a read past the cache.
    pub(crate) fn note_read(&self, took: Duration, bytes: usize) {
        self.recent_reads.set(self.recent_reads.get().with(took, bytes));
    }

    fn is_own(&self, partition: Partition) -> bool {
        shard_of(partition, self.shards) == self.shard.0
    }

    /// Next partition of this shard after `partition`.
    fn next_own(&self, partition: Partition) -> Partition {
        let shards = u32::from(self.shards);
        let next = partition.0 + 1;
        let ahead = (u32::from(self.shard.0) + shards - next % shards) % shards;
        Partition(next + ahead)
    }
}

impl Records<'_> {
    /// Returns the stored size of the last record that was read by its key.
    pub fn read_bytes(&self) -> usize {
        self.read_bytes.get()
    }

    /// Reads a row, including uncommitted writes.
    fn row(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.storage.overlay.read(self.engine, key)
    }

    /// Like [`Self::row`], and also returns how long the read has waited for the disk.
    fn timed_row(&self, key: &[u8]) -> Result<(Option<Bytes>, Duration), StorageError> {
        match self.storage.overlay.uncommitted(key) {
            Some(value) => Ok((value.cloned(), Duration::ZERO)),
            None => self.engine.timed_read(key),
        }
    }

    /// Returns the writes that replace the record of `key`, and the size of what they replace.
    fn encode(&self, key: &RecordKey, record: Option<&Record>) -> (Update, usize) {
        let ShardStorage { wire_version, min_split_bytes, is_foreground, .. } = *self.storage;
        let at = engine_key(key);
        let cache = self.storage.cache.borrow();
        let cached = cache.peek(key);
        let rows = cached.map(|cached| cached.rows.clone()).or_else(|| self.read_rows(&at));
        let trusted = cached.filter(|_| is_foreground);
        let object = trusted.and_then(|cached| cached.record.as_ref()).map(|record| &record.object);
        let previous = Previous { rows: rows.as_ref(), object };
        let replaced_bytes = previous.rows.map_or(0, Rows::stored_bytes);
        (rows::encode(at, record, previous, wire_version, min_split_bytes), replaced_bytes)
    }

    /// Reads what a write of `key` replaces, or `None` if it is corrupt. Only a repair, or a write
    /// that follows a scan as in a purge, does not find that in the cache.
    fn read_rows(&self, key: &[u8]) -> Option<Rows> {
        match self.row(key) {
            Ok(Some(main)) => Rows::describe(key, &main),
            Ok(None) => Some(Rows::default()),
            // The write must still be able to repair the record.
            Err(StorageError::Corrupt(_)) => None,
            Err(error) => fail_stop(&error),
        }
    }

    /// Returns the result of a read, and records its size.
    fn found(&self, cached: &Cached) -> Stored {
        self.read_bytes.set(cached.rows.stored_bytes());
        cached.record.clone().map_or(Stored::Absent, Stored::Found)
    }

    /// Returns the result of a read that found a corrupt record. Any other error stops the node.
    fn failed(&self, key: &RecordKey, error: &StorageError) -> Stored {
        let StorageError::Corrupt(reason) = error else { fail_stop(error) };
        self.engine.note_corruption(&engine_key(key), reason);
        // The cached copy would let this replica acknowledge what its disk has lost.
        self.storage.cache.borrow_mut().remove(key);
        Stored::Corrupt
    }

    /// Decodes `page` into `found`, stopping at the first entry of another shard. Returns the key
    /// at which to resume the scan, or `None` at the end of the range.
    fn decode_own(
        &self,
        page: Vec<Entry>,
        page_limit: usize,
        found: &mut Vec<(RecordKey, Stored)>,
    ) -> Option<Bytes> {
        let last = page.last().filter(|_| page.len() >= page_limit);
        let after = last.map(|(last, _)| Bytes::from([last.as_ref(), &[0]].concat()));
        for (bytes, value) in page {
            let key = match format::parse_record_key(&bytes[1..]) {
                Ok(key) => key,
                Err(error) => {
                    self.engine.note_corruption(&bytes, &error.to_string());
                    continue;
                }
            };
            if !self.storage.is_own(key.partition) {
                let next = self.storage.next_own(key.partition);
                return Some(engine_key(&RecordKey::start_of(next)));
            }

            let decoded = value
                .map_err(|Unreadable(reason)| StorageError::Corrupt(reason))
                .and_then(|main| rows::decode(&bytes, &main, |base| self.row(base)));
            let stored = match decoded {
                Ok((record, _)) => Stored::Found(record),
                Err(error) => self.failed(&key, &error),
            };
            found.push((key, stored));
        }
        after
    }
}

impl Storage for Records<'_> {
    fn read(&self, key: &RecordKey) -> Stored {
        assert!(self.storage.is_own(key.partition), "{key} is another shard's");
        if let Some(cached) = self.storage.cache.borrow().get(key) {
            return self.found(cached);
        }
        match Loaded::from_rows(key, |row| self.timed_row(row)) {
            Ok(Loaded { cached, took }) => {
                self.storage.note_read(took, cached.rows.stored_bytes());
                let stored = self.found(&cached);
                self.storage.cache.borrow_mut().insert(key.clone(), cached, false);
                stored
            }
            Err(error) => self.failed(key, &error),
        }
    }

    fn write(&mut self, key: RecordKey, record: Option<Record>) {
        assert!(self.storage.is_own(key.partition), "{key} is another shard's");
        mutant!(TargetsOnlyCached, if mutants::caches_targets(self, &key, &record) => return);
        let (Update { main, base, rows }, replaced_bytes) = self.encode(&key, record.as_ref());
        let storage = &mut *self.storage;
        let clock = record.as_ref().map_or(0, |record| record.object.seen().len());
        storage.clock_entries = storage.clock_entries.max(clock);

        storage.dead_bytes += replaced_bytes.saturating_sub(rows.stored_bytes()) as u64;
        storage.has_written = true;
        for write in [Some(main), base].into_iter().flatten() {
            storage.written_bytes += write.bytes();
            storage.overlay.write(write);
        }

        if !storage.prefetching.is_empty() {
            storage.prefetching.remove(&key);
        }
        mutant!(BackgroundSkipsCache, if !storage.is_foreground => return);
        let cached = Cached::new(&key, record, rows);
        storage.cache.get_mut().write(key, cached);
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        let start = if self.storage.is_own(from.partition) {
            engine_key(from)
        } else {
            engine_key(&RecordKey::start_of(self.storage.next_own(from.partition)))
        };
        let end = until.map(|until| engine_key(&RecordKey::start_of(until)));
        let end = end.as_deref().unwrap_or(RECORDS_END);
        let mut found = Vec::new();
        let mut next = Some(start);
        while let Some(from) = next.filter(|_| found.len() < limit) {
            let page_limit = limit - found.len();
            // Treating an engine error as an empty page would make records appear absent.
            let page = self.storage.overlay.scan(self.engine, &from, Some(end), page_limit);
            let page = page.unwrap_or_else(|error| fail_stop(&error));
            next = self.decode_own(page, page_limit, &mut found);
        }
        found
    }

    fn digest(&self, key: &RecordKey, object: &Object) -> Digest {
        self.storage.cache.borrow_mut().digest(key, object)
    }

    fn is_known_to_have(&self, key: &RecordKey, digest: Digest) -> bool {
        self.storage.has_digest(key, digest)
    }
}

/// Panics. The node catches the panic and halts.
fn fail_stop(error: &StorageError) -> ! {
    panic!("the store cannot be read: {error}")
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::{Cached, Record, RecordKey, Records};

    /// Caches a write that changes only the targets of a cached hint, and returns whether it did.
    pub(super) fn caches_targets(records: &Records, key: &RecordKey, new: &Option<Record>) -> bool {
        let mut cache = records.storage.cache.borrow_mut();
        let Some(Cached { record: Some(old), rows, .. }) = cache.peek(key).cloned() else {
            return false;
        };
        let is_alike = new.as_ref().is_some_and(|new| {
            let has_targets = old.hint_targets.is_some() && new.hint_targets.is_some();
            has_targets && old == Record { hint_targets: old.hint_targets.clone(), ..new.clone() }
        });
        if is_alike {
            cache.write(key.clone(), Cached::new(key, new.clone(), rows));
        }
        is_alike
    }
}

#[cfg(test)]
mod cart_tests;
#[cfg(test)]
mod tests;
