//! Writer: the one path by which batches enter the journal and the memtable.
//!
//! Each batch ends in a numbered *mark* and removes the previous one. The value of the mark is the
//! store's count of *dead bytes*: those of removed or shrunk values whose space has not been
//! reclaimed. The count is thus as durable as the writes that it describes.

use std::sync::{
    Mutex, PoisonError,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use fjall::{Database, Keyspace, PersistMode};

use super::memtables::Memtables;
use crate::engine::{EngineError, values::Writes};

/// Key prefix of marks. Mark 0 is written when the store is created and is never removed.
pub(super) const MARK: u8 = 1;

/// Serializes the batches of the committer and the compactor.
pub(super) struct Writer {
    pub(super) records: Keyspace,
    pub(super) db: Database,
    /// How a batch is persisted if it has to be durable.
    pub(super) durable: PersistMode,
    /// Number of the last commit, and the memtables. The lock is held during a commit.
    state: Mutex<(u64, Memtables)>,
    /// Changed only under that lock, but read without it, because a commit can hang.
    dead_bytes: AtomicU64,
}

impl Writer {
    /// Creates the writer of a store whose last mark has the number `commits`.
    pub(super) fn new(
        db: Database,
        records: Keyspace,
        durable: PersistMode,
        commits: u64,
        memtables: Memtables,
    ) -> Result<Self, EngineError> {
        let dead_bytes = records.get(mark(commits))?.map_or(0, |value| number_of(&value)).into();
        Ok(Self { records, db, durable, state: Mutex::new((commits, memtables)), dead_bytes })
    }

    /// Applies `writes` as one commit, adds `dead_change` to the dead bytes, and returns the
    /// commit's number. Calls `on_seal` if it seals a full memtable.
    pub(super) fn write(
        &self,
        writes: Writes,
        dead_change: i64,
        durability: PersistMode,
        on_seal: impl FnOnce(),
    ) -> Result<u64, EngineError> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let (commits, memtables) = &mut *state;
        memtables.make_room(&self.db, &self.records, on_seal)?;
        let mut entries = self.db.batch().durability(Some(durability));
        for (key, value) in writes {
            match value {
                Some(value) => entries.insert(&self.records, key, value),
                None => entries.remove(&self.records, key),
            }
        }
        let dead_bytes = self.dead_bytes().saturating_add_signed(dead_change);
        entries.remove(&self.records, mark(*commits));
        entries.insert(&self.records, mark(*commits + 1), dead_bytes.to_be_bytes());
        entries.commit()?;
        *commits += 1;
        self.dead_bytes.store(dead_bytes, Relaxed);
        Ok(*commits)
    }

    /// Returns the count of dead bytes.
    pub(super) fn dead_bytes(&self) -> u64 {
        self.dead_bytes.load(Relaxed)
    }
}

/// Returns the key of a commit's mark.
pub(super) fn mark(commit: u64) -> Vec<u8> {
    [&[MARK][..], &commit.to_be_bytes()].concat()
}

/// Reads the number in the key or the value of a mark. An empty value stands for 0.
pub(super) fn number_of(bytes: &[u8]) -> u64 {
    bytes.last_chunk().copied().map_or(0, u64::from_be_bytes)
}
