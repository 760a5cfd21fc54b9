//! Storage engine on sled 0.34.7.
//!
//! Measured properties of sled 0.34.7, and what this file does about them:
//! * `flush()` ends in `sync_file_range`, never in fsync: a power loss takes what it acknowledged.
//!   A commit is `flush()`, **then** `fdatasync` of the log file.
//! * `flush_async` deadlocks with eight or more callers: it is never called, and sled's own
//!   flusher, which would wake up between our commits, is off.
//! * A value above a quarter of a segment goes to a file that is never fsynced: segments are as
//!   large as sled allows and values are cut into [pieces](super::pieces).
//! * A log that is damaged in the middle ends there, without an error: see
//!   [`ledger`](super::ledger).
//! * For creating and opening a store, see [`sled_folder`].

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::{
        Mutex, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::Bytes;

use super::{
    Batch, DiskSpace, Engine, EngineError, Entry, Options, Unreadable, folder,
    ledger::Ledger,
    pieces::{self, BATCH_PIECES, Cut, Head},
    sled_folder::{self, LOG_FILE},
};

/// An [`Engine`] on one sled tree.
#[derive(Debug)]
pub struct SledEngine {
    db: sled::Db,
    /// Log file of sled, opened a second time to sync it.
    log: File,
    path: PathBuf,
    fdatasync: bool,
    /// Held during a commit.
    committing: Mutex<()>,
    /// Locked for reading while a value in pieces is assembled. Who has had it for writing may
    /// remove the pieces that no head names any more.
    assembling: RwLock<()>,
    /// Number of the last commit.
    commits: AtomicU64,
    ledger: Ledger,
    /// Whether any value is in pieces. While none is, a commit need not look for old pieces.
    has_pieces: AtomicBool,
}

impl SledEngine {
    /// Opens the store in the folder `path`, and creates it if there is none.
    ///
    /// # Errors
    /// [`EngineError::InUse`], [`EngineError::CannotOpen`] (also where sled panics), or an error of
    /// the disk.
    pub fn open(path: &Path) -> Result<Self, EngineError> {
        Self::open_with(path, &Options::default())
    }

    /// As [`SledEngine::open`], with options.
    ///
    /// # Errors
    /// As [`SledEngine::open`].
    pub fn open_with(path: &Path, options: &Options) -> Result<Self, EngineError> {
        let db = sled_folder::open(path, options.cache_bytes)?;
        let log = File::open(path.join(LOG_FILE))?;
        let commits = last_commit(&db)?;
        let ledger = Ledger::confirming(path, commits)?;
        for entry_key in db.scan_prefix(pieces::all_strays()).keys() {
            Strays::find(&db, pieces::key_of(&entry_key?))?.remove(&db)?;
        }
        let has_pieces = db.scan_prefix(pieces::all_pieces()).next().transpose()?.is_some();
        Ok(Self {
            db,
            log,
            path: path.to_owned(),
            fdatasync: options.fdatasync,
            commits: AtomicU64::new(commits),
            ledger,
            committing: Mutex::new(()),
            assembling: RwLock::new(()),
            has_pieces: AtomicBool::new(has_pieces),
        })
    }

    /// Reads a value whose head says that it is in pieces. The head is read again: a commit may
    /// have replaced it, and removed the pieces.
    fn read_cut(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let _stay = self.assembling.read().unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = self.db.get(pieces::head_key(key))? else { return Ok(None) };
        match Head::parse(&entry)? {
            Head::Whole(value) => Ok(Some(value)),
            Head::Cut(cut) => cut.assemble(key, |piece| Ok(self.db.get(piece)?)).map(Some),
        }
    }

    /// Adds the write of `key` to `batch`; pieces are written at once. Returns the entry keys of
    /// pieces that are stray after the batch.
    fn add(
        &self,
        batch: &mut sled::Batch,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Strays>, EngineError> {
        if key.len() > pieces::MAX_KEY_BYTES {
            return Err(EngineError::Failed(format!("a key of {} bytes", key.len())));
        }
        let head_key = pieces::head_key(key);
        let has_pieces = self.has_pieces.load(Ordering::Relaxed);
        let before = if has_pieces { self.db.get(&head_key)? } else { None };
        let before = before.and_then(|head| Cut::of(&head));
        let after = match value {
            Some(value) if pieces::is_cut(value) => {
                self.has_pieces.store(true, Ordering::Relaxed);
                let cut = self.write_pieces(key, value, before.as_ref())?;
                batch.insert(head_key, cut.head());
                Some(cut)
            }
            Some(value) => {
                batch.insert(head_key, pieces::whole(value));
                None
            }
            None => {
                batch.remove(head_key);
                None
            }
        };
        if before.is_none() && after.is_none() {
            return Ok(None);
        }
        batch.insert(pieces::strays_key(key), &[]);
        let old = before.iter().flat_map(|cut| (0..cut.count()).map(|n| cut.piece_key(key, n)));
        let is_stray = |piece: &Vec<u8>| !after.as_ref().is_some_and(|cut| cut.names(key, piece));
        Ok(Some(Strays { key: key.to_vec(), pieces: old.filter(is_stray).collect() }))
    }

    /// Writes the pieces of a value that differ from those before, beside them.
    fn write_pieces(
        &self,
        key: &[u8],
        value: &[u8],
        before: Option<&Cut>,
    ) -> Result<Cut, EngineError> {
        let mut cut = Cut::new(value.len(), before);
        let (mut batch, mut count) = (sled::Batch::default(), 0);
        batch.insert(pieces::strays_key(key), &[]);
        for (number, piece) in (0..).zip(pieces::cut(value)) {
            if before.is_some_and(|before| number < before.count()) {
                // A piece that cannot be read is written anew.
                let old = self.db.get(cut.piece_key(key, number));
                if old.is_ok_and(|old| old.is_some_and(|old| old == piece)) {
                    continue;
                }
                cut.turn(number);
            }
            batch.insert(cut.piece_key(key, number), piece);
            count += 1;
            if count % BATCH_PIECES == 0 {
                self.db.apply_batch(std::mem::take(&mut batch))?;
            }
        }
        self.db.apply_batch(batch)?;
        Ok(cut)
    }
}

/// Pieces of a key that no head names any more, by their entry keys.
struct Strays {
    key: Vec<u8>,
    pieces: Vec<Vec<u8>>,
}

impl Strays {
    /// Finds the stray pieces that a crash has left of a key.
    fn find(db: &sled::Db, key: &[u8]) -> Result<Self, EngineError> {
        let cut = db.get(pieces::head_key(key))?.and_then(|head| Cut::of(&head));
        let mut found = Vec::new();
        for piece in db.scan_prefix(pieces::pieces_of(key)).keys() {
            let piece = piece?.to_vec();
            if !cut.as_ref().is_some_and(|cut| cut.names(key, &piece)) {
                found.push(piece);
            }
        }
        Ok(Self { key: key.to_vec(), pieces: found })
    }

    /// Removes them, from the last one on: so sled copies less.
    fn remove(self, db: &sled::Db) -> Result<(), EngineError> {
        let mut batch = sled::Batch::default();
        for some in self.pieces.rchunks(BATCH_PIECES) {
            some.iter().rev().for_each(|piece| batch.remove(piece.as_slice()));
            db.apply_batch(std::mem::take(&mut batch))?;
        }
        batch.remove(pieces::strays_key(&self.key));
        Ok(db.apply_batch(batch)?)
    }
}

/// Number of the last commit in sled's log.
fn last_commit(db: &sled::Db) -> Result<u64, EngineError> {
    let Some(number) = db.get(pieces::COMMITS)? else { return Ok(0) };
    let number: Result<[u8; 8], _> = number.as_ref().try_into();
    let damaged = |_| EngineError::Damaged("the number of the last commit".to_owned());
    number.map(u64::from_be_bytes).map_err(damaged)
}

impl Engine for SledEngine {
    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let Some(entry) = self.db.get(pieces::head_key(key))? else { return Ok(None) };
        match Head::parse(&entry)? {
            Head::Whole(value) => Ok(Some(value)),
            Head::Cut(_) => self.read_cut(key),
        }
    }

    fn scan(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, EngineError> {
        folder::list(&self.path, || self.page(from, until, limit))
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        self.write(&batch)
    }

    fn size_bytes(&self) -> Result<u64, EngineError> {
        Ok(self.db.size_on_disk()?)
    }

    fn space(&self) -> Result<DiskSpace, EngineError> {
        folder::space(&self.path)
    }
}

impl SledEngine {
    fn page(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Entry>, EngineError> {
        if until.is_some_and(|until| until <= from) {
            return Ok(Vec::new());
        }
        let until = until.map_or_else(pieces::end_of_heads, pieces::head_key);
        let mut page = Vec::new();
        for pair in self.db.range(pieces::head_key(from)..until) {
            if page.len() >= limit {
                break;
            }
            let (head_key, entry) = pair?;
            let key = Bytes::copy_from_slice(pieces::key_of(&head_key));
            let value = match Head::parse(&entry) {
                Ok(Head::Whole(value)) => Ok(Some(value)),
                Ok(Head::Cut(_)) => self.read_cut(&key),
                Err(error) => Err(error),
            };
            match value {
                Ok(Some(value)) => page.push((key, Ok(value))),
                // The key was removed meanwhile.
                Ok(None) => {}
                Err(EngineError::Damaged(reason)) => page.push((key, Err(Unreadable(reason)))),
                Err(error) => return Err(error),
            }
        }
        Ok(page)
    }

    fn write(&self, batch: &Batch) -> Result<(), EngineError> {
        let _alone = self.committing.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut entries, mut strays) = (sled::Batch::default(), Vec::new());
        for (key, value) in batch.iter() {
            strays.extend(self.add(&mut entries, key, value.map(AsRef::as_ref))?);
        }
        let number = self.commits.load(Ordering::Relaxed) + 1;
        entries.insert(&pieces::COMMITS, &number.to_be_bytes());
        self.db.apply_batch(entries)?;
        self.db.flush()?;
        if self.fdatasync {
            self.log.sync_data()?;
        }
        self.commits.store(number, Ordering::Relaxed);
        self.ledger.note(number)?;
        if !strays.is_empty() {
            // Whoever has read a head that is replaced now has its pieces by then.
            drop(self.assembling.write().unwrap_or_else(PoisonError::into_inner));
        }
        strays.into_iter().try_for_each(|strays| strays.remove(&self.db))
    }
}

impl From<sled::Error> for EngineError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(error) => Self::Io(error),
            error @ sled::Error::Corruption { .. } => Self::Damaged(error.to_string()),
            error @ (sled::Error::CollectionNotFound(_)
            | sled::Error::Unsupported(_)
            | sled::Error::ReportableBug(_)) => Self::Failed(error.to_string()),
        }
    }
}
