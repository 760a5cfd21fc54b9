//! The error of reading a history file.

use std::io;

/// Reasons why a history cannot be read. The verdict about it is unknown.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file could not be opened or read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A line is no event, or the file ends within one.
    #[error("line {line}: {reason}")]
    Malformed {
        /// The line's number, from 1.
        line: u64,
        /// The fault there, in words.
        reason: String,
    },
}
