//! An engine as the driver reads it, with the timing of reads and a log of corrupt records.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use cartwheel_driver::engine::{Reader, StorageError};
use metrics::{Counter, counter};

use super::{Engine, Entry};
use crate::system::sleeps::Sleeps;

/// Maximum number of corrupt keys remembered to suppress duplicate log messages.
const MAX_LOGGED: usize = 1_024;

/// One thread's [`Reader`] of an engine.
pub struct EngineReader {
    /// The engine.
    pub engine: Arc<dyn Engine>,
    corrupt: Counter,
    logged: RefCell<BTreeSet<Bytes>>,
}

impl EngineReader {
    /// Creates a reader.
    pub fn new(engine: Arc<dyn Engine>) -> Self {
        let corrupt = counter!("cartwheel_corrupt_records_total");
        Self { engine, corrupt, logged: RefCell::default() }
    }
}

impl Reader for EngineReader {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.engine.read(key)?)
    }

    /// On Linux, the duration counts only if the thread has slept. A busy core also makes reads
    /// slow, but prefetching would only add to its load.
    fn timed_read(&self, key: &[u8]) -> Result<(Option<Bytes>, Duration), StorageError> {
        let sleeps = Sleeps::of_this_thread();
        let began = Instant::now();
        let value = self.engine.read(key)?;
        Ok((value, sleeps.waited(began.elapsed())))
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        Ok(self.engine.scan(from, until, limit)?)
    }

    fn note_corruption(&self, key: &[u8], reason: &str) {
        let mut logged = self.logged.borrow_mut();
        if logged.contains(key) {
            return;
        }
        self.corrupt.increment(1);
        tracing::error!(key = %key.escape_ascii(), reason, "corrupt record");
        if logged.len() < MAX_LOGGED {
            logged.insert(Bytes::copy_from_slice(key));
        }
    }
}
