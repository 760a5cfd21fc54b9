//! The parsers for JSON histories: for the text of one event, and for an array of events.
//!
//! The caller chooses the type of the event's `value`, which is deserialized in the same pass as
//! the other keys.

use std::{
    borrow::Cow,
    fmt,
    io::{self, BufRead, Read},
    marker::PhantomData,
};

use serde::{
    Deserialize,
    de::{DeserializeSeed, Deserializer, Error, MapAccess, Visitor},
};

use crate::{
    format::{
        draft::Draft,
        error::ReadError,
        key_field::KeyField,
        limits::{self, COLLECTION_VALUES, MAX_VALUES},
        source::Source,
    },
    history::{Event, EventType, Value},
};

/// A type into which an event's `value` can be deserialized.
pub(crate) trait EventValue<'de>: Sized {
    /// Fast path: deserializes the value directly. On a data error, the parser falls back to
    /// [`EventValue::convert`]. This method must validate all of its input, so that it accepts
    /// nothing that the untyped parser would reject.
    fn read<D: Deserializer<'de>>(event: &Draft<'_>, json: D) -> Result<Self, D::Error>;

    /// Slow path: converts an untyped value. A missing value is passed as nil.
    fn convert(event: &Draft<'_>, value: Value) -> Result<Self, String>;
}

impl<'de> EventValue<'de> for Value {
    fn read<D: Deserializer<'de>>(_: &Draft<'_>, json: D) -> Result<Self, D::Error> {
        Self::deserialize(json)
    }

    fn convert(_: &Draft<'_>, value: Self) -> Result<Self, String> {
        Ok(value)
    }
}

/// Parses the text of one event. `position` is the default for the event's index.
///
/// # Errors
/// Fails if the line is not valid JSON or a field is invalid.
pub(crate) fn parse<'a, V: EventValue<'a>>(
    line: &'a [u8],
    position: u64,
) -> Result<(Draft<'a>, V), String> {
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
    let value = match read(line, &mut event, Keys::Typed) {
        Ok(Some(value)) => return Ok((event, value)),
        Ok(None) => Value::Nil,
        // Slow path: a field has an unexpected type, or `value` precedes the keys that give its
        // type.
        Err(error) if error.is_data() => {
            event = Draft::new(position);
            let value = read(line, &mut event, Keys::Any).map_err(|error| reason(line, &error))?;
            value.unwrap_or_default()
        }
        Err(error) => return Err(reason(line, &error)),
    };
    let value = V::convert(&event, value)?;
    Ok((event, value))
}

fn read<'a, V: EventValue<'a>>(
    line: &'a str,
    event: &mut Draft<'a>,
    keys: Keys,
) -> serde_json::Result<Option<V>> {
    let mut json = serde_json::Deserializer::from_str(line);
    let value = json.deserialize_map(EventVisitor { event, keys, value: PhantomData })?;
    json.end()?;
    Ok(value)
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
        let visitor = EventVisitor { event: &mut event, keys: Keys::Any, value: PhantomData };
        let element = Element { source: &mut self.source, counter: ValueCounter::default() };
        let value = serde_json::Deserializer::from_reader(element).deserialize_map(visitor);
        let event = match value {
            Ok(value) => event.into_event(value.unwrap_or_default()),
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

/// A JSON string, borrowed from the input unless it contains escapes.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Text<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

impl From<String> for Text<'_> {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

/// Reads an event, and returns its value if there is one.
struct EventVisitor<'e, 'a, V> {
    event: &'e mut Draft<'a>,
    keys: Keys,
    value: PhantomData<V>,
}

/// How to parse the fields other than `value`.
enum Keys {
    /// Fast path: common fields are deserialized directly into their types.
    Typed,
    /// All fields are parsed as untyped values, so that [`Draft::set`] can report precise errors.
    Any,
}

impl<'de, V: EventValue<'de>> Visitor<'de> for EventVisitor<'_, 'de, V> {
    type Value = Option<V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an event: an object with type, process and f")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Option<V>, A::Error> {
        let Self { event, keys, .. } = self;
        let mut value = None;
        while let Some(Text(key)) = map.next_key()? {
            event.mark_seen(&key).map_err(A::Error::custom)?;
            match (&*key, &keys) {
                ("value", _) => value = Some(map.next_value_seed(ValueSeed(event, PhantomData))?),
                ("index", Keys::Typed) => event.index = map.next_value()?,
                ("time", Keys::Typed) => event.time = map.next_value()?,
                ("type", Keys::Typed) => {
                    let Text(name) = map.next_value()?;
                    let event_type = EventType::from_name(&name);
                    event.event_type = Some(event_type.ok_or_else(|| A::Error::custom("type"))?);
                }
                ("f", Keys::Typed) => event.f = Some(map.next_value::<Text<'_>>()?.0),
                ("node", Keys::Typed) => event.node = Some(map.next_value::<Text<'_>>()?.0),
                (key, _) => event.set(key, map.next_value()?).map_err(A::Error::custom)?,
            }
        }
        Ok(value)
    }
}

/// Deserializes `value`, given the event's fields so far.
struct ValueSeed<'e, 'a, V>(&'e Draft<'a>, PhantomData<V>);

impl<'de, V: EventValue<'de>> DeserializeSeed<'de> for ValueSeed<'_, '_, V> {
    type Value = V;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<V, D::Error> {
        V::read(self.0, json)
    }
}
