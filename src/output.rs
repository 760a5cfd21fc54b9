//! Output of the command: results on standard output, errors on standard error. Only terminals get
//! colours.
//!
//! Text may come from any client of the cluster, so it is made [`printable`].

use std::io::{ErrorKind, IsTerminal, Write, stderr, stdout};

use cartwheel_campaign::progress::say;
pub(crate) use cartwheel_text::{one_line, printable};
use serde::Serialize;

use crate::exit::{Exit, Failure};

/// Prints a line on standard output. `main` reports a failure when the command has ended.
pub(crate) fn line(text: impl std::fmt::Display) {
    say(&text.to_string());
}

/// Writes a command's whole output unchanged. A closed pipe is not an error.
pub(crate) fn bytes(bytes: &[u8]) -> Result<Exit, Failure> {
    let mut out = stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(Failure::crashed(error)),
        Ok(()) | Err(_) => Ok(Exit::Done),
    }
}

/// Prints rows in aligned columns under their headings.
pub(crate) fn table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    let rows: Vec<_> = std::iter::once(headings.map(str::to_owned)).chain(rows).collect();
    cartwheel_args::table(&rows, N).iter().for_each(line);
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

/// Prints a line on standard error.
pub(crate) fn note(text: impl std::fmt::Display) {
    let _ = writeln!(stderr(), "{}", printable(&text.to_string()));
}

/// Prints what does not end the command on standard error.
pub(crate) fn warning(text: impl std::fmt::Display) {
    note(format!("warning: {text}"));
}

/// Prints a failure on standard error.
pub(crate) fn error(failure: &Failure) {
    error_to(stderr(), failure);
}

/// Prints a failure with a single write to `out`, which leads to standard error.
pub(crate) fn error_to(mut out: impl Write, failure: &Failure) {
    let label = if colours_stderr() { "\u{1b}[1;31merror\u{1b}[0m" } else { "error" };
    let _ = out.write_all(format!("{label}: {}\n", printable(&failure.message)).as_bytes());
}
