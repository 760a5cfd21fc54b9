//! The input of the parsers whose events may span several lines.

use std::io::{self, BufRead, Read};

/// A reader that counts lines.
#[derive(Debug)]
pub(crate) struct Source<R> {
    reader: R,
    /// The 1-based number of the line that has the next byte.
    pub(crate) line: u64,
}

impl<R: BufRead> Source<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, line: 1 }
    }

    /// Returns the next byte without consuming it; `None` at the end of the file.
    pub(crate) fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.reader.fill_buf()?.first().copied())
    }

    /// Consumes and returns the next byte if it is `wanted`.
    pub(crate) fn next_if(&mut self, wanted: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        let byte = self.peek()?.filter(|byte| wanted(*byte));
        self.reader.consume(usize::from(byte.is_some()));
        self.line += u64::from(byte == Some(b'\n'));
        Ok(byte)
    }

    /// Consumes bytes while they are `skipped`, and returns the next one without consuming it.
    pub(crate) fn skip(&mut self, skipped: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        while self.next_if(&skipped)?.is_some() {}
        self.peek()
    }
}

/// Reads one byte at a time, so that a parser consumes nothing beyond its event.
impl<R: BufRead> Read for Source<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(first) = buffer.first_mut() else { return Ok(0) };
        let Some(byte) = self.next_if(|_| true)? else { return Ok(0) };
        *first = byte;
        Ok(1)
    }
}
