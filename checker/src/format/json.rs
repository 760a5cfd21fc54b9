//! The parsers for JSON histories: for one line, and for an array of events.
//!
//! The caller chooses the type of the event's `value`, which is deserialized in the same pass as
//! the other keys.

use std::{borrow::Cow, fmt, io, marker::PhantomData};

use serde::{
    Deserialize,
    de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor},
};

use crate::{
    format::{draft::Draft, error::ReadError},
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

/// Parses one line. `position` is the default for the event's index.
///
/// # Errors
/// Fails if the line is not valid JSON or a field is invalid.
pub(crate) fn parse<'a, V: EventValue<'a>>(
    line: &'a [u8],
    position: u64,
) -> Result<(Draft<'a>, V), String> {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let line = std::str::from_utf8(line).map_err(|_| "not UTF-8".to_owned())?;
    let mut event = Draft::new(position);
    let value = match read(line, &mut event, Keys::Typed) {
        Ok(Some(value)) => return Ok((event, value)),
        Ok(None) => Value::Nil,
        // Slow path: a field has an unexpected type, or `value` precedes the keys that give its
        // type.
        Err(error) if error.is_data() => {
            event = Draft::new(position);
            read(line, &mut event, Keys::Any).map_err(|error| reason(&error))?.unwrap_or_default()
        }
        Err(error) => return Err(reason(&error)),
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

/// Parses a history that is one array of events.
///
/// # Errors
/// Fails with the line number if the text is not JSON or an element is not a valid event.
pub(crate) fn read_array(reader: impl io::Read) -> Result<Vec<Event>, ReadError> {
    let mut json = serde_json::Deserializer::from_reader(reader);
    let events = json.deserialize_seq(ArrayVisitor).and_then(|events| json.end().map(|()| events));
    events.map_err(|error| {
        let line = error.line() as u64;
        if error.is_io() {
            ReadError::Io(error.into())
        } else if error.is_eof() {
            ReadError::Malformed { line, reason: "the file ends inside the array".to_owned() }
        } else {
            ReadError::Malformed { line, reason: reason(&error) }
        }
    })
}

/// Formats a JSON error without serde's line number.
fn reason(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let column = error.column();
    if error.is_eof() {
        return format!("the line ends in the middle of an event, at column {column}");
    }
    match message.rfind(" at line ") {
        Some(end) => format!("{} at column {column}", &message[..end]),
        None => message,
    }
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

/// Reads an array of events.
struct ArrayVisitor;

impl<'de> Visitor<'de> for ArrayVisitor {
    type Value = Vec<Event>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of events")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Vec<Event>, A::Error> {
        let mut events = Vec::new();
        while let Some(event) = array.next_element_seed(EventSeed(events.len() as u64))? {
            events.push(event);
        }
        Ok(events)
    }
}

/// Deserializes the event at this position of an array.
struct EventSeed(u64);

impl<'de> DeserializeSeed<'de> for EventSeed {
    type Value = Event;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Event, D::Error> {
        let mut event = Draft::new(self.0);
        let visitor = EventVisitor { event: &mut event, keys: Keys::Any, value: PhantomData };
        let value: Option<Value> = json.deserialize_map(visitor)?;
        event.into_event(value.unwrap_or_default()).map_err(|reason| {
            D::Error::custom(format!("element {} of the array: {reason}", self.0))
        })
    }
}
