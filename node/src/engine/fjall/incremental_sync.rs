//! Trickle: fjall's large files reach the disk, and leave it, a little at a time.
//!
//! fjall syncs a table when it is whole, and removes tables and journals in one call. Either keeps
//! the disk for tens of milliseconds, and every commit on that disk waits. So a thread syncs tables
//! while they grow and cuts removed files down step by step, as RocksDB does with `bytes_per_sync`
//! and its delete scheduler. Nothing depends on it but latency.

use std::{
    collections::{BTreeMap, VecDeque},
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::mpsc::{self, Receiver, RecvTimeoutError, Sender},
    thread,
    time::{Duration, Instant},
};

use super::journal::journals;
use crate::system::durable::{parent, sync_folder};

/// Pause between two steps.
const PAUSE: Duration = Duration::from_millis(10);
/// Bytes by which a removed file is cut in one step.
const CUT_BYTES: u64 = 4 << 20;
/// Number of files that may wait to be cut. Beyond it the oldest are freed at once.
const MAX_FILES: usize = 64;
/// Number of the newest tables that may still grow: twice the threads that write them.
const GROWING: usize = 8;
/// Time without work after which the thread waits for the next flush.
const QUIET_AFTER: Duration = Duration::from_secs(1);

/// Handle of the thread, which ends after it is dropped.
pub(super) struct Trickle {
    store: PathBuf,
    flushes: Sender<Vec<Held>>,
}

/// A file that may be removed soon. While it is open that frees none of its blocks.
struct Held {
    path: PathBuf,
    file: File,
}

/// State of the thread.
struct Files {
    tables: PathBuf,
    /// Lengths of the newest tables at the last step, by their numbers.
    lengths: BTreeMap<u64, u64>,
    held: VecDeque<Held>,
}

impl Trickle {
    /// Starts the thread for a store and its folder of tables.
    pub(super) fn spawn(store: &Path, tables: PathBuf) -> io::Result<Self> {
        let (flushes, receiver) = mpsc::channel();
        let files = Files { tables, lengths: BTreeMap::new(), held: VecDeque::new() };
        thread::Builder::new().name("trickle".into()).spawn(move || files.run(&receiver))?;
        Ok(Self { store: store.to_owned(), flushes })
    }

    /// Announces a flush, with which these tables and the journals may be removed.
    pub(super) fn expect_flush(&self, tables: Vec<PathBuf>) {
        let paths = journals(&self.store).unwrap_or_default().into_iter().chain(tables);
        // Whatever fails here, fjall syncs and removes its files all the same.
        let _ = self.flushes.send(paths.filter_map(|path| Held::open(path).ok()).collect());
    }
}

impl Held {
    fn open(path: PathBuf) -> io::Result<Self> {
        Ok(Self { file: File::options().write(true).open(&path)?, path })
    }

    /// Cuts the file if it has no name any more. Returns whether there was anything to cut.
    fn maybe_cut(&self) -> io::Result<bool> {
        let metadata = self.file.metadata()?;
        if metadata.nlink() > 0 || metadata.len() == 0 {
            return Ok(false);
        }
        // A power loss must not bring the name back, with half of the file.
        sync_folder(parent(&self.path))?;
        self.file.set_len(metadata.len().saturating_sub(CUT_BYTES))?;
        Ok(true)
    }
}

impl Files {
    fn run(mut self, flushes: &Receiver<Vec<Held>>) {
        let mut busy = Instant::now();
        loop {
            let is_quiet = busy.elapsed() >= QUIET_AFTER;
            if is_quiet {
                self.held.clear();
            }
            match flushes.recv_timeout(if is_quiet { Duration::MAX } else { PAUSE }) {
                Ok(files) => {
                    self.held.extend(files);
                    busy = Instant::now();
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            match self.step() {
                Ok(true) => busy = Instant::now(),
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "a file is left to fjall"),
            }
        }
    }

    /// Syncs the tables that have grown, and cuts one file. Returns whether it did either.
    fn step(&mut self) -> io::Result<bool> {
        self.held.drain(..self.held.len().saturating_sub(MAX_FILES));
        let mut was_busy = self.sync_growing()?;
        for held in &self.held {
            if held.maybe_cut()? {
                was_busy = true;
                break;
            }
        }
        Ok(was_busy)
    }

    fn sync_growing(&mut self) -> io::Result<bool> {
        let names = fs::read_dir(&self.tables)?.flatten().map(|entry| entry.file_name());
        let mut numbers: Vec<u64> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
        numbers.sort_unstable();
        let before = std::mem::take(&mut self.lengths);
        let mut has_synced = false;
        for number in numbers.into_iter().rev().take(GROWING) {
            let path = self.tables.join(number.to_string());
            let length = fs::metadata(&path)?.len();
            if before.get(&number).is_some_and(|before| length > *before) {
                // An error is reported to every open file, so fjall's own sync still sees it.
                File::open(path)?.sync_data()?;
                has_synced = true;
            }
            self.lengths.insert(number, length);
        }
        Ok(has_synced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_synced_while_it_grows_and_cut_only_when_it_has_no_name() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("7");
        let link = folder.path().join("snapshot");
        let table = File::create(&path).expect("a table");
        let held = [Held::open(path.clone()).expect("it opens")].into();
        let mut files = Files { tables: folder.path().into(), lengths: BTreeMap::new(), held };
        let mut step = || (files.step().expect("a step"), table.metadata().expect("a file").len());
        assert_eq!(step(), (false, 0));
        table.set_len(CUT_BYTES + 1).expect("it grows");
        assert_eq!([step(), step()], [(true, CUT_BYTES + 1), (false, CUT_BYTES + 1)]);
        fs::hard_link(&path, &link).expect("an operator's copy");
        fs::remove_file(path).expect("it is compacted");
        assert_eq!(step(), (false, CUT_BYTES + 1));
        fs::remove_file(link).expect("the copy goes too");
        assert_eq!([step(), step(), step()], [(true, 1), (true, 0), (false, 0)]);
    }
}
