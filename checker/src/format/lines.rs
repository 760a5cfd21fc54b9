//! Splits JSON Lines into the texts of its events, so that other threads can parse them.

use std::io::{self, BufRead, Read};

use serde::{Deserialize as _, de::IgnoredAny};

use super::{ReadError, source::Source};

/// A reader of the lines of events. It skips blank lines, and joins those of a pretty-printed
/// event.
#[derive(Debug)]
pub(crate) struct Lines<R> {
    source: Source<R>,
    events: u64,
}

/// The place of an event's text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    /// The 1-based number of its first line.
    pub(crate) number: u64,
    /// The 0-based position of the event in the history.
    pub(crate) position: u64,
    /// Its end offset in the caller's buffer.
    pub(crate) end: usize,
}

impl<R: BufRead> Lines<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { source: Source::new(reader), events: 0 }
    }

    /// Appends the next event to `text`; `None` at the end of the file.
    pub(crate) fn read_event(&mut self, text: &mut Vec<u8>) -> Result<Option<Line>, ReadError> {
        self.source.begin_event();
        let start = text.len();
        let mut number = self.source.line;
        while self.source.read_line(text)? {
            if text[start..].trim_ascii().is_empty() {
                text.truncate(start);
                number = self.source.line;
                continue;
            }

            // Usually the next line begins another event, and this one need not be scanned.
            if self.source.peek()? != Some(b'{') {
                self.complete(text, start, number)?;
            }
            self.events += 1;
            return Ok(Some(Line { number, position: self.events - 1, end: text.len() }));
        }
        Ok(None)
    }

    /// Appends lines until the JSON value at `start` ends. Syntax errors are left to its parser.
    fn complete(&mut self, text: &mut Vec<u8>, start: usize, line: u64) -> Result<(), ReadError> {
        let mut rest = Rest { source: &mut self.source, text, next: start };
        let scanned =
            IgnoredAny::deserialize(&mut serde_json::Deserializer::from_reader(&mut rest));
        let is_at_end = rest.next == text.len() && !text.ends_with(b"\n");
        match scanned {
            Err(error) if error.is_io() => Err(ReadError::Io(error.into())),
            Err(error) if error.is_eof() || is_at_end => Err(ReadError::Truncated { line }),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Reads a text from the offset `next`, and appends another line to it whenever it runs out.
struct Rest<'a, R> {
    source: &'a mut Source<R>,
    text: &'a mut Vec<u8>,
    next: usize,
}

impl<R: BufRead> Read for Rest<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.next == self.text.len() {
            self.source.read_line(self.text)?;
        }
        let length = (&self.text[self.next..]).read(buffer)?;
        self.next += length;
        Ok(length)
    }
}
