//! Salvage: reads as many records as possible from a stopped store, even a corrupt one.
//!
//! A node refuses a store that is corrupt or has lost commits (rule W1). A backup merges several
//! stores, so it can use every readable record. Opening a store modifies it, so salvage opens a
//! copy and preserves the original for another attempt. Anything that would make a node refuse the
//! store or repair a record is reported as [corruption](Salvage::corruption) (rule I6).

use std::{
    cell::{Cell, OnceCell},
    collections::VecDeque,
    fs::{self, File, TryLockError},
    io,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use cartwheel_driver::storage::{RECORDS, rows};
use cartwheel_protocol::{
    format,
    id::{ClusterId, NodeId},
    key::{Partitions, RecordKey},
    membership::{IncarnationHistory, LastSeenIncarnation},
    object::Object,
    view::View,
};

use super::{
    LOCK, StoreError,
    identity::read_identity,
    metadata::{read_membership, read_own_incarnations, read_peer_incarnations},
};
use crate::{
    committer::durable_commits,
    engine::{Engine, EngineError, EngineKind, Entry, open_copy},
};

/// Number of records per scan. It is small because records may be large.
const PAGE: usize = 16;
/// Length of the prefix that the engine keys of a partition share.
const PARTITION_PREFIX: usize = 1 + size_of::<u32>();

/// A temporary copy of a store, opened for reading. Dropping it deletes the copy.
pub struct Salvage {
    engine: Arc<dyn Engine>,
    identity: Option<(NodeId, String, Option<ClusterId>)>,
    view: Option<Arc<View>>,
    runs: Option<Incarnations>,
    /// The first reason found why the store may lack commits.
    loss: Option<String>,
    /// The number of corrupt records and unreadable key ranges found so far.
    corrupt: Cell<u64>,
    os_error: OnceCell<String>,
    copy: PathBuf,
}

/// A store's own incarnations, and the last ones that it has seen of other nodes (rule I3).
struct Incarnations {
    own: IncarnationHistory,
    known: Vec<LastSeenIncarnation>,
}

/// The records of a store in key order. Corrupt records and unreadable key ranges are counted and
/// skipped.
pub struct Records<'a> {
    store: &'a Salvage,
    /// The engine key at which the next page begins.
    from: Option<Bytes>,
    /// The engine keys of the unread bases whose heads were in an unreadable range before `from`.
    bases: Option<Range<Bytes>>,
    page: VecDeque<(RecordKey, Object)>,
}

impl Salvage {
    /// Copies the store in `data` to the directory `copy`, which must not exist, and opens it
    /// there.
    ///
    /// # Errors
    /// Returns [`StoreError::InUse`] if a node is running on the store. It returns
    /// [`StoreError::NotFormatted`] if there is no store, or one that never had an engine. Also
    /// fails if the store has another format, or cannot be copied or opened.
    pub fn open(data: &Path, copy: &Path) -> Result<Self, StoreError> {
        Self::open_with(data, copy, true)
    }

    /// Like [`Salvage::open`], for a store that was itself just copied. It does not look for
    /// unreadable sectors.
    ///
    /// # Errors
    /// See [`Salvage::open`].
    pub fn open_snapshot(data: &Path, copy: &Path) -> Result<Self, StoreError> {
        Self::open_with(data, copy, false)
    }

