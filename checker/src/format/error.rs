//! The error type for reading history files.

use std::io;

/// The number of bytes that are kept of each end of a long reason.
const KEPT_BYTES: usize = 200;

/// An error while reading a history. The verdict cannot be valid then.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The file could not be opened or read, is not text, or has an event that is too long.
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
    #[error("line {line}: {}", abridged(reason))]
    Malformed {
        /// The 1-based line number.
        line: u64,
        /// A description of the problem.
        reason: String,
    },
}

/// Returns the error for an event that parses, but that a checker does not understand.
pub(crate) fn at_event(index: u64, reason: &str) -> String {
    format!("event {index}: {}", abridged(reason))
}

/// Leaves out the middle of a reason that quotes a long value.
fn abridged(reason: &str) -> String {
    let mut cuts = reason.char_indices().map(|(offset, _)| offset);
    let head_end = cuts.find(|offset| *offset >= KEPT_BYTES);
    let tail_start = cuts.rfind(|offset| offset + KEPT_BYTES <= reason.len());
    match head_end.zip(tail_start) {
        Some((end, start)) => format!("{} … {}", &reason[..end], &reason[start..]),
        None => reason.to_owned(),
    }
}
