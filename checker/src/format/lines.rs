//! The parser for JSON Lines.

use std::io::{self, BufRead, Read};

use serde::{Deserialize as _, de::IgnoredAny};

use super::{ReadError, json, key_field::KeyField, source::Source};
use crate::history::Event;

/// An iterator over the events of a JSON-lines history. It skips blank lines, and joins those of a
/// pretty-printed event.
#[derive(Debug)]
pub struct JsonLines<R> {
    source: Source<R>,
    /// The text of the current event.
    text: Vec<u8>,
    /// The number of events so far.
    position: u64,
    key_field: KeyField,
}

impl<R: BufRead> JsonLines<R> {
    /// Creates an iterator that starts at the current position of `reader`.
    pub fn new(reader: R) -> Self {
        let source = Source::new(reader);
        Self { source, text: Vec::new(), position: 0, key_field: KeyField::default() }
    }

    /// Parses the next event; `None` at the end of the file.
    pub(super) fn maybe_next(&mut self) -> Result<Option<Event>, ReadError> {
        self.source.begin_event();
        let line = loop {
            let line = self.source.line;
            self.text.clear();
            if !self.source.read_line(&mut self.text)? {
                return Ok(None);
            }
            if !self.text.trim_ascii().is_empty() {
                break line;
            }
        };

        // Usually the next line begins another event, and this one need not be scanned.
        if self.source.peek()? != Some(b'{') {
            self.complete(line)?;
        }

        let event = json::parse(&self.text, self.position);
        self.position += 1;
        event
            .and_then(|event| self.key_field.admit(event))
            .map(Some)
            .map_err(|reason| ReadError::Malformed { line, reason })
    }

    /// Appends lines until the event's JSON value ends. Syntax errors are left to its parser.
    fn complete(&mut self, line: u64) -> Result<(), ReadError> {
        let mut rest = Rest { source: &mut self.source, text: &mut self.text, next: 0 };
        let scanned =
            IgnoredAny::deserialize(&mut serde_json::Deserializer::from_reader(&mut rest));
        let is_at_end = rest.next == rest.text.len() && !rest.text.ends_with(b"\n");
        match scanned {
            Err(error) if error.is_io() => Err(ReadError::Io(error.into())),
            Err(error) if error.is_eof() || is_at_end => Err(ReadError::Truncated { line }),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

impl<R: BufRead> Iterator for JsonLines<R> {
    type Item = Result<Event, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.maybe_next().transpose()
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
