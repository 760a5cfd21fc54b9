//! Text helpers that models, counterexamples and reports share.

use std::{
    fmt,
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use cartwheel_args::format_size;

/// The width at which prose is wrapped.
const WIDTH: usize = 100;
/// The size of the largest preset or replay file. Real ones have a few KiB.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns the text of a preset or a replay file.
pub(crate) fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::new();
    let length = File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if length as u64 > MAX_FILE_BYTES {
        let limit = format_size(MAX_FILE_BYTES);
        return Err(io::Error::other(format!("a preset or a replay may have at most {limit}")));
    }
    let text = cartwheel_text::decode(&bytes)?;
    // Editors show a lone CR as a line end, but a comment would swallow what follows it.
    match text.lines().position(|line| line.trim().contains('\r')) {
        Some(at) => Err(io::Error::other(format!("line {} ends in CR; use LF or CRLF", at + 1))),
        None => Ok(text),
    }
}

/// Joins words with spaces into lines that begin with `indent` and fit in [`WIDTH`] columns.
pub(crate) fn wrap(words: impl IntoIterator<Item = impl AsRef<str>>, indent: &str) -> String {
    let lines = cartwheel_args::wrap(words, WIDTH.saturating_sub(indent.chars().count()), "");
    lines.iter().map(|line| format!("{indent}{line}")).collect::<Vec<_>>().join("\n")
}

/// Describes a crash that `keep` unsynced writes survive.
pub(crate) fn crash_line(node: impl fmt::Display, keep: u8) -> String {
    match keep {
        0 => format!("{node} crashes"),
        _ => format!("{node} crashes, and keeps {keep} of its unsynced writes"),
    }
}
