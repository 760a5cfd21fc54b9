//! Storage engine on sled 0.34.7.
//!
//! This module works around the following measured behaviour of that version:
//! * `flush()` calls `sync_file_range`, never fsync, so flushed writes can be lost in a power
//!   failure. A commit is `flush()`, **then** `fdatasync` of the log file.
//! * `flush_async` deadlocks with eight or more callers. We never call it, and sled's background
//!   flusher is disabled.
//! * A value above a quarter of a segment goes to a file that is never fsynced. We use the largest
//!   segment size and split values into [chunks](Values).
//! * Recovery silently stops at corruption in the middle of the log. The [`ledger`](super::ledger)
//!   detects that.
//! * Creating and opening a store need further care: see [`open`].
//!
//! **Internals:** this module knows the name of the log file, `db`, and the size at which sled
//! writes blob files.

mod open;

use std::{
    fs::File,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use cartwheel_driver::engine::{Format, StorageError, Tree, Values, Writes};

pub(super) use self::open::foreign_entries;
use self::open::{CONFIGURATION_FILE, LOG_FILE, SEGMENT_BYTES};
use super::{
    Batch, CommitAudit, DiskSpace, Engine, EngineError, Entry, Options,
    anchor::Anchor,
    dir,
    ledger::{self, Ledger},
    presence::{Pinned, check_exists},
    recover,
};

/// Entry key of the number of the last commit (u64, big-endian).
const COMMITS: [u8; 1] = [2];

/// An [`Engine`] on one sled tree.
#[derive(Debug)]
pub struct SledEngine {
    db: sled::Db,
    /// Log file of sled, opened a second time to sync it.
    log: File,
    /// The directory, and the files that receive commits.
    files: Vec<Pinned>,
    fdatasync: bool,
    /// Number of the last commit.
    commits: AtomicU64,
    ledger: Ledger,
    values: Values,
    audit: Option<Arc<CommitAudit>>,
    /// The last field, so that it is dropped after the database.
    dir: Anchor,
}

impl SledEngine {
    /// Opens the store in the directory `path`, and creates it if there is none.
    ///
    /// # Errors
    /// Returns [`EngineError::InUse`], [`EngineError::CannotOpen`] (also if sled panics) or an I/O
    /// error.
    pub fn open(path: &Path) -> Result<Self, EngineError> {
        Self::open_with(path, &Options::default())
    }

    /// Like [`SledEngine::open`], with explicit options.
    ///
    /// # Errors
    /// See [`SledEngine::open`].
    pub fn open_with(path: &Path, options: &Options) -> Result<Self, EngineError> {
        let (dir, db) = open::open(path, options)?;
        let log = File::open(dir.path.join(LOG_FILE))?;
        let commits = last_commit(&db)?;
        let ledger = Ledger::open_verified(&dir, commits)?;
        let files = ["", LOG_FILE, ledger::FILE].map(|name| path.join(name));
        let engine = Self {
            db,
            log,
            files: files.into_iter().map(Pinned::new).collect::<Result<_, _>>()?,
            fdatasync: options.fdatasync,
            commits: AtomicU64::new(commits),
            ledger,
            values: Values::new(options.is_temporary),
            audit: options.audit.clone(),
            dir,
        };
        recover(&engine)?;
        Ok(engine)
    }
}

/// Reads the number of the last commit in sled's log.
fn last_commit(db: &sled::Db) -> Result<u64, EngineError> {
    let Some(number) = db.get(COMMITS)? else { return Ok(0) };
    let number: Result<[u8; 8], _> = number.as_ref().try_into();
    let corrupt = |_| EngineError::Corrupt("the number of the last commit".to_owned());
    number.map(u64::from_be_bytes).map_err(corrupt)
}

impl Engine for SledEngine {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.values.read(self, key)?)
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, EngineError> {
        dir::read_or_mark(&self.dir.path, || Ok(self.values.scan(self, from, until, limit)?))
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        Ok(self.values.commit(self, &batch)?)
    }

    fn check(&self) -> Result<(), EngineError> {
        for file in &self.files {
            file.check()?;
        }
        check_exists(&self.dir.name.join(CONFIGURATION_FILE))?;
        dir::check_mark(&self.dir.name)
    }

    fn size_bytes(&self) -> Result<u64, EngineError> {
        Ok(self.db.size_on_disk()?)
    }

    fn space(&self) -> Result<DiskSpace, EngineError> {
        Ok(dir::space(&self.dir.path)?)
    }

    /// One segment, to which sled moves the live pages of a fragmented one. sled has no call that
    /// compacts or shrinks its log: it reuses free segments, and truncates only those at the end.
    fn compaction_bytes(&self) -> u64 {
        SEGMENT_BYTES as u64
    }
}

impl Tree for SledEngine {
    fn format(&self) -> Format {
        Format::SLED
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(dir::read_or_mark(&self.dir.path, || Ok(self.db.get(key)?.map(Bytes::from_owner)))?)
    }

    fn range(
        &self,
        from: Vec<u8>,
        until: Vec<u8>,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StorageError>> {
        self.db.range(from..until).map(|entry| {
            let (key, value) = entry.map_err(EngineError::from)?;
            Ok((Bytes::from_owner(key), Bytes::from_owner(value)))
        })
    }

    fn apply(&self, writes: Writes) -> Result<(), StorageError> {
        if let Some(audit) = &self.audit {
            audit.note_batch(&writes);
        }
        let mut batch = sled::Batch::default();
        for (key, value) in writes {
            match value {
                Some(value) => batch.insert(key, &*value),
                None => batch.remove(key),
            }
        }
        Ok(self.db.apply_batch(batch).map_err(EngineError::from)?)
    }

    /// Dead bytes are not counted: sled reuses their space, and cannot be asked to return it.
    fn apply_durably(&self, mut writes: Writes, _: u64) -> Result<(), StorageError> {
        let number = self.commits.load(Ordering::Relaxed) + 1;
        writes.push((COMMITS.to_vec(), Some(number.to_be_bytes().to_vec().into())));
        self.apply(writes)?;
        self.db.flush().map_err(EngineError::from)?;
        if self.fdatasync {
            self.log.sync_data()?;
        }
        self.commits.store(number, Ordering::Relaxed);
        if !self.audit.as_ref().is_some_and(|audit| audit.withholds_ledger) {
            self.ledger.record(number)?;
        }
        Ok(())
    }
}

impl From<sled::Error> for EngineError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(error) => Self::Io(error),
            error @ sled::Error::Corruption { .. } => Self::BadBlock(error.to_string()),
            error @ (sled::Error::CollectionNotFound(_)
            | sled::Error::Unsupported(_)
            | sled::Error::ReportableBug(_)) => Self::Failed(error.to_string()),
        }
    }
}
