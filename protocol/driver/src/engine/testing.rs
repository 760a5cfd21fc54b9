//! An in-memory engine for tests, whose reads and writes can be made to fail.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    rc::Rc,
};

use bytes::Bytes;

use super::{Batch, Entry, Format, Reader, StorageError, Tree, Values, Writes};

/// A tree that counts its reads, and whose reads and writes can be made to fail.
#[derive(Default)]
pub(crate) struct Flaky {
    pub(crate) entries: RefCell<BTreeMap<Vec<u8>, Bytes>>,
    /// Whether the next read fails.
    pub(crate) fails: Cell<bool>,
    pub(crate) reads: Cell<usize>,
    /// The number of batches that are applied before a crash, if there is one.
    pub(crate) crashes_after: Cell<Option<usize>>,
}

/// The values of a tree, which clones share.
#[derive(Clone, Default)]
pub(crate) struct TestEngine(pub(crate) Rc<Flaky>);

impl Tree for Flaky {
    fn format(&self) -> Format {
        Format::SLED
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.reads.set(self.reads.get() + 1);
        if self.fails.take() {
            return Err(io::Error::other("EIO").into());
        }
        Ok(self.entries.borrow().get(key).cloned())
    }

    fn range(
        &self,
        from: Vec<u8>,
        until: Vec<u8>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StorageError>> {
        let entries = self.entries.borrow();
        let within = entries.range(from..until);
        Vec::from_iter(within.map(|(key, value)| Ok((key.clone().into(), value.clone()))))
            .into_iter()
    }

    fn apply(&self, writes: Writes) -> Result<(), StorageError> {
        if let Some(left) = self.crashes_after.get() {
            let left = left.checked_sub(1).ok_or(io::Error::other("a crash"))?;
            self.crashes_after.set(Some(left));
        }
        for (key, value) in writes {
            match value {
                Some(value) => self.entries.borrow_mut().insert(key, value),
                None => self.entries.borrow_mut().remove(&key),
            };
        }
        Ok(())
    }

    fn apply_durably(&self, writes: Writes, _: u64) -> Result<(), StorageError> {
        self.apply(writes)
    }
}

impl TestEngine {
    pub(crate) fn commit(&self, batch: Batch) -> Result<(), StorageError> {
        Values::default().commit(&*self.0, &batch)
    }

    /// Replaces or removes a value.
    pub(crate) fn set(&self, key: &[u8], value: Option<Bytes>) {
        let mut batch = Batch::new();
        batch.write(Bytes::copy_from_slice(key), value);
        self.commit(batch).expect("a commit");
    }
}

impl Reader for TestEngine {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Values::default().read(&*self.0, key)
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        Values::default().scan(&*self.0, from, until, limit)
    }
}
