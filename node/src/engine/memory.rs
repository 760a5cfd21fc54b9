//! Memory engine: a non-persistent store, for tests and disposable nodes.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use parking_lot::RwLock;

use super::{Batch, DiskSpace, Engine, EngineError, Entry};

/// An in-memory [`Engine`]. Its data is lost when it is dropped.
#[derive(Debug, Default)]
pub struct MemoryEngine {
    map: RwLock<BTreeMap<Bytes, Bytes>>,
}

impl MemoryEngine {
    /// Creates an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

// Lock poisoning is ignored: a panic may leave a batch half applied, but it also stops the node.
impl Engine for MemoryEngine {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.map.read().get(key).cloned())
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, EngineError> {
        if until.is_some_and(|until| until <= from) {
            return Ok(Vec::new());
        }
        let range = (Bound::Included(from), until.map_or(Bound::Unbounded, Bound::Excluded));
        let map = self.map.read();
        let entries = map.range::<[u8], _>(range).take(limit);
        Ok(entries.map(|(key, value)| (key.clone(), Ok(value.clone()))).collect())
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        let mut map = self.map.write();
        for (key, value) in batch {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(())
    }

    fn size_bytes(&self) -> Result<u64, EngineError> {
        let map = self.map.read();
        Ok(map.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum())
    }

    /// Reports unlimited space, so that the disk reserve never applies.
    fn space(&self) -> Result<DiskSpace, EngineError> {
        Ok(DiskSpace::UNLIMITED)
    }
}
