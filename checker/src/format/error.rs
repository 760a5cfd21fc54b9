//! The error type for reading history files.

use std::io;

/// An error while reading a history. The verdict cannot be valid then.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file could not be opened or read.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The file ends in the middle of an event. The events before it are judged, and a violation
    /// that they prove makes the verdict invalid.
    #[error("line {line}: the file ends in the middle of an event")]
    Truncated {
        /// The 1-based line number.
        line: u64,
    },
    /// A line is not a valid event.
    #[error("line {line}: {reason}")]
    Malformed {
        /// The 1-based line number.
        line: u64,
        /// A description of the problem.
        reason: String,
    },
}
