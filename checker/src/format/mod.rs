//! History file formats: JSON lines (Cartwheel's), a JSON array, and EDN (Jepsen's).
//!
//! The format is detected from the file extension or, failing that, from the first bytes. All
//! formats are streamed, one event at a time. All parsers build events through a
//! [`Draft`](draft::Draft), so they accept the same keys and report the same errors.

pub(crate) mod draft;
mod edn;
mod error;
pub(crate) mod json;
pub(crate) mod key_field;
mod source;

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Seek as _, Write},
    path::Path,
};

use serde::de::IgnoredAny;

use self::key_field::KeyField;
pub use self::{edn::write_edn, error::ReadError};
use crate::history::Event;

/// Formats of history files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Format {
    /// One JSON object per line: Cartwheel's native format.
    JsonLines,
    /// One JSON array of objects.
    JsonArray,
    /// EDN maps, one per line or all in one vector, as used by Jepsen, Knossos and elle-cli.
    Edn,
}

impl Format {
    /// Detects a file's format from its extension (`jsonl`, `ndjson`, `json` or `edn`) and its
    /// first bytes. Without such an extension, JSON is recognized by its first quoted key.
    pub(crate) fn of(path: &Path, beginning: &[u8]) -> Self {
        let visible = beginning.iter().copied().filter(|byte| !byte.is_ascii_whitespace());
        let visible: Vec<_> = visible.take(3).collect();
        let is_json = match path.extension().and_then(|extension| extension.to_str()) {
            Some("jsonl" | "ndjson" | "json") => true,
            Some("edn") => false,
            Some(_) | None => matches!(visible[..], [] | [b'{', b'"', ..] | [b'[', b'{', b'"']),
        };
        match (is_json, visible.first()) {
            (true, Some(b'[')) => Self::JsonArray,
            (true, _) => Self::JsonLines,
            (false, _) => Self::Edn,
        }
    }
}

/// Reads a history file of any format into memory.
///
/// # Errors
/// Fails if the file cannot be read or contains a malformed event.
pub fn read_history(path: impl AsRef<Path>) -> Result<Vec<Event>, ReadError> {
    read_events(path.as_ref())?.collect()
}

/// The events of a history file.
pub type Events = Box<dyn Iterator<Item = Result<Event, ReadError>>>;

/// Streams a history file of any format. The iteration ends after its first error.
///
/// # Errors
/// Fails if the file cannot be opened, or is not a regular file.
pub fn read_events(path: &Path) -> Result<Events, ReadError> {
    let (format, reader) = open(path)?;
    Ok(match format {
        Format::JsonLines => until_error(JsonLines::new(reader), JsonLines::maybe_next),
        Format::JsonArray => until_error(json::Array::new(reader), json::Array::maybe_next),
        Format::Edn => until_error(edn::Forms::new(reader), edn::Forms::maybe_next),
    })
}

fn until_error<P: 'static>(
    parser: P,
    next: fn(&mut P) -> Result<Option<Event>, ReadError>,
) -> Events {
    let mut parser = Some(parser);
    Box::new(std::iter::from_fn(move || {
        let event = next(parser.as_mut()?).transpose();
        parser.take_if(|_| !matches!(event, Some(Ok(_))));
        event
    }))
}

/// Opens a history file and detects its format, without consuming any input.
pub(crate) fn open(path: &Path) -> io::Result<(Format, BufReader<File>)> {
    // A check makes several passes, and each would get a different part of a pipe.
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    // On macOS, opening `/dev/stdin` again keeps the offset of the previous pass.
    let mut file = File::open(path)?;
    file.rewind()?;
    let mut reader = BufReader::with_capacity(1 << 16, file);
    let format = Format::of(path, reader.fill_buf()?);
    Ok((format, reader))
}

/// A line reader that skips blank lines.
#[derive(Debug)]
pub(crate) struct Lines<R> {
    reader: R,
    /// The number of lines read, including blank ones.
    lines: u64,
    events: u64,
}

/// A line of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line {
    /// The 1-based line number.
    pub(crate) number: u64,
    /// The 0-based position of the line's event in the history.
    pub(crate) position: u64,
    /// The line's end offset in the caller's buffer.
    pub(crate) end: usize,
}

impl<R: BufRead> Lines<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { reader, lines: 0, events: 0 }
    }

    /// Appends the next line to `text`; `None` at the end of the file.
    pub(crate) fn read_line(&mut self, text: &mut Vec<u8>) -> Result<Option<Line>, ReadError> {
        let start = text.len();
        while self.reader.read_until(b'\n', text)? > 0 {
            self.lines += 1;
            if !text[start..].trim_ascii().is_empty() {
                self.events += 1;
                let number = self.lines;
                let is_json = || serde_json::from_slice::<IgnoredAny>(&text[start..]).is_ok();
                if !text.ends_with(b"\n") && !is_json() {
                    return Err(ReadError::Truncated { line: number });
                }
                let position = self.events - 1;
                return Ok(Some(Line { number, position, end: text.len() }));
            }
            text.truncate(start);
        }
        Ok(None)
    }
}

/// An iterator over the events of a JSON-lines history. Blank lines are skipped.
#[derive(Debug)]
pub struct JsonLines<R> {
    lines: Lines<R>,
    text: Vec<u8>,
    key_field: KeyField,
}

impl<R: BufRead> JsonLines<R> {
    /// Creates an iterator that starts at the current position of `reader`.
    pub fn new(reader: R) -> Self {
        Self { lines: Lines::new(reader), text: Vec::new(), key_field: KeyField::default() }
    }

    fn maybe_next(&mut self) -> Result<Option<Event>, ReadError> {
        self.text.clear();
        let Some(line) = self.lines.read_line(&mut self.text)? else { return Ok(None) };
        json::parse(&self.text, line.position)
            .and_then(|(event, value)| event.into_event(value))
            .and_then(|event| self.key_field.admit(event))
            .map(Some)
            .map_err(|reason| ReadError::Malformed { line: line.number, reason })
    }
}

impl<R: BufRead> Iterator for JsonLines<R> {
    type Item = Result<Event, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.maybe_next().transpose()
    }
}

/// Writes a history as JSON lines, one event at a time.
#[derive(Debug)]
pub struct HistoryWriter<W: Write> {
    writer: W,
}

impl HistoryWriter<BufWriter<File>> {
    /// Creates the history file `path`, truncating it if it exists.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn create(path: impl AsRef<Path>) -> io::Result<Self> {
        Ok(Self::new(BufWriter::new(File::create(path)?)))
    }
}

impl<W: Write> HistoryWriter<W> {
    /// Wraps `writer`, which should be buffered.
    pub fn new(writer: W) -> Self {
        Self { writer }
    }

    /// Appends one event. The caller must set its index and time.
    ///
    /// # Errors
    /// Returns any I/O error from the underlying writer.
    pub fn append(&mut self, event: &Event) -> io::Result<()> {
        serde_json::to_writer(&mut self.writer, event)?;
        self.writer.write_all(b"\n")
    }

    /// Flushes the underlying writer, without fsync.
    ///
    /// # Errors
    /// Returns any I/O error from the underlying writer.
    pub fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }

    /// Flushes and returns the underlying writer.
    ///
    /// # Errors
    /// Fails if the flush fails.
    pub fn into_inner(mut self) -> io::Result<W> {
        self.writer.flush()?;
        Ok(self.writer)
    }
}
