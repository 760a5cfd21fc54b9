//! Text helpers that models, counterexamples and reports share.

use std::fmt;

/// The width at which prose is wrapped.
const WIDTH: usize = 100;

/// Joins words with spaces into lines that begin with `indent` and fit in [`WIDTH`] columns.
pub(crate) fn wrap(words: impl IntoIterator<Item = impl AsRef<str>>, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        let word = word.as_ref();
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= WIDTH => {
                line.extend([" ", word]);
            }
            Some(_) | None => lines.push(format!("{indent}{word}")),
        }
    }
    lines.join("\n")
}

/// Describes a crash that `keep` unsynced writes survive.
pub(crate) fn crash_line(node: impl fmt::Display, keep: u8) -> String {
    match keep {
        0 => format!("{node} crashes"),
        _ => format!("{node} crashes, and keeps {keep} of its unsynced writes"),
    }
}
