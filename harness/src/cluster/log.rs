//! Excerpts of a process's log for error messages.

use std::{fs, path::Path};

/// The length of an excerpt, before it is extended to the start of its first line.
const TAIL_BYTES: usize = 600;

/// Returns the last lines of a log, ignoring its first `skip` bytes.
pub(super) fn log_tail(path: &Path, skip: usize) -> String {
    let log = match fs::read(path) {
        Ok(log) => log,
        Err(error) => return format!("(cannot read the log: {error})"),
    };
    let log = log.get(skip..).unwrap_or_default();
    let earlier = &log[..log.len().saturating_sub(TAIL_BYTES)];
    let start = earlier.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
    String::from_utf8_lossy(&log[start..]).trim().to_owned()
}
