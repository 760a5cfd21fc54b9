//! The error type for reading history files.

use std::io;

/// An error while reading a history. It results in an unknown verdict.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file could not be opened or read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A line is not a valid event, or the file is truncated.
    #[error("line {line}: {reason}")]
    Malformed {
        /// The 1-based line number.
        line: u64,
        /// A description of the problem.
        reason: String,
    },
}
