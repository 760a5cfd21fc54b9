//! The parsers for JSON histories: for the text of one event, and for an array of events.

use std::{
    borrow::Cow,
    fmt,
    io::{self, BufRead, Read},
};

use serde::{
    Deserialize,
    de::{Deserializer, Error, MapAccess, Visitor},
};

use crate::{
    format::{
        draft::Draft,
        error::ReadError,
        key_field::KeyField,
        limits::{self, COLLECTION_VALUES, MAX_VALUES},
        source::Source,
    },
    history::Event,
};

/// Parses the text of one event. `position` is the default for the event's index.
///
/// # Errors
/// Fails if the line is not valid JSON or a field is invalid.
pub(super) fn parse(line: &[u8], position: u64) -> Result<Event, String> {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let line = std::str::from_utf8(line).map_err(|_| "not UTF-8".to_owned())?;
    // A collection takes two bytes, so a shorter line is within the limit.
    if line.len() > 2 * MAX_VALUES / COLLECTION_VALUES {
        let mut counter = ValueCounter::default();
        line.bytes().for_each(|byte| counter.observe(byte));
        if counter.values > MAX_VALUES {
            return Err(limits::too_many_values());
        }
    }

    let mut event = Draft::new(position);
    let mut json = serde_json::Deserializer::from_str(line);
    let read = json.deserialize_map(&mut event).and_then(|()| json.end());
    read.map_err(|error| reason(line, &error))?;
    event.into_event()
}

/// A streaming parser of a history that is one array of events.
#[derive(Debug)]
pub(crate) struct Array<R> {
    source: Source<R>,
    /// The number of events so far.
    position: u64,
    key_field: KeyField,
}

impl<R: BufRead> Array<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self { source: Source::new(reader), position: 0, key_field: KeyField::default() }
    }

    /// Parses the next event; `None` after the closing bracket.
    pub(crate) fn maybe_next(&mut self) -> Result<Option<Event>, ReadError> {
        self.source.begin_event();
        let is_separated = self.accept(if self.position == 0 { b'[' } else { b',' })?;
        if (self.position == 0 || !is_separated) && self.accept(b']')? {
            return match self.visible()? {
                None => Ok(None),
                Some(_) => Err(self.malformed("trailing characters".to_owned())),
            };
        }
        if !is_separated && self.visible()?.is_some() {
            return Err(self.malformed("expected `,` or `]`".to_owned()));
        }

        let mut event = Draft::new(self.position);
        let element = Element { source: &mut self.source, counter: ValueCounter::default() };
        let read = serde_json::Deserializer::from_reader(element).deserialize_map(&mut event);
        let event = match read {
            Ok(()) => event.into_event(),
            Err(error) if error.is_io() => return Err(ReadError::Io(error.into())),
            Err(error) if error.is_eof() => {
                return Err(ReadError::Truncated { line: self.source.line });
            }
            Err(error) => Err(message(&error)),
        };

        let position = self.position;
        self.position += 1;
        event
            .and_then(|event| self.key_field.admit(event))
            .map(Some)
            .map_err(|why| self.malformed(format!("element {position} of the array: {why}")))
    }

    /// Skips whitespace, and returns the next byte without consuming it.
    fn visible(&mut self) -> Result<Option<u8>, ReadError> {
        Ok(self.source.skip(|byte| byte.is_ascii_whitespace())?)
    }

    /// Consumes the next visible byte if it is `wanted`.
    fn accept(&mut self, wanted: u8) -> Result<bool, ReadError> {
        self.visible()?;
        Ok(self.source.next_if(|byte| byte == wanted)?.is_some())
    }

    fn malformed(&self, reason: String) -> ReadError {
        ReadError::Malformed { line: self.source.line, reason }
    }
}

/// Reads an element of an array byte by byte, so that its parser consumes nothing beyond it.
struct Element<'a, R> {
    source: &'a mut Source<R>,
    counter: ValueCounter,
}

impl<R: BufRead> Read for Element<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(first) = buffer.first_mut() else { return Ok(0) };
        let Some(byte) = self.source.next_if(|_| true)? else { return Ok(0) };
        self.counter.observe(byte);
        if self.counter.values > MAX_VALUES {
            let why = limits::too_many_values();
            return Err(io::Error::other(format!("line {}: {why}", self.source.line)));
        }
        *first = byte;
        Ok(1)
    }
}

/// Counts the values of a JSON text as [`MAX_VALUES`] does, before a parser allocates them.
#[derive(Default)]
struct ValueCounter {
    values: usize,
    place: Place,
}

#[derive(Clone, Copy, Default)]
enum Place {
    #[default]
    Between,
    Scalar,
    String,
    Escape,
}

impl ValueCounter {
    #[inline]
    fn observe(&mut self, byte: u8) {
        let (place, values) = match (self.place, byte) {
            (Place::String, b'\\') => (Place::Escape, 0),
            (Place::String, b'"') => (Place::Between, 0),
            (Place::String, 0x7f) => (Place::String, 1),
            (Place::String | Place::Escape, _) => (Place::String, 0),
            (_, b'"') => (Place::String, 1),
            (_, b'[' | b'{') => (Place::Between, COLLECTION_VALUES),
            (_, b']' | b'}' | b',' | b':' | ..=b' ') => (Place::Between, 0),
            (Place::Between, _) => (Place::Scalar, 1),
            (Place::Scalar, _) => (Place::Scalar, 0),
        };
        self.place = place;
        self.values += values;
    }
}

/// Formats the error of a JSON line, with its column.
fn reason(text: &str, error: &serde_json::Error) -> String {
    let column = error.column();
    if error.is_eof() {
        return format!("the line ends in the middle of an event, at column {column}");
    }

    // An editor may not show the offending character, as in files that were concatenated.
    let why = match offending_char(text, error) {
        Some('\u{feff}') => "unexpected byte-order mark".to_owned(),
        Some(c) if !c.is_ascii_graphic() && !c.is_ascii_whitespace() => {
            format!("unexpected character U+{:04X}", u32::from(c))
        }
        Some(_) | None => message(error),
    };
    match error.line() {
        0 | 1 => format!("{why} at column {column}"),
        line => format!("{why} at column {column} of the event's line {line}"),
    }
}

/// Returns the character of `text` at which a syntax error was found.
fn offending_char(text: &str, error: &serde_json::Error) -> Option<char> {
    if !error.is_syntax() {
        return None;
    }
    let line = text.split('\n').nth(error.line().checked_sub(1)?)?;
    line.get(error.column().checked_sub(1)?..)?.chars().next()
}

/// Formats a JSON error without its position.
fn message(error: &serde_json::Error) -> String {
    let mut message = error.to_string();
    message.truncate(message.rfind(" at line ").unwrap_or(message.len()));
    if message == "recursion limit exceeded" { limits::too_deep() } else { message }
}

/// The key of a field, borrowed from the input unless it contains escapes.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Visitor<'de> for &mut Draft {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an event: an object with type, process and f")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(Key(key)) = map.next_key()? {
            self.mark_seen(&key).map_err(A::Error::custom)?;
            self.set(&key, map.next_value()?).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}
