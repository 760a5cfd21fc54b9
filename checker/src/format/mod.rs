//! History file formats: JSON lines (Cartwheel's), a JSON array, and EDN (Jepsen's).
//!
//! The format is detected from the file extension or, failing that, from the first bytes. All
//! formats are streamed, one event at a time. All parsers build events through a
//! [`Draft`](draft::Draft), so they accept the same keys and report the same errors.

mod draft;
mod edn;
mod error;
mod json;
mod key_field;
pub mod limits;
mod lines;
mod origin;
mod source;
mod version;

use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Seek as _, Write},
    path::{Path, PathBuf},
};

pub(crate) use self::error::at_event;
use self::origin::Origin;
pub use self::{edn::write_edn, error::ReadError, lines::JsonLines};
use crate::history::Event;

/// The size of each buffer between a file and its parser.
const BUFFER_BYTES: usize = 1 << 16;

/// A history file, which a check reads several times. A path converts to a file in plain UTF-8.
#[derive(Clone, Debug)]
pub struct HistoryFile {
    path: PathBuf,
    decode: Decode,
}

/// Wraps an open file in a reader that yields its text as UTF-8, without a byte-order mark.
pub type Decode = fn(BufReader<File>) -> Box<dyn Read + Send>;

impl HistoryFile {
    /// Returns the file at `path`, whose every pass goes through `decode`.
    pub fn new(path: impl Into<PathBuf>, decode: Decode) -> Self {
        Self { path: path.into(), decode }
    }

    /// Opens the file and detects its format, without consuming any text.
    fn open(&self) -> io::Result<(Format, BufReader<Box<dyn Read + Send>>)> {
        // Each pass would get a different part of a pipe.
        if !self.path.metadata()?.is_file() {
            return Err(io::Error::other("not a regular file"));
        }

        // On macOS, opening `/dev/stdin` again keeps the offset of the previous pass.
        let mut file = File::open(&self.path)?;
        file.rewind()?;
        let text = (self.decode)(BufReader::with_capacity(BUFFER_BYTES, file));
        let mut reader = BufReader::with_capacity(BUFFER_BYTES, text);
        let format = Format::of(&self.path, reader.fill_buf()?);
        Ok((format, reader))
    }

    /// Streams the events. See [`read_events`].
    pub(crate) fn events(&self) -> Result<Events, ReadError> {
        let mut origin = Origin::default();
        Ok(Box::new(self.unshifted_events()?.map(move |mut event| {
            if let Ok(event) = &mut event {
                origin.shift(event);
            }
            event
        })))
    }

    /// Returns the seconds that [`read_events`] subtracts from every time, so that times count from
    /// the start of the run. It is 0 if no event with a time can be read.
    pub fn time_shift_s(&self) -> i64 {
        Origin::seconds(self.unshifted_events().into_iter().flatten().map_while(Result::ok))
    }

    fn unshifted_events(&self) -> Result<Events, ReadError> {
        let (format, reader) = self.open()?;
        Ok(match format {
            Format::JsonLines => until_error(JsonLines::new(reader), JsonLines::maybe_next),
            Format::JsonArray => until_error(json::Array::new(reader), json::Array::maybe_next),
            Format::Edn => until_error(edn::Forms::new(reader), edn::Forms::maybe_next),
        })
    }
}

impl<P: AsRef<Path>> From<P> for HistoryFile {
    fn from(path: P) -> Self {
        Self::new(path.as_ref(), |file| Box::new(file))
    }
}

/// Formats of history files.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Format {
    /// One JSON object per line, which is Cartwheel's native format, or per run of lines.
    JsonLines,
    /// One JSON array of objects.
    JsonArray,
    /// EDN maps, one per line or all in one vector, as used by Jepsen, Knossos and elle-cli.
    Edn,
}

impl Format {
    /// Detects a file's format from its extension (`jsonl`, `ndjson`, `json` or `edn`) and its
    /// first bytes. Without such an extension, JSON is recognized by its first quoted key.
    fn of(path: &Path, beginning: &[u8]) -> Self {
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
pub fn read_history(file: impl Into<HistoryFile>) -> Result<Vec<Event>, ReadError> {
    read_events(file)?.collect()
}

/// The events of a history file.
pub type Events = Box<dyn Iterator<Item = Result<Event, ReadError>>>;

/// Streams a history file of any format. The iteration ends after its first error.
///
/// # Errors
/// Fails if the file cannot be opened, or is not a regular file.
pub fn read_events(file: impl Into<HistoryFile>) -> Result<Events, ReadError> {
    file.into().events()
}

fn until_error<P: 'static>(
    parser: P,
    next: fn(&mut P) -> Result<Option<Event>, ReadError>,
) -> Events {
    let mut parser = Some(parser);
    Box::new(std::iter::from_fn(move || {
        let event = next(parser.as_mut()?).transpose();
        if !matches!(event, Some(Ok(_))) {
            parser = None;
        }
        event
    }))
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
