//! The catalogue file: a gateway's memory, kept in its node's data directory.
//!
//! The file has one line with a SHA-256 checksum, followed by the memory as JSON. It contains the
//! secrets of access keys, so only its owner can read it. Losing it is safe: a gateway without a
//! file reads every table and key from the cluster until it has completed a listing.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError, RwLock},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::digest::{SHA256, digest};

use super::memory::{Memory, News};

/// A memory and the file that backs it.
#[derive(Debug)]
pub(super) struct StoredMemory {
    /// The file's path. The lock is held during a write, which readers do not wait for.
    path: Mutex<PathBuf>,
    memory: RwLock<Arc<Memory>>,
}

impl StoredMemory {
    /// Loads the file at `path`. The memory is empty if the file is missing or corrupt.
    pub(super) fn open(path: PathBuf) -> Self {
        let memory = read(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                let path = path.display();
                tracing::warn!(%error, %path, "the catalogue file is unusable and will be rebuilt");
            }
            Memory::default()
        });
        Self { path: Mutex::new(path), memory: RwLock::new(Arc::new(memory)) }
    }

    /// Returns the current memory.
    pub(super) fn memory(&self) -> Arc<Memory> {
        self.memory.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Adds `news` to the file and then to the memory. This blocks on the disk.
    pub(super) fn learn(&self, news: News) {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner);
        let memory = self.memory();
        if !memory.needs(&news) {
            return;
        }
        let next = memory.learn(news, |next| {
            let written = write(&path, next);
            if let Err(error) = &written {
                let path = path.display();
                tracing::warn!(%error, %path, "cannot write the catalogue file; deletions wait");
            }
            written.is_ok()
        });
        *self.memory.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(next);
    }
}

fn read(path: &Path) -> io::Result<Memory> {
    let text = fs::read_to_string(path)?;
    match text.split_once('\n') {
        Some((sum, json)) if sum == checksum(json) => Ok(serde_json::from_str(json)?),
        Some(_) | None => Err(io::Error::new(io::ErrorKind::InvalidData, "checksum mismatch")),
    }
}

/// Replaces the file durably. A crash leaves either the old or the new one.
fn write(path: &Path, memory: &Memory) -> io::Result<()> {
    let json = serde_json::to_string(memory)?;
    let temporary = path.with_extension("new");
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    file.write_all(format!("{}\n{json}", checksum(&json)).as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

fn checksum(json: &str) -> String {
    STANDARD.encode(digest(&SHA256, json.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use crate::{
        catalogue::record::{Entry, Record},
        tables::Table,
    };

    const KEY: &str = "table/Orders";

    fn record() -> Record {
        Record { version: 7, entry: Some(Entry::Table(Arc::new(Table::example("Orders")))) }
    }

    #[test]
    fn the_file_is_private_survives_a_restart_and_is_discarded_if_corrupt() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("catalogue");
        let stored = StoredMemory::open(path.clone());
        stored.learn(News { is_complete: Some(true), ..News::of(KEY, &record()) });
        assert!(stored.memory().look_up(KEY).found().is_some());
        assert_eq!(StoredMemory::open(path.clone()).memory(), stored.memory());
        assert_eq!(fs::metadata(&path).expect("it exists").permissions().mode() & 0o777, 0o600);

        let text = fs::read_to_string(&path).expect("it exists");
        let edited = text.replace("\"version\":7", "\"version\":8");
        for corrupt in [&edited, &text[..text.len() - 1], ""] {
            fs::write(&path, corrupt).expect("it is writable");
            assert_eq!(*StoredMemory::open(path.clone()).memory(), Memory::default());
        }
    }

    #[test]
    fn nothing_is_confirmed_until_a_failed_write_has_been_repeated() {
        let directory = tempfile::tempdir().expect("a directory");
        let missing = directory.path().join("missing");
        let stored = StoredMemory::open(missing.join("catalogue"));
        stored.learn(News::of(KEY, &record()));
        assert!(!stored.memory().confirms(&record().revision(KEY)));
        fs::create_dir(missing).expect("it is created");
        stored.learn(News::default());
        assert!(stored.memory().confirms(&record().revision(KEY)));
    }
}
