//! Salvage: reads as many records as possible from a stopped store, even a corrupt one.
//!
//! A node refuses a store that is corrupt or has lost commits (rule W1). A backup merges the
//! remains with other stores, so every readable record is useful to it. Opening a store modifies
//! it, so salvage opens a copy and leaves the original for another attempt.

use std::{
    cell::Cell,
    collections::VecDeque,
    fs::{self, File, TryLockError},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use cartwheel_protocol::{
    format,
    id::{ClusterId, NodeId},
    key::{Partition, Partitions, RecordKey},
    object::Object,
    view::View,
};

use super::{
    LOCK, RECORDS, StoreError, check_key_space, identity::read_identity, metadata::read_saved,
};
use crate::engine::{
    self, Engine, EngineError, EngineKind, Entry, Options, checksum, copy_store,
    truncate_corrupt_journals,
};

/// Records that are read at a time. Each may be large.
const PAGE: usize = 16;

/// A store that can be read. Its copy is removed when it is dropped.
pub struct Salvage {
    engine: Arc<dyn Engine>,
    identity: Option<(NodeId, String, Option<ClusterId>)>,
    view: Option<Arc<View>>,
    damaged: Cell<u64>,
    copy: PathBuf,
}

/// The records of a store in the order of their keys. Damaged ones are counted and passed over;
/// where the keys of a partition cannot be listed, the next partition follows.
pub struct Records<'a> {
    store: &'a Salvage,
    /// The place in the engine where the next page begins.
    from: Option<Bytes>,
    page: VecDeque<(RecordKey, Object)>,
}

impl Salvage {
    /// Copies the store in `data` to the directory `copy`, which must not exist, and opens it
    /// there.
    ///
    /// # Errors
    /// [`StoreError::InUse`] if a node serves it; an error of the file system or of the engine.
    pub fn open(data: &Path, copy: &Path) -> Result<Self, StoreError> {
        let failed = |source| StoreError::Io { path: data.to_owned(), source };
        match File::open(data.join(LOCK)).map(|file| file.try_lock()) {
            Ok(Err(TryLockError::WouldBlock)) => {
                return Err(StoreError::InUse { path: data.to_owned() });
            }
            // A copied store may have no lock, or lie on a disk that has none.
            Ok(Ok(()) | Err(TryLockError::Error(_))) | Err(_) => {}
        }
        let identity = match read_identity(data) {
            Err(error @ StoreError::OtherFormat { .. }) => return Err(error),
            read => read.ok(),
        };
        let bound = identity.as_ref().and_then(|(_, served)| Some(served.as_ref()?.engine));
        let found = EngineKind::ON_DISK.into_iter().find(|kind| kind.dir(data).exists());
        let kind = bound.or(found).unwrap_or(EngineKind::Sled);
        copy_store(&kind.dir(data), copy).map_err(failed)?;
        let was_truncated = kind == EngineKind::Fjall && truncate_corrupt_journals(copy)?;
        let engine = engine::open(kind, copy, &Options::default())?;
        let identity = identity
            .map(|(store, served)| (store.id, store.name, served.map(|served| served.cluster)));
        let view = read_saved(engine.as_ref()).ok().flatten().map(|saved| saved.view);
        let salvage = Self {
            engine,
            identity,
            view,
            damaged: Cell::new(was_truncated.into()),
            copy: copy.to_owned(),
        };
        // The engine panics on some damaged pages.
        let check = || check_key_space(data, salvage.engine.as_ref());
        match catch_unwind(AssertUnwindSafe(check)) {
            Ok(Err(error @ StoreError::OtherFormat { .. })) => Err(error),
            Ok(_) | Err(_) => Ok(salvage),
        }
    }

    /// The node's id and name, if the store still tells them.
    pub fn node(&self) -> Option<(NodeId, &str)> {
        self.identity.as_ref().map(|(id, name, _)| (*id, name.as_str()))
    }

    /// The cluster that the node served, if the store still tells it.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.identity.as_ref().and_then(|(_, _, cluster)| *cluster)
    }

    /// The newest view that the node had, if the store still tells it.
    pub fn view(&self) -> Option<&Arc<View>> {
        self.view.as_ref()
    }

    /// The number of records, and of ends of partitions and journals, that could not be read so
    /// far.
    pub fn damaged(&self) -> u64 {
        self.damaged.get()
    }

    /// The records from this partition on.
    pub fn records(&self, from: Partition) -> Records<'_> {
        Records { store: self, from: Some(start_of(from.0)), page: VecDeque::new() }
    }
}

impl Drop for Salvage {
    fn drop(&mut self) {
        // What is left of it can be removed by hand.
        let _: io::Result<()> = fs::remove_dir_all(&self.copy);
    }
}

impl Records<'_> {
    /// Reads the page that begins at `from`.
    fn read(&mut self, from: &Bytes) {
        let engine = &self.store.engine;
        // The engine panics on some damaged pages.
        let scan = || engine.scan(from, Some(&[RECORDS + 1]), PAGE);
        let page = catch_unwind(AssertUnwindSafe(scan));
        let page = page.unwrap_or_else(|_| Err(EngineError::Damaged("a page".to_owned())));
        let Ok(page) = page else {
            self.count_damage();
            let next = partition_of(from).map(|partition| partition + 1);
            let next = next.filter(|next| *next < Partitions::MAX);
            self.from = next.map(start_of);
            return;
        };
        let last = page.last().filter(|_| page.len() == PAGE);
        self.from = last.map(|(key, _)| Bytes::from([key.as_ref(), &[0]].concat()));
        for (key, value) in page {
            match open((key, value)) {
                Some(record) => self.page.push_back(record),
                None => self.count_damage(),
            }
        }
    }

    fn count_damage(&self) {
        self.store.damaged.set(self.store.damaged.get() + 1);
    }
}

impl Iterator for Records<'_> {
    type Item = (RecordKey, Object);

    fn next(&mut self) -> Option<Self::Item> {
        while self.page.is_empty() {
            let from = self.from.take()?;
            self.read(&from);
        }
        self.page.pop_front()
    }
}

/// The place in the engine where a partition begins.
fn start_of(partition: u32) -> Bytes {
    [&[RECORDS][..], &partition.to_be_bytes()].concat().into()
}

/// The partition in the key of a record, which begins with one byte for all records.
fn partition_of(key: &[u8]) -> Option<u32> {
    key.get(1..)?.first_chunk().map(|partition| u32::from_be_bytes(*partition))
}

/// The record of an entry, unless it is damaged.
fn open((key, value): Entry) -> Option<(RecordKey, Object)> {
    let sealed = value.ok()?;
    let record = format::decode_record(&checksum::open(&key, &sealed).ok()?).ok()?;
    Some((format::parse_record_key(&key[1..]).ok()?, record.object))
}

#[cfg(test)]
mod tests;
