//! Space guard: a compaction filter that aborts a compaction before it fills the disk.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};

use crate::engine::dir;

/// Number of bytes that a compaction writes between two checks of the free space.
const MEASURE_EVERY_BYTES: usize = 256 << 10;
/// Space that a compaction leaves for the journal, in bytes.
const JOURNAL_ROOM_BYTES: u64 = 8 << 20;

/// Keeps every entry, and fails with [`io::ErrorKind::StorageFull`] when the disk is nearly full.
#[derive(Clone)]
pub(super) struct SpaceGuard {
    store: PathBuf,
    /// Free space that a compaction must leave, in bytes.
    pub(super) min_free_bytes: u64,
    /// Set when the store closes, which aborts the running compaction too.
    is_closed: Arc<AtomicBool>,
    /// Bytes remaining until the next check of the free space.
    allowance: usize,
}

impl SpaceGuard {
    /// Creates a guard that leaves space for the journal and for one flush of `table_bytes`.
    pub(super) fn new(store: &Path, table_bytes: u64) -> Self {
        Self {
            store: store.to_owned(),
            min_free_bytes: JOURNAL_ROOM_BYTES + table_bytes,
            is_closed: Arc::default(),
            allowance: 0,
        }
    }

    /// Returns whether a compaction may go on writing.
    pub(super) fn has_room(&self) -> io::Result<bool> {
        Ok(!self.is_closed() && dir::space(&self.store)?.free_bytes >= self.min_free_bytes)
    }

    /// Aborts the running compaction and all later ones.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Returns whether the store is closing.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }
}

impl Factory for SpaceGuard {
    fn name(&self) -> &str {
        "space guard"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        Box::new(self.clone())
    }
}

impl CompactionFilter for SpaceGuard {
    fn filter_item(&mut self, item: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        if self.allowance == 0 {
            if !self.has_room()? {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
            self.allowance = MEASURE_EVERY_BYTES;
        }
        self.allowance = self.allowance.saturating_sub(item.key().len() + item.value()?.len());
        Ok(Verdict::Keep)
    }
}
