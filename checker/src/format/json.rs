//! The parser for one line of a JSON history.
//!
//! The caller chooses the type of the event's `value`, which is deserialized in the same pass as
//! the other keys.

use std::{borrow::Cow, fmt, marker::PhantomData};

use serde::{
    Deserialize,
    de::{DeserializeSeed, Deserializer, Error, MapAccess, Visitor},
};

use crate::{
    format::draft::Draft,
    history::{EventType, Value},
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
    let value = json.deserialize_map(LineVisitor { event, keys, value: PhantomData })?;
    json.end()?;
    Ok(value)
}

/// Formats a JSON error without serde's line number, which is always 1.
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
struct LineVisitor<'e, 'a, V> {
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

impl<'de, V: EventValue<'de>> Visitor<'de> for LineVisitor<'_, 'de, V> {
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
