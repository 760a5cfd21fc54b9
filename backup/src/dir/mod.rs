//! A backup directory: creating, resuming, completing and verifying it.

use std::{
    fs::{self, File, TryLockError},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
};

use cartwheel_client::service::BucketEntry;

use crate::{
    error::{BackupError, Fault},
    manifest::{Manifest, Origin, now_unix_s},
    part::{Part, PartReader},
};

const MANIFEST: &str = "backup.json";

/// A backup on disk.
#[derive(Debug)]
pub struct BackupDir {
    path: PathBuf,
    manifest: Manifest,
    /// Held by who writes, so that there is one.
    _lock: Option<File>,
}

impl BackupDir {
    /// Opens a backup to read it, complete or not.
    ///
    /// # Errors
    /// [`BackupError`], also if there is none.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        match read_manifest(path)? {
            Some(manifest) => Ok(Self { path: path.to_owned(), manifest, _lock: None }),
            None => Err(refused(path, "not a backup: it has no backup.json")),
        }
    }

    /// Begins a backup of `origin` in an empty directory, or goes on with one that was interrupted.
    ///
    /// # Errors
    /// [`BackupError::Directory`] if the directory holds anything else.
    pub fn begin(
        path: &Path,
        origin: Origin,
        buckets: Vec<BucketEntry>,
    ) -> Result<Self, BackupError> {
        fs::create_dir_all(path).map_err(io_error(path))?;
        let lock = lock(path)?;
        let manifest = match read_manifest(path)? {
            None => {
                check_empty(path)?;
                Manifest::new(origin, buckets)
            }
            Some(manifest) if manifest.is_complete() => {
                let why = "already contains a complete backup; use a new or empty directory";
                return Err(refused(path, why));
            }
            Some(manifest) if manifest.origin != origin => {
                let why = "contains a partial backup of another cluster or bucket; use a new or \
                           empty directory";
                return Err(refused(path, why));
            }
            Some(manifest) => manifest,
        };
        let dir = Self { path: path.to_owned(), manifest, _lock: Some(lock) };
        dir.save()?;
        Ok(dir)
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What the backup is of, and its parts.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Adds a finished part, and returns when that is durable.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub fn add(&mut self, part: Part) -> Result<(), BackupError> {
        self.manifest.parts.push(part);
        self.save()
    }

    /// Marks the backup as complete.
    ///
    /// # Errors
    /// [`BackupError::Io`].
    pub fn complete(&mut self) -> Result<(), BackupError> {
        self.manifest.ended_unix_s = Some(now_unix_s());
        self.save()
    }

    /// Refuses a backup that was interrupted.
    ///
    /// # Errors
    /// [`BackupError::Directory`], which says how to go on.
    pub fn check_complete(&self) -> Result<(), BackupError> {
        if self.manifest.is_complete() {
            return Ok(());
        }
        let next = self.manifest.next_partition();
        let all = self.manifest.origin.partitions;
        let why = format!(
            "the backup is incomplete ({next} of {all} partitions); repeat the backup command to \
             resume it"
        );
        Err(refused(&self.path, &why))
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
    /// The first file that is missing, cut short, damaged or another one.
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
        self.check_complete()
    }

    /// Replaces `backup.json` as a whole: after a crash it is the old one or the new one.
    fn save(&self) -> Result<(), BackupError> {
        let path = self.path.join(MANIFEST);
        let new = self.path.join("backup.json.new");
        let write = || {
            let mut file = File::create(&new)?;
            file.write_all(self.manifest.encode().as_bytes())?;
            file.sync_all()?;
            fs::rename(&new, &path)
        };
        write().map_err(io_error(&path))?;
        sync_dir(&path)
    }
}

fn read_manifest(path: &Path) -> Result<Option<Manifest>, BackupError> {
    let file = path.join(MANIFEST);
    let text = match fs::read_to_string(&file) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error(&file)(error)),
    };
    let manifest = Manifest::decode(&text);
    manifest.map(Some).map_err(|fault| BackupError::Bad { path: file, fault })
}

/// The lock is on a file of its own, which stays: it says nothing once the process has ended.
fn lock(path: &Path) -> Result<File, BackupError> {
    let name = path.join(LOCK);
    let file = File::create(&name).map_err(io_error(&name))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => {
            Err(refused(path, "another process is writing a backup here"))
        }
        Err(TryLockError::Error(error)) => Err(io_error(&name)(error)),
    }
}

const LOCK: &str = "lock";

fn check_empty(path: &Path) -> Result<(), BackupError> {
    for entry in fs::read_dir(path).map_err(io_error(path))? {
        let name = entry.map_err(io_error(path))?.file_name();
        if name != LOCK {
            let why =
                format!("contains {}; a backup needs an empty directory", name.to_string_lossy());
            return Err(refused(path, &why));
        }
    }
    Ok(())
}

fn refused(path: &Path, why: &str) -> BackupError {
    BackupError::Directory { path: path.to_owned(), why: why.to_owned() }
}

pub(crate) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_owned();
    move |source| BackupError::Io { path, source }
}

/// Makes a new name in the file's directory durable.
pub(crate) fn sync_dir(file: &Path) -> Result<(), BackupError> {
    let dir = file.parent().unwrap_or(Path::new("."));
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error(dir))
}

#[cfg(test)]
mod tests;
