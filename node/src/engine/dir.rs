//! An engine's directory: crash-safe creation, the rewrite before it opens, and the marker file
//! for a corrupt store.

use std::{
    ffi::OsString,
    fs::{self, DirEntry, File, TryLockError},
    io,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    DiskSpace, EngineError, Options,
    anchor::Anchor,
    ledger::{self, Ledger},
};
use crate::system::{durable, lock::wait_for_lock};

/// Marker file that is written when corruption is detected at runtime. Format 3 froze its name.
const CORRUPT_FILE: &str = "damaged";
/// Timeout for acquiring an engine's lock. A closed store releases the lock only after its
/// background threads have exited.
pub(super) const LOCK_WAIT: Duration = Duration::from_secs(2);

/// Returns the directory in which the store `path` is created. A crash may leave it behind.
pub(crate) fn unfinished_dir(path: &Path) -> PathBuf {
    let mut temporary = OsString::from(path);
    temporary.push(".creating");
    temporary.into()
}

/// Creates a store atomically, unless `path` already holds one. `create` builds it in a temporary
/// directory, which is fsynced and then renamed, so a crash never leaves a partial store at `path`.
/// Returns whether it has created one.
pub(super) fn create_if_absent(
    path: &Path,
    options: &Options,
    create: impl FnOnce(&Anchor) -> Result<(), EngineError>,
) -> Result<bool, EngineError> {
    if !options.may_create || !is_absent_or_empty(path)? {
        return Ok(false);
    }
    let temporary = unfinished_dir(path);
    if temporary.exists() {
        fs::remove_dir_all(&temporary)?;
    }
    let parent = durable::parent(path);
    durable::create_dir(parent)?;
    fs::create_dir(&temporary)?;
    create(&Anchor::open(&temporary)?)?;
    Ledger::create(&temporary)?;
    sync_all_below(&temporary)?;
    fs::rename(&temporary, path)?;
    durable::sync_dir(parent)?;
    Ok(true)
}

/// Runs `change` while the engine's file `lock` is locked, so that nobody has the store open.
pub(super) fn locked(
    dir: &Anchor,
    lock: &str,
    change: impl FnOnce() -> Result<(), EngineError>,
) -> Result<(), EngineError> {
    let Anchor { name, path, .. } = dir;
    let unsynced = EngineError::unsynced(name);
    let lock = File::options().write(true).open(path.join(lock)).map_err(&unsynced)?;
    match wait_for_lock(&lock, LOCK_WAIT) {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(EngineError::InUse { path: name.clone() }),
        Err(TryLockError::Error(error)) => return Err(unsynced(error)),
    }
    change().and(lock.unlock().map_err(unsynced))
}

/// Makes durable what the last run may have failed to fsync (rule R3): first the engine's own
/// files, by `rewrite_files`, and then the ledger and the directory. The store must be [`locked`],
/// and the engine not open yet, because its recovery writes.
pub(super) fn rewrite(
    dir: &Anchor,
    rewrite_files: impl FnOnce() -> io::Result<()>,
) -> Result<(), EngineError> {
    let unsynced = EngineError::unsynced(&dir.name);
    rewrite_files().map_err(&unsynced)?;
    Ledger::rewrite(&dir.path).map_err(&unsynced)?;
    durable::sync_dir(&dir.path).map_err(unsynced)
}

/// Opens a store, and turns the engine's panics into errors.
pub(super) fn catch_panic<T>(path: &Path, open: impl FnOnce() -> T) -> Result<T, EngineError> {
    panic::catch_unwind(AssertUnwindSafe(open)).map_err(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .map(String::as_str)
            .or_else(|| panic.downcast_ref::<&str>().copied())
            .unwrap_or("no message");
        let reason = format!("the engine panicked: {message}");
        EngineError::CannotOpen { path: path.to_owned(), reason }
    })
}

