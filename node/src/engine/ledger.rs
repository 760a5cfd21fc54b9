//! Commit ledger: the number of the last durable commit, in a file beside the engine's log.
//!
//! At a start an engine reads its log up to the first entry whose checksum fails, and takes that
//! for the end, which is right after a power loss. A flipped bit in the middle of the log looks the
//! same, and everything behind it would silently be gone: a store rolled back, which may not serve
//! under its old id (rule W1). So each commit carries its number in the log, and once it is durable
//! that number is written to the ledger. A log that ends before the ledger's number has lost
//! commits that may have been acknowledged.
//!
//! The ledger is created with the store, and fsynced with it, before the store serves. After that
//! it is never fsynced: its few bytes lie in one sector, so a power loss leaves the newest number
//! or an older one, which proves less but nothing wrong. A power loss never removes the file or
//! makes it unreadable. A missing or unreadable ledger is therefore damage, and nobody can tell
//! then whether the log is complete.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path};

use super::{EngineError, checksum};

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
        Self(file).note(0)
    }

    /// Opens the ledger of a store whose log ends with this commit, and refuses a store that has
    /// lost some.
    pub(super) fn confirming(path: &Path, commits: u64) -> Result<Self, EngineError> {
        let cannot_open = |reason| EngineError::CannotOpen { path: path.to_owned(), reason };
        let unknown = |is: &str| {
            cannot_open(format!(
                "the file with the number of durable commits is {is}, so the log cannot be \
                 verified"
            ))
        };
        let ledger = Self::open(path)?.ok_or_else(|| unknown("gone"))?;
        let noted = ledger.noted()?.ok_or_else(|| unknown("damaged"))?;
        if commits < noted {
            return Err(cannot_open(format!(
                "its log ends at commit {commits}, but commit {noted} was durable: the rest is \
                 corrupt or missing"
            )));
        }
        Ok(ledger)
    }

    /// Reads the number of a store's last durable commit; `None` if nobody can tell.
    pub(super) fn noted_in(dir: &Path) -> io::Result<Option<u64>> {
        Self::open(dir)?.map_or(Ok(None), |ledger| ledger.noted())
    }

    /// Opens the ledger in the engine's directory; `None` if it is missing.
    fn open(dir: &Path) -> io::Result<Option<Self>> {
        match File::options().read(true).write(true).open(dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(|file| Some(Self(file))),
        }
    }

    /// Reads the number of the last durable commit; `None` if the ledger is damaged.
    pub(super) fn noted(&self) -> io::Result<Option<u64>> {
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
    pub(super) fn note(&self, commits: u64) -> io::Result<()> {
        self.0.write_all_at(&checksum::seal(NAME, &commits.to_be_bytes()), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ledger_round_trips_and_detects_a_missing_or_corrupt_file() {
        let dir = tempfile::tempdir().expect("a directory");
        assert!(Ledger::open(dir.path()).expect("it can be looked for").is_none());
        Ledger::create(dir.path()).expect("a file");
        let open = || Ledger::open(dir.path()).expect("it can be looked for").expect("the file");
        let ledger = open();
        assert_eq!(ledger.noted().expect("it can be read"), Some(0));
        for number in [1, 300, 299] {
            ledger.note(number).expect("it can be written");
            assert_eq!(open().noted().expect("it can be read"), Some(number));
        }
        ledger.0.write_all_at(&[7], 3).expect("it can be written");
        assert_eq!(ledger.noted().expect("it can be read"), None);
        ledger.0.set_len(9).expect("it can be cut off");
        assert_eq!(ledger.noted().expect("it can be read"), None);
    }
}
