//! A storage engine's tree in memory, which loses unsynced batches as a real one may.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fmt, io, iter,
    ops::Bound,
    sync::Arc,
};

use bytes::Bytes;
use cartwheel_driver::engine::{Format, StorageError, Tree, Writes};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The key of an entry. Unlike `Bytes`, it is compared by optimized code in every build.
type Key = Arc<[u8]>;

/// The entries that a batch has replaced, in the order of its writes.
type Undo = Vec<(Key, Option<Bytes>)>;

/// A tree with an undo log of its recent batches.
#[derive(Clone, Debug)]
pub(super) struct SimulatedTree {
    format: Format,
    entries: RefCell<BTreeMap<Key, Bytes>>,
    log: RefCell<Vec<Undo>>,
    /// The number of batches in the log that are durable.
    synced: Cell<usize>,
    /// Whether the power fails before the next durable batch is written.
    pub(super) is_failing: bool,
    /// The number of reads that succeed before one fails with an I/O error, if one does.
    pub(super) reads_left: Cell<Option<u64>>,
    activity: Cell<Activity>,
}

/// What a tree was asked to do so far. It shows `cargo verify` a change of the driver that the core
/// cannot notice.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    reads: u64,
    batches: u64,
    /// A digest of all written keys and values, in their order.
    digest: u64,
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { reads, batches, digest } = self;
        write!(f, "{reads} reads, and {batches} batches with the digest {digest:016x}")
    }
}

impl SimulatedTree {
    pub(super) fn new(format: Format) -> Self {
        Self {
            format,
            entries: RefCell::default(),
            log: RefCell::default(),
            synced: Cell::new(0),
            is_failing: false,
            reads_left: Cell::new(None),
            activity: Cell::default(),
        }
    }

    pub(super) fn activity(&self) -> Activity {
        self.activity.get()
    }

    /// Returns the number of entries.
    pub(super) fn len(&self) -> usize {
        self.entries.borrow().len()
    }

    /// Returns the number of durable batches in the log, and the number of all.
    pub(super) fn logged(&self) -> (usize, usize) {
        (self.synced.get(), self.log.borrow().len())
    }

    /// Drops the durable batches from the log.
    pub(super) fn trim_log(&mut self) {
        self.log.get_mut().drain(..self.synced.take());
    }

    /// Undoes all but the first `kept` batches of the log, which are then durable.
    pub(super) fn lose_power(&mut self, kept: usize) {
        let entries = self.entries.get_mut();
        for (key, before) in self.log.take().into_iter().skip(kept).flatten().rev() {
            set(entries, key, before);
        }
        self.synced.set(0);
        self.is_failing = false;
    }

    fn count_read(&self) -> Result<(), StorageError> {
        self.activity.update(|activity| Activity { reads: activity.reads + 1, ..activity });
        let Some(left) = self.reads_left.get() else { return Ok(()) };
        self.reads_left.set(left.checked_sub(1));
        if left == 0 { Err(io::Error::other("a read has failed").into()) } else { Ok(()) }
    }
}

/// Writes or removes an entry, and returns the previous one.
fn set(entries: &mut BTreeMap<Key, Bytes>, key: Key, value: Option<Bytes>) -> Option<Bytes> {
    match value {
        Some(value) => entries.insert(key, value),
        None => entries.remove(&key),
    }
}

impl Tree for SimulatedTree {
    fn format(&self) -> Format {
        self.format
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.count_read()?;
        Ok(self.entries.borrow().get(key).cloned())
    }

    fn range(
        &self,
        from: Vec<u8>,
        until: Vec<u8>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StorageError>> {
        // The caller may write between two entries, so each is looked up anew.
        let mut from = Bound::Included(Key::from(from));
        iter::from_fn(move || {
            let entries = self.entries.borrow();
            let mut rest = entries.range::<Key, _>((from.as_ref(), Bound::Unbounded));
            let (key, value) = rest.next().filter(|(key, _)| key[..] < until[..])?;
            from = Bound::Excluded(key.clone());
            Some(self.count_read().map(|()| (Bytes::copy_from_slice(key), value.clone())))
        })
    }

    fn apply(&self, writes: Writes) -> Result<(), StorageError> {
        let mut activity = self.activity.get();
        activity.batches += 1;
        for (key, value) in &writes {
            activity.digest = xxh3_64_with_seed(key, activity.digest);
            activity.digest = xxh3_64_with_seed(value.as_deref().unwrap_or(&[]), activity.digest);
        }
        self.activity.set(activity);

        let mut entries = self.entries.borrow_mut();
        let undo = writes.into_iter().map(|(key, value)| {
            let key = Key::from(key);
            (key.clone(), set(&mut entries, key, value))
        });
        self.log.borrow_mut().push(undo.collect());
        Ok(())
    }

    fn apply_durably(&self, writes: Writes, _: u64) -> Result<(), StorageError> {
        if self.is_failing {
            return Err(io::Error::other("the power has failed").into());
        }
        self.apply(writes)?;
        self.synced.set(self.log.borrow().len());
        Ok(())
    }
}