/// Returns the free and total space of the file system that contains `path`.
pub(crate) fn space(path: &Path) -> io::Result<DiskSpace> {
    let stat = rustix::fs::statvfs(path)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Ok(DiskSpace { free_bytes: bytes(stat.f_bavail), total_bytes: bytes(stat.f_blocks) })
}

/// Removes the corruption marker and resets the ledger in a *copy* of a store, so that the copy
/// opens with its remaining data.
pub(super) fn clear_corruption(copy: &Path) -> io::Result<()> {
    for name in [CORRUPT_FILE, ledger::FILE] {
        match fs::remove_file(copy.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ledger::create(copy)
}

/// Lists the entries of `dir` that match; none if there is no such directory.
pub(super) fn find(
    dir: &Path,
    matches: impl Fn(&DirEntry) -> io::Result<bool>,
) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if dir.is_dir() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            found.extend(matches(&entry)?.then(|| entry.path()));
        }
    }
    Ok(found)
}

/// Refuses a store that has `foreign` entries, which its engine would take for corruption.
pub(super) fn refuse_foreign(foreign: Vec<PathBuf>) -> Result<(), EngineError> {
    if foreign.is_empty() { Ok(()) } else { Err(EngineError::Foreign(foreign)) }
}

/// Returns whether an entry is a regular file or a link to one. Opening a pipe would block.
pub(super) fn is_file(entry: &DirEntry) -> io::Result<bool> {
    Ok(entry.file_type()?.is_file() || entry.path().is_file())
}

/// Runs `read`, and repeats it once after an I/O error or a bad block. If both attempts meet a bad
/// block, marks the store in `path` as corrupt. Engines read little at startup, so without the mark
/// the node would reopen the store and stop on the same block again.
pub(super) fn read_or_mark<T>(
    path: &Path,
    read: impl Fn() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    match read() {
        Err(EngineError::Io(_)) => read(),
        Err(EngineError::BadBlock(_)) => {
            let second = read();
            if let Err(EngineError::BadBlock(what)) = &second {
                mark_corrupt(path, what);
            }
            second
        }
        first => first,
    }
}

/// Writes the corruption marker, after which the store in `path` opens only for a salvage.
pub(crate) fn mark_corrupt(path: &Path, what: &str) {
    let marker = path.join(CORRUPT_FILE);
    // A full disk may still have room for an empty file.
    if !marker.exists()
        && durable::write(&marker, &format!("{what}\n")).is_err()
        && let Err(error) = durable::write(&marker, "")
    {
        tracing::error!(%error, what, "failed to write the corruption marker");
    }
}

/// Refuses a store that is marked as corrupt.
pub(super) fn check_mark(path: &Path) -> Result<(), EngineError> {
    let marker = path.join(CORRUPT_FILE);
    match fs::read(&marker) {
        Ok(what) => {
            let what = String::from_utf8_lossy(&what);
            let file = marker.display();
            let what = what.trim_end();
            let reason =
                format!("corruption was detected while it was in use: {what} (recorded in {file})");
            Err(EngineError::CannotOpen { path: path.to_owned(), reason })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Refuses a store that is marked as corrupt or lacks one of the `needed` files. If such a file is
/// missing, the engine would silently create an empty store and lose all data.
pub(super) fn check_files(path: &Path, needed: &[&str]) -> Result<(), EngineError> {
    check_mark(path)?;
    for name in needed {
        if !path.join(name).try_exists()? {
            let reason = format!("the file {name} is missing");
            return Err(EngineError::CannotOpen { path: path.to_owned(), reason });
        }
    }
    Ok(())
}

fn is_absent_or_empty(path: &Path) -> io::Result<bool> {
    match fs::read_dir(path) {
        Ok(mut entries) => Ok(entries.next().transpose()?.is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error),
    }
}

/// Fsyncs every file and directory in `dir`, then `dir`.
pub(super) fn sync_all_below(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_all_below(&entry.path())?;
        } else if is_file(&entry)? {
            File::open(entry.path())?.sync_all()?;
        }
    }
    File::open(dir)?.sync_all()
}
