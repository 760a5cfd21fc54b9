//! Output of the command: results on standard output, errors on standard error. Only terminals get
//! colours.

use std::io::{IsTerminal, Write, stderr, stdout};

use serde::Serialize;

use crate::exit::Failure;

/// Prints a line on standard output. If its reader is gone, nothing is printed.
pub(crate) fn line(text: impl std::fmt::Display) {
    let _ = writeln!(stdout(), "{text}");
}

/// Prints a value as one JSON document.
pub(crate) fn json(value: &impl Serialize) -> Result<(), Failure> {
    line(serde_json::to_string_pretty(value).map_err(Failure::crashed)?);
    Ok(())
}

/// Formats a size for people, with one decimal: `1.5MiB`.
pub(crate) fn size(bytes: u64) -> String {
    let units: [(&str, u64); 4] =
        [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => format!("{:.1}{unit}", bytes as f64 / size as f64),
        None => format!("{bytes}B"),
    }
}

/// Whether standard error gets colours: it is a terminal, and `NO_COLOR` is not set.
pub(crate) fn colours_stderr() -> bool {
    stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

/// Prints what does not end the command on standard error.
pub(crate) fn warning(text: impl std::fmt::Display) {
    let _ = writeln!(stderr(), "warning: {text}");
}

/// Prints a failure on standard error.
pub(crate) fn error(failure: &Failure) {
    let label = if colours_stderr() { "\u{1b}[1;31merror\u{1b}[0m" } else { "error" };
    let _ = writeln!(stderr(), "{label}: {failure}");
}
