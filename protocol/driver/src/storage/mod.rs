//! Shard storage: a shard's records, over the overlay of its uncommitted writes.
//!
//! Records are written as checksummed [`rows`]. A record that fails verification or
//! decoding is reported as corrupt, never as absent. A shard sees only its own partitions, because
//! other threads may be modifying the rest.
//!
//! The core's [`Storage`] trait is infallible, so the node halts (fail-stop) if the engine cannot
//! read or cannot list its keys.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, HashSet},
    mem,
    time::Duration,
};

use bytes::Bytes;
use cartwheel_protocol::{
    Input, Priority, format,
    key::{Partition, RecordKey},
    record::{Record, Storage, Stored},
    wire_version::BASE_VERSION,
};
use metrics::Counter;

use super::{
    cache::{Cached, Loaded, RecordCache},
    key_trace::KeyTrace,
    prefetch::RecentReads,
};
use crate::{
    committer::{Commit, Overlay, ShardId},
    engine::{EngineError, Entry, Unreadable},
    store::{
        RECORDS, engine_key,
        rows::{self, Previous, Rows, Update},
    },
};

/// Exclusive upper bound of the engine keys that hold records.
const RECORDS_END: &[u8] = &[RECORDS + 1];
/// Maximum number of corrupt keys remembered to suppress duplicate log messages.
const MAX_LOGGED: usize = 1_024;

/// Records of one shard's partitions.
pub(crate) struct ShardStorage {
    overlay: Overlay,
    cache: RefCell<RecordCache>,
    recent_reads: Cell<RecentReads>,
    /// The keys that are being prefetched and have not been written since that began.
    prefetching: HashSet<RecordKey>,
    shard: ShardId,
    /// Number of shards of the node.
    shards: u16,
    /// The wire version of the shard's view, which limits the encodings that it writes (U1).
    wire_version: u8,
    /// Whether the node runs the mutant `lose-base`.
    loses_bases: bool,
    /// Whether the current step serves a client. Any other step rewrites the base of a cart that it
    /// changes: after a handoff, the sender drops its copy, and the old base may be corrupt.
    is_foreground: bool,
    /// Whether the current step has written.
    has_written: bool,
    /// Stored size of the last record that the latest step has read.
    read_bytes: Cell<usize>,
    /// Size of the keys and values written since the last commit was taken.
    written_bytes: usize,
    /// The [dead bytes](crate::engine::Batch::dead_bytes) of those writes.
    dead_bytes: u64,
    /// Length of the largest version vector written so far. It is monitored because only reap
    /// rounds prune entries (rule V6).
    clock_entries: usize,
    corrupt: Counter,
    logged: RefCell<BTreeSet<Bytes>>,
    key_trace: Option<KeyTrace>,
}

/// Returns the shard responsible for `partition` on a node with `shards` shards.
pub(crate) fn shard_of(partition: Partition, shards: u16) -> ShardId {
    ShardId((partition.0 % u32::from(shards)) as u16)
}

impl ShardStorage {
    pub(crate) fn new(overlay: Overlay, shard: ShardId, shards: u16, corrupt: Counter) -> Self {
        let logged = RefCell::default();
        let cache = RecordCache::with_capacity(0).into();
        Self {
            overlay,
            cache,
            recent_reads: Cell::default(),
            prefetching: HashSet::new(),
            shard,
            shards,
            wire_version: BASE_VERSION,
            loses_bases: false,
            is_foreground: true,
            has_written: false,
            read_bytes: Cell::new(0),
            written_bytes: 0,
            dead_bytes: 0,
            clock_entries: 0,
            corrupt,
            logged,
            key_trace: None,
        }
    }

    /// Enables a record cache of the given size.
    pub(crate) fn with_cache(self, bytes: u64) -> Self {
        Self { cache: RecordCache::with_capacity(bytes).into(), ..self }
    }

    /// Sets the key trace, which logs the changes made by every write.
    pub(crate) fn with_key_trace(self, key_trace: Option<KeyTrace>) -> Self {
        Self { key_trace, ..self }
    }

    /// Enables the mutant `lose-base`, which writes heads without their bases.
    pub(crate) fn losing_bases(self, loses_bases: bool) -> Self {
        Self { loses_bases, ..self }
    }

    /// Allows the encodings of a wire version. A view with that version must be durable, so that an
    /// older binary refuses the store (U1).
    pub(crate) fn set_wire_version(&mut self, wire_version: u8) {
        self.wire_version = wire_version;
    }

