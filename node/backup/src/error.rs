//! Backup and restore errors.

use std::{io, path::PathBuf};

/// The reason why a backup is not written, read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file system refuses.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// A file is no sound part of a backup.
    #[error("{}: {fault}", path.display())]
    Bad {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        fault: Fault,
    },
    /// The directory cannot take the backup, or holds none.
    #[error("{}: {why}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The reason, and what to do instead.
        why: String,
    },
    /// It cannot be done as asked: the reason, and what to do instead.
    #[error("{0}")]
    Refused(String),
    /// The cluster does not answer, or its answer makes no sense.
    #[error("{0}")]
    Cluster(String),
}

/// What is wrong with a file of a backup.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Fault {
    /// The file begins with other bytes.
    #[error("not a backup file")]
    NotABackup,
    /// The file was written by another version.
    #[error(
        "backup format {0}; this version reads format {reads} only, so use the version that \
         wrote it",
        reads = crate::part::FORMAT
    )]
    Format(u32),
    /// The file ends too early.
    #[error("truncated after {0} bytes")]
    Truncated(u64),
    /// A checksum does not fit.
    #[error("corrupt at byte {0}")]
    Corrupt(u64),
    /// The file is sound, and not the one that the backup lists.
    #[error("does not match the entry in backup.json")]
    Other,
    /// The checksum of `backup.json` does not fit.
    #[error("checksum mismatch: corrupt or edited")]
    Edited,
    /// The bytes decode to nothing.
    #[error("cannot be decoded: {0}")]
    Undecodable(String),
}
