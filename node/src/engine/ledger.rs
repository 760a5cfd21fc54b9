//! Commit ledger: the number of the last durable commit, in a file beside the engine's log.
//!
//! During recovery, an engine treats the first log entry with a bad checksum as the end of the log.
//! That is correct after a power loss. But a flipped bit in the middle of the log looks the same
//! and would silently roll the store back, after which it must not serve under its old id (rule
//! W1). Each commit therefore carries its number in the log, and that number is written to the
//! ledger once the commit is durable. A log that ends before the ledger's number has lost commits
//! that may have been acknowledged.
//!
//! The ledger is fsynced only when the store is created or opened. It fits in one sector, so a
//! power loss leaves either the newest number or an older one, which is still a valid lower bound.
//! A power loss cannot remove the file or make it unreadable. A missing or unreadable ledger
//! therefore means corruption, and the log cannot be verified.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use super::{EngineError, anchor::Anchor, checksum};
use crate::system::rewrite;

/// Name of the file in the engine's directory.
pub(super) const FILE: &str = "commits";
/// Seed of the file's checksum.
const NAME: &[u8] = FILE.as_bytes();

/// File with the number of the last durable commit.
#[derive(Debug)]
pub(super) struct Ledger(File);

impl Ledger {
    /// Creates the ledger in the directory of a new store. The caller fsyncs file and directory.
    pub(super) fn create(dir: &Path) -> io::Result<()> {
        let file = File::options().write(true).create_new(true).open(dir.join(FILE))?;
        Self(file).record(0)
    }

    /// Opens the ledger, and refuses the store if the ledger is missing, corrupt, or ahead of
    /// `commits`, the last commit in the log.
    pub(super) fn open_verified(dir: &Anchor, commits: u64) -> Result<Self, EngineError> {
        let cannot_open = |reason| EngineError::CannotOpen { path: dir.name.clone(), reason };
        let unknown = |is: &str| {
            cannot_open(format!(
                "the file with the number of durable commits is {is}, so the log cannot be \
                 verified"
            ))
        };
        let ledger = Self::open(&dir.path)?.ok_or_else(|| unknown("missing"))?;
        let recorded = ledger.recorded()?.ok_or_else(|| unknown("corrupt"))?;
        if commits < recorded {
            return Err(cannot_open(format!(
                "its log ends at commit {commits}, but commit {recorded} was durable: the rest is \
                 corrupt or missing"
            )));
        }
        Ok(ledger)
    }

    /// Rewrites the ledger in `dir`. A missing one is left for [`Self::open_verified`] to refuse.
    pub(super) fn rewrite(dir: &Path) -> io::Result<()> {
        match rewrite::whole(&dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            rewritten => rewritten,
        }
    }

    /// Reads the last durable commit number in `dir`; `None` if the ledger is missing or corrupt.
    pub(super) fn recorded_in(dir: &Path) -> io::Result<Option<u64>> {
        Self::open(dir)?.map_or(Ok(None), |ledger| ledger.recorded())
    }

    /// Opens the ledger in the engine's directory; `None` if it is missing.
    fn open(dir: &Path) -> io::Result<Option<Self>> {
        match File::options().read(true).write(true).open(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(|file| Some(Self(file))),
        }
    }

    /// Reads the number of the last durable commit; `None` if the ledger is corrupt.
    fn recorded(&self) -> io::Result<Option<u64>> {
        let mut sealed = [0; size_of::<u64>() + checksum::SEAL_BYTES];
        match self.0.read_exact_at(&mut sealed, 0) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let number = checksum::open(NAME, &sealed.to_vec().into());
        let number = number.ok().and_then(|number| number.as_ref().try_into().ok());
        Ok(number.map(u64::from_be_bytes))
    }

    /// Writes the number of the last durable commit.
    pub(super) fn record(&self, commits: u64) -> io::Result<()> {
        self.0.write_all_at(&checksum::seal(NAME, &commits.to_be_bytes()), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ledger_round_trips_and_detects_a_missing_or_corrupt_file() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(Ledger::open(dir.path()).expect("no I/O error").is_none());
        Ledger::create(dir.path()).expect("a file");
        let open = || Ledger::open(dir.path()).expect("no I/O error").expect("the file");
        let ledger = open();
        assert_eq!(ledger.recorded().expect("it can be read"), Some(0));
        for number in [1, 300, 299] {
            ledger.record(number).expect("it can be written");
            assert_eq!(open().recorded().expect("it can be read"), Some(number));
        }
        ledger.0.write_all_at(&[7], 3).expect("it can be written");
        assert_eq!(ledger.recorded().expect("it can be read"), None);
        ledger.0.set_len(9).expect("it can be cut off");
        assert_eq!(ledger.recorded().expect("it can be read"), None);
    }
}
