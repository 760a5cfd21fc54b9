//! Crash-safe creation and opening of a sled store.
//!
//! sled fsyncs neither its directory nor its configuration file, mistakes leftover
//! `snap.*.generating` files for snapshots, and panics on some corrupt stores.
//!
//! **Internals:** this module uses the hidden `Config::segment_size` and `flush_every_ms`, the
//! files `conf` and `snap.*`, and the text of the lock error. It reads the header of each segment
//! first, because sled skips a segment if that read fails.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    thread,
    time::Instant,
};

use crate::{
    engine::{
        EngineError, Options,
        anchor::Anchor,
        dir::{self, LOCK_WAIT},
    },
    system::{lock::LOCK_RETRY, rewrite},
};

/// sled's log file, whose synced bytes are the durable data.
pub(super) const LOG_FILE: &str = "db";
/// File with sled's segment size, which sled needs to read the log.
pub(super) const CONFIGURATION_FILE: &str = "conf";
/// Largest segment that sled allows, in bytes.
pub(super) const SEGMENT_BYTES: usize = 16 * 1024 * 1024;
/// Prefix of the names of sled's snapshots: summaries of the log that can be computed again.
const SNAPSHOT_PREFIX: &str = "snap.";
/// Suffix of the name of an unfinished snapshot.
const UNFINISHED_SUFFIX: &str = ".generating";

/// Opens the store in `path`, and creates it if `path` is absent or an empty directory.
///
/// On return, all data in the store is durable, including unsynced writes of a killed process.
pub(super) fn open(path: &Path, options: &Options) -> Result<(Anchor, sled::Db), EngineError> {
    // sled uses memory beyond its cache. Leave headroom, or large objects exceed the budget.
    let cache_bytes = options.cache_bytes / 9 * 5;
    let is_new = dir::create_if_absent(path, options, |temporary| {
        let flushed = open_caught(temporary, cache_bytes)?.and_then(|db| db.flush());
        flushed.map(drop).map_err(|error| cannot_open(path, error))
    })?;
    dir::refuse_foreign(foreign_entries(path)?)?;
    dir::check_files(path, &[CONFIGURATION_FILE, LOG_FILE])?;

    let anchor = Anchor::open(path)?;
    let store = &anchor.path;
    if options.rewrites && !is_new {
        // sled reuses the segments of its log, so its last writes may be anywhere.
        tracing::info!("rewriting sled's log, because the last run did not shut down cleanly");
        dir::locked(&anchor, LOG_FILE, || {
            dir::rewrite(&anchor, || rewrite::whole(&store.join(LOG_FILE)))
        })?;
    }
    read_segment_headers(store)?;
    remove_snapshots(store, |name| name.ends_with(UNFINISHED_SUFFIX))?;
    let db = match open_unlocked(&anchor, cache_bytes)? {
        Ok(db) => db,
        Err(sled::Error::Corruption { .. }) => {
            remove_snapshots(store, |_| true)?;
            open_unlocked(&anchor, cache_bytes)?.map_err(|error| cannot_open(path, error))?
        }
        Err(error) => return Err(cannot_open(path, error)),
    };
    dir::sync_all_below(store)?;
    Ok((anchor, db))
}

/// Reads the start of each segment of the log. If sled fails to read it, it silently discards the
/// segment and replays the later ones. After this call it finds the headers in the page cache.
fn read_segment_headers(store: &Path) -> io::Result<()> {
    let log = File::open(store.join(LOG_FILE))?;
    for offset in (0..log.metadata()?.len()).step_by(SEGMENT_BYTES) {
        log.read_exact_at(&mut [0], offset)?;
    }
    Ok(())
}

/// Lists the entries of a store at which sled's recovery would fail or panic. It ignores all other
/// foreign entries.
pub(in crate::engine) fn foreign_entries(store: &Path) -> io::Result<Vec<PathBuf>> {
    let mut foreign = dir::find(store, |entry| {
        let has_prefix = entry.file_name().to_string_lossy().starts_with(SNAPSHOT_PREFIX);
        Ok(has_prefix && !entry.file_type()?.is_file())
    })?;
    foreign.extend(dir::find(&store.join("blobs"), |entry| match entry.file_name().to_str() {
        Some(name) => Ok(name.parse::<u64>().is_ok() && entry.file_type()?.is_dir()),
        None => Ok(true),
    })?);
    Ok(foreign)
}

/// Opens sled, retrying for up to [`LOCK_WAIT`] while the store is locked.
fn open_unlocked(
    dir: &Anchor,
    cache_bytes: u64,
) -> Result<Result<sled::Db, sled::Error>, EngineError> {
    let began = Instant::now();
    loop {
        let result = open_caught(dir, cache_bytes)?;
        if !result.as_ref().is_err_and(is_locked) || began.elapsed() > LOCK_WAIT {
            return Ok(result);
        }
        thread::sleep(LOCK_RETRY);
    }
}

/// Opens sled, and turns its panics into errors.
fn open_caught(
    dir: &Anchor,
    cache_bytes: u64,
) -> Result<Result<sled::Db, sled::Error>, EngineError> {
    let config = sled::Config::new()
        .path(&dir.path)
        .cache_capacity(cache_bytes)
        .segment_size(SEGMENT_BYTES)
        .flush_every_ms(None);
    dir::catch_panic(&dir.name, || config.open())
}

fn cannot_open(path: &Path, error: sled::Error) -> EngineError {
    if is_locked(&error) {
        return EngineError::InUse { path: path.to_owned() };
    }
    match error {
        sled::Error::Io(error) => EngineError::Io(error),
        error @ (sled::Error::Corruption { .. }
        | sled::Error::CollectionNotFound(_)
        | sled::Error::Unsupported(_)
        | sled::Error::ReportableBug(_)) => {
            EngineError::CannotOpen { path: path.to_owned(), reason: error.to_string() }
        }
    }
}

/// Returns whether `error` means that the store is locked. sled has no error variant for this.
fn is_locked(error: &sled::Error) -> bool {
    matches!(error, sled::Error::Io(error) if error.to_string().contains("could not acquire lock"))
}

fn remove_snapshots(path: &Path, which: impl Fn(&str) -> bool) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name.starts_with(SNAPSHOT_PREFIX) && which(&name) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
