//! Escapes text for terminals and CI logs.
//!
//! A character is escaped as in JSON, such as `\u001b`, so a JSON document keeps its value.

use std::io::{self, Write};

/// Escapes what a terminal or a CI server would interpret: control characters other than newlines
/// and tabs, and logging commands such as `::error::` and `##[error]`.
pub fn printable(text: &str) -> String {
    let lines: Vec<_> = text.split('\n').map(|line| escape(line, &['\t'])).collect();
    lines.join("\n")
}

/// Like [`printable`], but also escapes newlines and tabs, so that the text cannot forge a line.
pub fn one_line(text: &str) -> String {
    escape(text, &[])
}

fn escape(line: &str, kept: &[char]) -> String {
    let command = command_start(line);
    let mut escaped = String::with_capacity(line.len());
    for (at, character) in line.char_indices() {
        let is_interpreted = (character.is_control() && !kept.contains(&character))
            || is_deceptive(character)
            || command == Some(at)
            || (character == '[' && ends_with_command_marker(&line[..at]));
        if is_interpreted {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Whether a character is invisible but changes how text reads: a line or paragraph separator, a
/// change of the writing direction, or a byte-order mark.
fn is_deceptive(character: char) -> bool {
    matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Returns where a command of GitHub Actions begins. An address such as `::1` is none.
fn command_start(line: &str) -> Option<usize> {
    let trimmed = line.trim_start();
    let is_command = trimmed.strip_prefix("::").is_some_and(|rest| rest.contains("::"));
    is_command.then_some(line.len() - trimmed.len())
}

/// Whether a bracket after this text would open a command, as after `##`, `##vso` or `##teamcity`.
/// CI servers find those anywhere in a line.
fn ends_with_command_marker(text: &str) -> bool {
    text.trim_end_matches(|character: char| character.is_ascii_alphabetic()).ends_with("##")
}

/// A writer that makes its text [`printable`]. It keeps an unfinished line until it is flushed.
#[derive(Debug)]
pub struct PrintableWriter<W> {
    out: W,
    pending: Vec<u8>,
}

impl<W: Write> PrintableWriter<W> {
    /// Wraps `out`, which is at the start of a line.
    pub fn new(out: W) -> Self {
        Self { out, pending: Vec::new() }
    }

    fn write_pending(&mut self) -> io::Result<()> {
        let text = printable(&String::from_utf8_lossy(&self.pending));
        self.pending.clear();
        self.out.write_all(text.as_bytes())
    }
}

impl<W: Write> Write for PrintableWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.pending.extend(piece);
            if piece.ends_with(b"\n") {
                self.write_pending()?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_pending()?;
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_commands_are_escaped_once() {
        for (text, expected) in [
            ("a\u{1b}[2J\r\u{9b}", r"a\u001b[2J\u000d\u009b"),
            ("::error::forged", r"\u003a:error::forged"),
            ("a\n\t\u{a0}::stop-commands::x", "a\n\t\u{a0}\\u003a:stop-commands::x"),
            ("\u{feff}a\u{202e}b\u{2028}", r"\ufeffa\u202eb\u2028"),
            (":::::", r"\u003a::::"),
            ("log: ###[error]forged", r"log: ###\u005berror]forged"),
            ("##vso[task.complete]", r"##vso\u005btask.complete]"),
        ] {
            assert_eq!(printable(text), expected);
            assert_eq!(printable(expected), expected);
        }
    }

    #[test]
    fn ordinary_text_is_unchanged() {
        let text = "## café [🛒]\n\tstd::io::Error\n::1\n[::1]:7400 C:\\data\n";
        assert_eq!(printable(text), text);
    }

    #[test]
    fn one_line_has_no_line_break() {
        assert_eq!(one_line("a\n\tVALID"), r"a\u000a\u0009VALID");
    }

    #[test]
    fn writer_escapes_text_that_arrives_byte_by_byte() {
        let text = "é\u{9b}\n::error::a\n##[error]b";
        let mut written = Vec::new();
        let mut writer = PrintableWriter::new(&mut written);
        for byte in text.bytes() {
            writer.write_all(&[byte]).expect("a write");
        }
        writer.flush().expect("a flush");
        assert_eq!(written, printable(text).as_bytes());
    }
}