    /// Begins the step that handles `input`.
    pub(crate) fn begin_step(&mut self, input: &Input) {
        self.read_bytes.set(0);
        self.is_foreground = if let Input::Message { message, .. } = input {
            message.priority() == Priority::Request
        } else {
            matches!(input, Input::Request { .. })
        };
        self.key_trace.iter_mut().for_each(|key_trace| key_trace.begin(input));
    }

    /// Returns the sequence number of the current step.
    pub(crate) fn step(&self) -> u64 {
        self.overlay.step()
    }

    /// Returns the stored size of the last record that the latest step has read.
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes.get()
    }

    /// Returns whether the current step has written.
    pub(crate) fn has_written(&self) -> bool {
        self.has_written
    }

    /// Returns the length of the largest version vector written so far.
    pub(crate) fn clock_entries(&self) -> usize {
        self.clock_entries
    }

    /// Returns the size of the writes that the next commit will have.
    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Ends the current step, which makes it part of the next commit.
    pub(crate) fn end_step(&mut self) {
        self.has_written = false;
        self.overlay.end_step();
    }

    /// Returns the commit of the steps that have ended since the last call, if there are any.
    pub(crate) fn take_commit(&mut self) -> Option<Commit> {
        self.cache.get_mut().forget_latest();
        let commit = self.overlay.take_commit()?;
        self.written_bytes = 0;
        Some(Commit { dead_bytes: mem::take(&mut self.dead_bytes), ..commit })
    }

    /// Drops the writes of steps up to `durable` from the overlay, since the engine now has them.
    pub(crate) fn trim(&mut self, durable: u64) {
        self.overlay.trim(durable);
    }

    /// Returns whether `key` can be read without the engine.
    pub(super) fn is_in_memory(&self, key: &RecordKey) -> bool {
        self.cache.borrow().get(key).is_some() || self.overlay.contains(&engine_key(key))
    }

    /// Announces a read of `key` on another thread. The key must not be [in
    /// memory](Self::is_in_memory), so that the engine has its current value, nor be prefetched
    /// already.
    pub(super) fn begin_prefetch(&mut self, key: RecordKey) {
        self.prefetching.insert(key);
    }

    /// Caches what a prefetch has `read`, unless the key has been written meanwhile.
    pub(super) fn finish_prefetch(&mut self, key: RecordKey, read: Option<Box<Loaded>>) {
        let is_current = self.prefetching.remove(&key);
        let Some(read) = read else { return };
        self.note_read(read.took, read.cached.rows.stored_bytes());
        if is_current {
            self.cache.get_mut().insert(key, read.cached, true);
        }
    }

    /// Returns the duration and size of the recent reads past the cache.
    pub(super) fn recent_reads(&self) -> RecentReads {
        self.recent_reads.get()
    }

    /// Records a read past the cache.
    pub(super) fn note_read(&self, took: Duration, bytes: usize) {
        self.recent_reads.set(self.recent_reads.get().with(took, bytes));
    }

    fn is_own(&self, partition: Partition) -> bool {
        shard_of(partition, self.shards) == self.shard
    }

    /// Next partition of this shard after `partition`.
    fn next_own(&self, partition: Partition) -> Partition {
        let shards = u32::from(self.shards);
        let next = partition.0 + 1;
        let ahead = (u32::from(self.shard.0) + shards - next % shards) % shards;
        Partition(next + ahead)
    }

    /// Returns the writes that replace the record of `key`, and the size of what they replace.
    fn encode(&self, key: &RecordKey, record: Option<&Record>) -> (Update, usize) {
        let at = engine_key(key);
        let cache = self.cache.borrow();
        let cached = cache.peek(key);
        let rows = cached.map(|cached| cached.rows.clone()).or_else(|| self.read_rows(&at));
        let trusted = cached.filter(|_| self.is_foreground);
        let object = trusted.and_then(|cached| cached.record.as_ref()).map(|record| &record.object);
        let previous = Previous { rows: rows.as_ref(), object };
        let replaced_bytes = previous.rows.map_or(0, Rows::stored_bytes);
        (rows::encode(at, record, previous, self.wire_version), replaced_bytes)
    }

    /// Reads what a write of `key` replaces, or `None` if it is corrupt. Only a repair, or a write
    /// that follows a scan as in a purge, does not find that in the cache.
    fn read_rows(&self, key: &[u8]) -> Option<Rows> {
        match self.overlay.read(key) {
            Ok(Some(main)) => Rows::describe(key, &main),
            Ok(None) => Some(Rows::default()),
            // The write must still be able to repair the record.
            Err(EngineError::Corrupt(_)) => None,
            Err(error) => fail_stop(&error),
        }
    }

    /// Returns the result of a read, and records its size.
    fn found(&self, cached: &Cached) -> Stored {
        self.read_bytes.set(cached.rows.stored_bytes());
        cached.record.clone().map_or(Stored::Absent, Stored::Found)
    }

    /// Returns the result of a read that found a corrupt record. Any other error stops the node.
    fn failed(&self, key: &RecordKey, error: &EngineError) -> Stored {
        let EngineError::Corrupt(reason) = error else { fail_stop(error) };
        self.note_corruption(&engine_key(key), reason);
        // The cached copy would let this replica acknowledge what its disk has lost.
        self.cache.borrow_mut().remove(key);
        Stored::Corrupt
    }

    fn note_corruption(&self, key: &[u8], reason: &str) {
        let mut logged = self.logged.borrow_mut();
        if logged.contains(key) {
            return;
        }
        self.corrupt.increment(1);
        let key = Bytes::copy_from_slice(key);
        tracing::error!(shard = self.shard.0, key = %key.escape_ascii(), reason, "corrupt record");
        if logged.len() < MAX_LOGGED {
            logged.insert(key);
        }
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
                    self.note_corruption(&bytes, &error.to_string());
                    continue;
                }
            };
            if !self.is_own(key.partition) {
                return Some(engine_key(&RecordKey::start_of(self.next_own(key.partition))));
            }

            let decoded = value
                .map_err(|Unreadable(reason)| EngineError::Corrupt(reason))
                .and_then(|main| rows::decode(&bytes, &main, |base| self.overlay.read(base)));
            let stored = match decoded {
                Ok((record, _)) => Stored::Found(record),
                Err(error) => self.failed(&key, &error),
            };
            found.push((key, stored));
        }
        after
    }
}

