//! The input of all parsers.

use std::io::{self, BufRead, Read as _};

use super::limits::{self, MAX_EVENT_BYTES};

/// A reader that counts lines, and fails once an event is too long.
#[derive(Debug)]
pub(crate) struct Source<R> {
    reader: R,
    /// The 1-based number of the line that has the next byte.
    pub(crate) line: u64,
    /// The number of bytes consumed since [`Self::begin_event`].
    event_bytes: usize,
}

impl<R: BufRead> Source<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, line: 1, event_bytes: 0 }
    }

    /// Counts the following bytes towards the length of a new event.
    pub(crate) fn begin_event(&mut self) {
        self.event_bytes = 0;
    }

    /// Returns the next byte without consuming it; `None` at the end of the file.
    #[inline]
    pub(crate) fn peek(&mut self) -> io::Result<Option<u8>> {
        match self.reader.fill_buf() {
            Ok(buffer) => Ok(buffer.first().copied()),
            Err(error) => Err(self.locate(&error)),
        }
    }

    /// Consumes and returns the next byte if it is `wanted`.
    #[inline]
    pub(crate) fn next_if(&mut self, wanted: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        let Some(byte) = self.peek()?.filter(|byte| wanted(*byte)) else { return Ok(None) };
        self.reader.consume(1);
        self.count(1, byte == b'\n')?;
        Ok(Some(byte))
    }

    /// Consumes bytes while they are `skipped`, and returns the next one without consuming it.
    pub(crate) fn skip(&mut self, skipped: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        while self.next_if(&skipped)?.is_some() {}
        self.peek()
    }

    /// Appends the rest of the line to `text`. Returns false at the end of the file.
    pub(crate) fn read_line(&mut self, text: &mut Vec<u8>) -> io::Result<bool> {
        let mut bounded = self.reader.by_ref().take(MAX_EVENT_BYTES as u64 + 1);
        let length = bounded.read_until(b'\n', text).map_err(|error| self.locate(&error))?;
        self.count(length, length > 0 && text.ends_with(b"\n"))?;
        Ok(length > 0)
    }

    #[inline]
    fn count(&mut self, bytes: usize, ends_line: bool) -> io::Result<()> {
        self.event_bytes += bytes;
        if self.event_bytes > MAX_EVENT_BYTES {
            return Err(io::Error::other(format!("line {}: {}", self.line, limits::too_long())));
        }
        self.line += u64::from(ends_line);
        Ok(())
    }

    /// Adds the line to an error of the reader, which may have read ahead.
    fn locate(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("line {} or later: {error}", self.line))
    }
}
