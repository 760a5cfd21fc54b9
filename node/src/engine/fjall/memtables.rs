//! Memtable rotation: keeps fjall's memtables within their share of the memory budget.
//!
//! By default fjall keeps the memtable size with which a store was created and lets four full
//! memtables queue. It also frees flushed memtables and compacted tables under a lock that every
//! read needs, for up to half a second. This module therefore seals memtables itself and frees them
//! on other threads. It uses undocumented fjall calls, so the version is pinned.

use std::{
    collections::HashSet,
    ffi::OsString,
    fs, io,
    path::PathBuf,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use fjall::{AbstractTree, Database, Keyspace, PersistMode};

use super::incremental_sync::IncrementalSync;
use crate::engine::EngineError;

/// The largest memtable, in bytes. Compactions copy less with large ones, and searches take longer.
const MAX_BYTES: u64 = 24 << 20;
/// Mean size of entries from which a memtable is full at a third: whoever merges large objects
/// needs the memory, and the allocator rounds a piece up by a quarter.
const LARGE_BYTES: u64 = 4 << 10;
/// Time after which a memtable is sealed for the sake of compacted tables: nothing else removes
/// them, and they may be half as much as the store.
const COLLECT_AFTER: Duration = Duration::from_secs(20);
/// Pause between two looks at a flush that a commit waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The memtables of one keyspace: one is written, one flushed, and one freed.
pub(super) struct Memtables {
    /// Size from which a memtable is sealed.
    bytes: u64,
    /// The one that was sealed last.
    sealed: Option<Arc<dyn Send + Sync>>,
    /// Time of the last look for compacted tables.
    collected: Instant,
}

impl Memtables {
    /// Memtables that take at most three fifths of the engine's memory.
    pub(super) fn within(cache_bytes: u64) -> Self {
        Self { bytes: (cache_bytes / 5).min(MAX_BYTES), sealed: None, collected: Instant::now() }
    }

    /// The memory that they take together.
    pub(super) fn total_bytes(&self) -> u64 {
        3 * self.bytes
    }

    /// Seals the present memtable if it is full or has garbage behind it, once the one before it
    /// is flushed.
    pub(super) fn make_room(
        &mut self,
        db: &Database,
        keyspace: &Keyspace,
        incremental_sync: &IncrementalSync,
    ) -> Result<(), EngineError> {
        let active = keyspace.tree.active_memtable();
        let has_large_values = active.size() > LARGE_BYTES * active.len() as u64;
        let full = if has_large_values { self.bytes / 3 } else { self.bytes };
        if active.size() < full && !self.has_old_garbage(db, keyspace) {
            return Ok(());
        }
        if keyspace.tree.sealed_memtable_count() > 0 {
            // It is sealed a commit later: only then does fjall let go of the flushed one.
            return wait_for_flush(db, keyspace);
        }
        incremental_sync.expect_flush(obsolete_tables(keyspace).unwrap_or_default());
        keyspace.rotate_memtable()?;
        self.collected = Instant::now();
        let garbage = self.sealed.replace(active);
        // Without a thread it is freed here.
        let _ = thread::Builder::new().name("garbage".into()).spawn(move || drop(garbage));
        Ok(())
    }

    fn has_old_garbage(&mut self, db: &Database, keyspace: &Keyspace) -> bool {
        // A table that is being written looks like an obsolete one.
        if self.collected.elapsed() < COLLECT_AFTER || db.active_compactions() > 0 {
            return false;
        }
        self.collected = Instant::now();
        obsolete_tables(keyspace).is_ok_and(|tables| !tables.is_empty())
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

/// The directory of a keyspace's tables.
pub(super) fn tables(keyspace: &Keyspace) -> PathBuf {
    keyspace.path().join("tables")
}

/// Lists the tables that no new read needs.
fn obsolete_tables(keyspace: &Keyspace) -> io::Result<Vec<PathBuf>> {
    let version = keyspace.tree.current_version();
    let live: HashSet<OsString> =
        version.iter_tables().map(|table| table.id().to_string().into()).collect();
    let all = fs::read_dir(tables(keyspace))?.flatten();
    Ok(all.filter(|table| !live.contains(&table.file_name())).map(|table| table.path()).collect())
}

#[cfg(test)]
mod tests {
    use fjall::KeyspaceCreateOptions;

    use super::*;

    #[test]
    fn compacted_tables_are_deleted_without_a_full_memtable() {
        let dir = tempfile::tempdir().expect("a directory");
        let db = Database::builder(dir.path()).open().expect("a store");
        let records = db.keyspace("records", KeyspaceCreateOptions::default).expect("a keyspace");
        let write = || records.insert("k", "v").expect("it is written");
        write();
        records.rotate_memtable_and_wait().expect("a table");
        let incremental_sync =
            IncrementalSync::spawn(dir.path(), tables(&records)).expect("a thread");
        let tables = fs::read_dir(tables(&records));
        let table = tables.expect("a directory").flatten().next().expect("a table").path();
        records.major_compact().expect("it is written anew");
        let mut memtables = Memtables::within(1 << 30);
        let began = Instant::now();
        assert!(table.exists(), "fjall keeps it");
        while table.exists() {
            assert!(began.elapsed() < COLLECT_AFTER, "the table stays");
            write();
            memtables.collected = began - COLLECT_AFTER;
            memtables.make_room(&db, &records, &incremental_sync).expect("there is room");
            thread::sleep(POLL_INTERVAL);
        }
    }
}