impl Storage for ShardStorage {
    fn read(&self, key: &RecordKey) -> Stored {
        if !crate::IS_OPTIMIZED {
            assert!(self.is_own(key.partition), "{key} is another shard's");
        }
        if let Some(cached) = self.cache.borrow().get(key) {
            return self.found(cached);
        }
        match Cached::load(key, |row| self.overlay.read(row)) {
            Ok(Loaded { cached, took }) => {
                self.note_read(took, cached.rows.stored_bytes());
                let stored = self.found(&cached);
                self.cache.borrow_mut().insert(key.clone(), cached, false);
                stored
            }
            Err(error) => self.failed(key, &error),
        }
    }

    fn write(&mut self, key: RecordKey, record: Option<Record>) {
        if !crate::IS_OPTIMIZED {
            assert!(self.is_own(key.partition), "{key} is another shard's");
        }
        if self.key_trace.is_some() {
            let before = self.read(&key);
            self.key_trace
                .iter_mut()
                .for_each(|key_trace| key_trace.wrote(&key, &before, record.as_ref()));
        }
        let clock = record.as_ref().map_or(0, |record| record.object.seen().len());
        self.clock_entries = self.clock_entries.max(clock);

        let (Update { main, base, rows }, replaced_bytes) = self.encode(&key, record.as_ref());
        self.dead_bytes += replaced_bytes.saturating_sub(rows.stored_bytes()) as u64;
        self.has_written = true;
        for write in [Some(main), base.filter(|_| !self.loses_bases)].into_iter().flatten() {
            self.written_bytes += write.bytes();
            self.overlay.write(write);
        }

        if !self.prefetching.is_empty() {
            self.prefetching.remove(&key);
        }
        let cached = Cached::new(&key, record, rows);
        self.cache.get_mut().write(key, cached);
    }

    fn scan(
        &self,
        from: &RecordKey,
        until: Option<Partition>,
        limit: usize,
    ) -> Vec<(RecordKey, Stored)> {
        let start = if self.is_own(from.partition) {
            engine_key(from)
        } else {
            engine_key(&RecordKey::start_of(self.next_own(from.partition)))
        };
        let end = until.map(|until| engine_key(&RecordKey::start_of(until)));
        let end = end.as_deref().unwrap_or(RECORDS_END);
        let mut found = Vec::new();
        let mut next = Some(start);
        while let Some(from) = next.filter(|_| found.len() < limit) {
            let page_limit = limit - found.len();
            // Treating an engine error as an empty page would make records appear absent.
            let page = self.overlay.scan(&from, Some(end), page_limit);
            let page = page.unwrap_or_else(|error| fail_stop(&error));
            next = self.decode_own(page, page_limit, &mut found);
        }
        found
    }
}

/// Panics. The shard pool catches the panic and halts the node.
fn fail_stop(error: &EngineError) -> ! {
    panic!("the store cannot be read: {error}")
}

#[cfg(test)]
mod cart_tests;
#[cfg(test)]
mod tests;