    fn open_with(data: &Path, copy: &Path, reads_source: bool) -> Result<Self, StoreError> {
        // A copied store may lack the lock file, or be on a file system without locking.
        for path in [data, &data.join(LOCK)] {
            if let Ok(Err(TryLockError::WouldBlock)) = File::open(path).map(|it| it.try_lock()) {
                return Err(StoreError::InUse { path: data.to_owned() });
            }
        }

        // The identity file may be damaged too, in which case the directories tell the engine.
        let identity = match read_identity(data) {
            Err(error @ StoreError::OtherFormat { .. }) => return Err(error),
            read => read.ok(),
        };
        let bound = identity.as_ref().and_then(|(_, binding)| Some(binding.as_ref()?.engine));
        let found = EngineKind::ON_DISK.into_iter().find(|kind| kind.dir(data).exists());
        let kind = bound.or(found).unwrap_or(EngineKind::Sled);
        if !kind.dir(data).try_exists().unwrap_or(true) {
            let path = data.to_owned();
            return Err(match bound {
                Some(_) => StoreError::Lost { path, records: kind.dir(data) },
                None => StoreError::NotFormatted { path },
            });
        }
        let (engine, loss) = open_copy(kind, &kind.dir(data), copy, reads_source)?;

        let identity = identity
            .map(|(store, binding)| (store.id, store.name, binding.map(|binding| binding.cluster)));
        let mut salvage = Self {
            engine: Arc::clone(&engine),
            identity,
            view: None,
            runs: None,
            loss,
            corrupt: Cell::new(0),
            os_error: OnceCell::new(),
            copy: copy.to_owned(),
        };

        match salvage.readable(|| Ok(read_membership(engine.as_ref()))) {
            Some(Ok(saved)) => salvage.view = saved.map(|saved| saved.view),
            // Its records may have encodings that this build would discard as corrupt.
            Some(Err(newer @ EngineError::Format(_))) => return Err(newer.into()),
            Some(Err(error)) => salvage.note_error(&error),
            None => {}
        }
        salvage.runs = salvage.readable(|| Incarnations::read(engine.as_ref()));
        Ok(salvage)
    }

    /// Returns the node's id and name, if the identity file is readable.
    pub fn node(&self) -> Option<(NodeId, &str)> {
        self.identity.as_ref().map(|(id, name, _)| (*id, name.as_str()))
    }

    /// Returns the node's cluster id, if the identity file is readable and has one.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.identity.as_ref().and_then(|(_, _, cluster)| *cluster)
    }

    /// Returns the node's last persisted view, if it is readable.
    pub fn view(&self) -> Option<&Arc<View>> {
        self.view.as_ref()
    }

    /// Returns the first OS error in reading the copy. The records that it hid may be intact.
    pub fn os_error(&self) -> Option<&str> {
        self.os_error.get().map(String::as_str)
    }

    /// Returns why the store may lack writes that its node acknowledged, or `None` if it is intact.
    /// `peers` are the cluster's other stores, which can reveal a rollback. The result is final
    /// only after all [records](Self::records) have been read.
    pub fn corruption<'a>(&self, peers: impl IntoIterator<Item = &'a Self>) -> Option<String> {
        if let Some(error) = self.os_error() {
            return Some(format!("it may be intact, but reading its copy failed: {error}"));
        }
        if self.loss.is_some() {
            return self.loss.clone();
        }
        let (Some(runs), Some(_)) = (&self.runs, &self.view) else {
            return Some("its metadata is missing or corrupt".to_owned());
        };
        let corrupt = self.corrupt.get();
        if corrupt > 0 {
            return Some(format!("corrupt records or key ranges: {corrupt}"));
        }

        // A rollback comes last: it is expected of old copies, and must not hide another reason.
        let node = self.node().map(|(id, _)| id);
        let known = peers.into_iter().flat_map(|peer| &peer.runs).flat_map(|runs| &runs.known);
        let mut known = known.filter(|known| Some(known.node) == node);
        if known.any(|known| !runs.own.holds(&known.run)) {
            return Some("it was rolled back: another store remembers a later state".to_owned());
        }
        None
    }

    /// Reads all records.
    pub fn records(&self) -> Records<'_> {
        Records { store: self, from: Some(start_of(0)), bases: None, page: VecDeque::new() }
    }

    fn scan(&self, from: &[u8], limit: usize) -> Option<Vec<Entry>> {
        self.readable(|| self.engine.scan(from, Some(&[RECORDS + 1]), limit))
    }

    /// Returns what is left of the record whose main row is given, and counts it if it is corrupt.
    fn decode(&self, (at, main): Entry) -> Option<(RecordKey, Object)> {
        let key = format::parse_record_key(&at[1..]).inspect_err(|_| self.count_corrupt()).ok()?;
        let read = |key: &[u8]| Ok(self.engine.read(key)?);
        if let Ok(main) = main
            && let Some((record, _)) = self.readable(|| Ok(rows::decode(&at, &main, read)?))
        {
            // A record that awaits repair holds only what was merged since it was found corrupt.
            if record.corrupt.is_some() {
                self.count_corrupt();
            }
            return Some((key, record.object));
        }

        // A base has its own vector clock, so it merges like a stale replica.
        self.count_corrupt();
        let at = rows::base_key(&at);
        let base = self.readable(|| self.engine.read(&at))??;
        Some((key, rows::decode_base(&at, &base).ok()?))
    }

    /// Runs a read of the engine; `None` if it fails. The engines panic on some corrupt pages.
    fn readable<T>(&self, read: impl FnOnce() -> Result<T, EngineError>) -> Option<T> {
        catch_unwind(AssertUnwindSafe(read)).ok()?.inspect_err(|error| self.note_error(error)).ok()
    }

    /// Remembers an OS error, which is not corruption (rule R2).
    fn note_error(&self, error: &EngineError) {
        if let Some(error) = error.os_error() {
            self.os_error.get_or_init(|| error.to_string());
        }
    }

    fn count_corrupt(&self) {
        self.corrupt.set(self.corrupt.get() + 1);
    }
}

