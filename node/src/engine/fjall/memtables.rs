//! Memtable rotation: keeps fjall's memtables within their share of the memory budget.
//!
//! By default fjall keeps the memtable size with which a store was created and lets four full
//! memtables queue. It also frees flushed memtables under a lock that every read needs, for up to
//! half a second. This module therefore seals memtables itself and frees them on other threads. It
//! uses undocumented fjall calls, so the version is pinned.

use std::{sync::Arc, thread, time::Duration};

use fjall::{AbstractTree, Database, Keyspace, PersistMode};

use super::compactor::Compactor;
use crate::engine::EngineError;

/// The largest memtable, in bytes. Compactions copy less with large ones, and searches take longer.
const MAX_BYTES: u64 = 24 << 20;
/// Mean size of entries from which a memtable is full at a third: whoever merges large objects
/// needs the memory, and the allocator rounds a piece up by a quarter.
const LARGE_BYTES: u64 = 4 << 10;
/// Pause between two looks at a flush that a commit waits for.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The memtables of one keyspace: one is written, one flushed, and one freed.
pub(super) struct Memtables {
    /// Size from which a memtable is sealed.
    bytes: u64,
    /// The one that was sealed last.
    sealed: Option<Arc<dyn Send + Sync>>,
}

impl Memtables {
    /// Memtables that take at most three fifths of the engine's memory.
    pub(super) fn within(cache_bytes: u64) -> Self {
        Self { bytes: (cache_bytes / 5).min(MAX_BYTES), sealed: None }
    }

    /// Limits the size of a memtable to `bytes`.
    pub(super) fn at_most(self, bytes: u64) -> Self {
        Self { bytes: self.bytes.min(bytes), ..self }
    }

    /// The memory that they take together.
    pub(super) fn total_bytes(&self) -> u64 {
        3 * self.bytes
    }

    /// Seals the present memtable if it is full, once the one before it is flushed.
    pub(super) fn make_room(
        &mut self,
        db: &Database,
        keyspace: &Keyspace,
        compactor: &Compactor,
    ) -> Result<(), EngineError> {
        let active = keyspace.tree.active_memtable();
        let has_large_values = active.size() > LARGE_BYTES * active.len() as u64;
        let full = if has_large_values { self.bytes / 3 } else { self.bytes };
        if active.size() < full {
            return Ok(());
        }
        if keyspace.tree.sealed_memtable_count() > 0 {
            // It is sealed a commit later: only then does fjall let go of the flushed one.
            return wait_for_flush(db, keyspace);
        }
        keyspace.rotate_memtable()?;
        compactor.wake();
        let garbage = self.sealed.replace(active);
        // Without a thread it is freed here.
        let _ = thread::Builder::new().name("garbage".into()).spawn(move || drop(garbage));
        Ok(())
    }
}

fn wait_for_flush(db: &Database, keyspace: &Keyspace) -> Result<(), EngineError> {
    while keyspace.tree.sealed_memtable_count() > 0 {
        // This fails if the flush has failed.
        db.persist(PersistMode::Buffer)?;
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
