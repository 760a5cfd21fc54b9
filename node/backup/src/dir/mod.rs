//! A backup directory: creating, completing and verifying it.
//!
//! Backups contain all of an application's data, so only their owner can read them.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, ErrorKind, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{self, Path, PathBuf},
};

use cartwheel_client::new_change_id;
use cartwheel_protocol::bucket::Bucket;

use crate::{
    error::{BackupError, Fault},
    manifest::{Coverage, Manifest, Origin, now_unix_s},
    part::{EXTENSION, FORMAT, Part, PartReader},
};

const MANIFEST: &str = "backup.json";
/// The file that marks an unfinished backup. The writer locks it, and in the end fills it with the
/// manifest and renames it to [`MANIFEST`].
const UNFINISHED: &str = "backup.json.unfinished";
/// The directory for temporary copies of stores.
const SCRATCH: &str = "stores.tmp";

/// A complete backup on disk.
#[derive(Debug)]
pub struct BackupDir {
    path: PathBuf,
    manifest: Manifest,
}

/// A directory into which this process writes a backup.
#[derive(Debug)]
pub struct NewBackup {
    path: PathBuf,
    began_unix_s: u64,
    /// The locked file [`UNFINISHED`].
    unfinished: File,
}

impl NewBackup {
    /// Begins a backup in a new or empty directory. An interrupted backup there is deleted.
    ///
    /// # Errors
    /// [`BackupError::Directory`] if the directory holds anything else, or is being written.
    pub fn begin(path: &Path) -> Result<Self, BackupError> {
        create_private_dir(path)?;
        check_unused(path)?;
        let marker = path.join(UNFINISHED);
        let unfinished = create_private(&marker)?;
        unfinished.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => refused(path, "another process is writing a backup here"),
            TryLockError::Error(error) => io_error(&marker)(error),
        })?;
        // Another process may have completed its backup before it released the lock.
        for name in check_unused(path)?.iter().filter(|name| is_part(name)) {
            let part = path.join(name);
            fs::remove_file(&part).map_err(io_error(&part))?;
        }
        remove_scratch(path)?;
        unfinished.set_len(0).map_err(io_error(&marker))?;
        sync_dir(path)?;
        Ok(Self { path: path.to_owned(), began_unix_s: now_unix_s(), unfinished })
    }

    /// Creates a directory for temporary files, which is removed when the backup is complete.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub fn create_scratch(&self) -> Result<PathBuf, BackupError> {
        let scratch = self.path.join(SCRATCH);
        create_private_dir(&scratch).map(|()| scratch)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the manifest, and returns when the backup is durable.
    pub(crate) fn complete(
        mut self,
        origin: Origin,
        buckets: Vec<Bucket>,
        parts: Vec<Part>,
        coverage: Coverage,
    ) -> Result<BackupDir, BackupError> {
        let manifest = Manifest {
            format: FORMAT,
            id: format!("{:032x}", new_change_id()),
            program: env!("CARGO_PKG_VERSION").to_owned(),
            began_unix_s: self.began_unix_s,
            ended_unix_s: now_unix_s(),
            origin,
            buckets,
            parts,
            coverage,
        };
        remove_scratch(&self.path)?;
        // The names of the parts become durable before the manifest that lists them.
        sync_dir(&self.path)?;
        let file = self.path.join(MANIFEST);
        let mut write = || {
            self.unfinished.write_all(manifest.encode().as_bytes())?;
            self.unfinished.sync_all()?;
            fs::rename(self.path.join(UNFINISHED), &file)
        };
        write().map_err(io_error(&file))?;
        sync_dir(&self.path)?;
        Ok(BackupDir { path: self.path, manifest })
    }
}

impl BackupDir {
    /// Opens a backup to read it.
    ///
    /// # Errors
    /// [`BackupError`], also if there is none or it is unfinished.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let file = path.join(MANIFEST);
        let text = match cartwheel_text::read(&file) {
            Ok(text) => text,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(io_error(&file)(error));
            }
            Err(_) if path.join(UNFINISHED).exists() => {
                let why = "the backup is unfinished; if it was interrupted, repeat the backup \
                           command, which starts over";
                return Err(refused(path, why));
            }
            Err(_) => return Err(refused(path, "not a backup: it has no backup.json")),
        };
        let manifest = Manifest::decode(&text);
        let manifest = manifest.map_err(|fault| BackupError::Bad { path: file, fault })?;
        Ok(Self { path: path.to_owned(), manifest })
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What the backup is of, and its parts.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Opens one of the parts.
    ///
    /// # Errors
    /// [`BackupError`], also while it is read.
    pub fn read(&self, part: &Part) -> Result<PartReader, BackupError> {
        PartReader::open(&self.path, part)
    }

    /// Reads every part to its end, and compares what is there with what is listed. `on_progress`
    /// is called with each sound part.
    ///
    /// # Errors
    /// The first file that is missing, cut short, corrupt or another one.
    pub fn verify(&self, mut on_progress: impl FnMut(&Part)) -> Result<(), BackupError> {
        let mut next = 0;
        for part in &self.manifest.parts {
            let bad = |fault| BackupError::Bad { path: self.path.join(&part.file), fault };
            let mut records = 0;
            for record in self.read(part)? {
                let (key, _) = record?;
                if !(part.first..=part.last).contains(&key.partition.0) {
                    return Err(bad(Fault::Other));
                }
                records += 1;
            }
            if part.first != next || records != part.records {
                return Err(bad(Fault::Other));
            }
            next = part.last + 1;
            on_progress(part);
        }
        Ok(())
    }
}

/// Refuses a directory that holds anything but an unfinished backup, and lists its entries.
fn check_unused(path: &Path) -> Result<Vec<OsString>, BackupError> {
    let list = || fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect();
    let names: io::Result<Vec<OsString>> = list();
    let names = names.map_err(io_error(path))?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if has(MANIFEST) {
        let why = "already contains a complete backup; use a new or empty directory";
        return Err(refused(path, why));
    }
    let is_unfinished = has(UNFINISHED);
    let is_leftover =
        |name: &OsStr| is_unfinished && (name == UNFINISHED || name == SCRATCH || is_part(name));
    if let Some(name) = names.iter().find(|name| *name != "lost+found" && !is_leftover(name)) {
        let why = format!("contains {}; a backup needs an empty directory", name.display());
        return Err(refused(path, &why));
    }
    Ok(names)
}

fn is_part(name: &OsStr) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == EXTENSION)
}

fn remove_scratch(path: &Path) -> Result<(), BackupError> {
    let scratch = path.join(SCRATCH);
    match fs::remove_dir_all(&scratch) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io_error(&scratch)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Creates a directory and its missing parents durably, accessible to their owner only.
fn create_private_dir(path: &Path) -> Result<(), BackupError> {
    let absolute = path::absolute(path).map_err(io_error(path))?;
    let missing = absolute.ancestors().take_while(|dir| !dir.exists()).count();
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(io_error(path))?;
    absolute.ancestors().skip(1).take(missing).try_for_each(sync_dir)
}

/// Opens a file for writing, without truncating it. A new file is accessible to its owner only.
pub(crate) fn create_private(path: &Path) -> Result<File, BackupError> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o600).open(path).map_err(io_error(path))
}

fn refused(path: &Path, why: &str) -> BackupError {
    BackupError::Directory { path: path.to_owned(), why: why.to_owned() }
}

pub(crate) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_owned();
    move |source| BackupError::Io { path, source }
}

/// Makes the names in a directory durable.
fn sync_dir(dir: &Path) -> Result<(), BackupError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error(dir))
}

#[cfg(test)]
mod tests;