impl Incarnations {
    fn read(engine: &dyn Engine) -> Result<Self, EngineError> {
        let own = read_own_incarnations(engine)?.into_iter().map(|own| own.run).collect();
        let own =
            IncarnationHistory::new(own).unwrap_or_default().with_commits(durable_commits(engine)?);
        Ok(Self { own, known: read_peer_incarnations(engine)? })
    }
}

impl Drop for Salvage {
    fn drop(&mut self) {
        // Best effort: an operator can delete a leftover copy.
        let _: io::Result<()> = fs::remove_dir_all(&self.copy);
    }
}

impl Records<'_> {
    /// Reads the page that begins at `from`.
    fn read(&mut self, from: &[u8]) {
        let store = self.store;
        // Just before an unreadable range, only single records can be read.
        let Some(page) = store.scan(from, PAGE).or_else(|| store.scan(from, 1)) else {
            store.count_corrupt();
            let readable = later_keys(from).find(|key| store.scan(key, 1).is_some());
            self.from = readable.or_else(|| next_partition(from));
            let end = self.from.clone().unwrap_or_else(|| start_of(Partitions::MAX));
            self.bases = Some(rows::base_key(from)..rows::base_key(&end));
            return;
        };
        self.from = key_after(&page);
        self.page.extend(page.into_iter().filter_map(|entry| store.decode(entry)));
    }

    /// Reads the first page of a range of bases, whose heads have been counted as corrupt.
    fn read_bases(&mut self, Range { start, end }: Range<Bytes>) {
        let scan =
            |limit| self.store.readable(|| self.store.engine.scan(&start, Some(&end), limit));
        let page = scan(PAGE).or_else(|| scan(1)).unwrap_or_default();
        self.bases = key_after(&page).map(|start| start..end);
        self.page.extend(page.into_iter().filter_map(|(at, base)| {
            let key = format::parse_record_key(&at[1..]).ok()?;
            Some((key, rows::decode_base(&at, &base.ok()?).ok()?))
        }));
    }
}

impl Iterator for Records<'_> {
    type Item = (RecordKey, Object);

    fn next(&mut self) -> Option<Self::Item> {
        while self.page.is_empty() {
            if let Some(bases) = self.bases.take() {
                self.read_bases(bases);
            } else {
                let from = self.from.take()?;
                self.read(&from);
            }
        }
        self.page.pop_front()
    }
}

/// Returns the engine key at which the next page begins, unless this one is empty.
fn key_after(page: &[Entry]) -> Option<Bytes> {
    page.last().map(|(key, _)| [key.as_ref(), &[0]].concat().into())
}

/// Returns the first engine key of a partition.
fn start_of(partition: u32) -> Bytes {
    [&[RECORDS][..], &partition.to_be_bytes()].concat().into()
}

/// Returns the first engine key of the partition after that of `key`, if there can be one.
fn next_partition(key: &[u8]) -> Option<Bytes> {
    let next = u32::from_be_bytes(*key.get(1..)?.first_chunk()?).checked_add(1)?;
    (next < Partitions::MAX).then(|| start_of(next))
}

/// Returns keys of the same partition at exponentially growing distances after `key`. The engine
/// does not report where an unreadable range ends, so the caller probes these in turn.
fn later_keys(key: &[u8]) -> impl Iterator<Item = Bytes> {
    (PARTITION_PREFIX..key.len()).rev().flat_map(move |at| {
        let bytes = (0..u8::BITS).filter_map(move |bit| key[at].checked_add(1 << bit));
        bytes.map(move |byte| Bytes::from([&key[..at], &[byte]].concat()))
    })
}

#[cfg(test)]
mod cart_tests;
#[cfg(test)]
mod tests;
