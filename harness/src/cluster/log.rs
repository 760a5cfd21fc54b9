//! The logs of processes, and excerpts of them for error messages.

use std::{
    fs::{self, File},
    path::Path,
};

use anyhow::Context as _;

/// The length of an excerpt, before it is extended to the start of its first line.
const TAIL_BYTES: usize = 600;
/// The most that an excerpt may have, however long its first line is.
const MAX_TAIL_BYTES: usize = 16 << 10;

/// Opens a log for appending.
pub(super) fn open_log(path: &Path) -> anyhow::Result<File> {
    File::options().create(true).append(true).open(path).with_context(|| path.display().to_string())
}

/// Returns the last lines of a log, ignoring its first `skip` bytes.
pub(super) fn log_tail(path: &Path, skip: usize) -> String {
    let log = match fs::read(path) {
        Ok(log) => log,
        Err(error) => return format!("(cannot read the log: {error})"),
    };
    let log = log.get(skip.max(log.len().saturating_sub(MAX_TAIL_BYTES))..).unwrap_or_default();
    let earlier = &log[..log.len().saturating_sub(TAIL_BYTES)];
    let start = earlier.iter().rposition(|byte| *byte == b'\n').unwrap_or(0);
    String::from_utf8_lossy(&log[start..]).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_of_a_log_without_newlines_is_bounded() {
        let log = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&log, ".".repeat(1 << 20) + "end").expect("it is writable");
        let tail = log_tail(log.path(), 0);
        assert!(tail.len() <= MAX_TAIL_BYTES && tail.ends_with("end"), "{} bytes", tail.len());
    }
}
