//! Untyped values: the `value`, the `error` and any extra keys of an event.
//!
//! One type represents both JSON and EDN. A JSON object key that is a valid EDN keyword is read as
//! a keyword, and a keyword is written to JSON as its name, so JSON → EDN → JSON is lossless. EDN →
//! JSON is lossy: sets become arrays, tags are dropped and keywords become strings.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fmt,
    io::Write as _,
};

use serde::{
    de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor},
    ser::{Serialize, SerializeMap, Serializer},
};

/// The length at which a message cuts a value.
const MAX_QUOTED_BYTES: usize = 150;

/// A value of JSON or EDN. Ordered and hashable, so that it can be an element of a checked set.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Value {
    /// EDN `nil`, JSON `null`.
    #[default]
    Nil,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// Any other number.
    Float(Float),
    /// A string.
    Text(String),
    /// An EDN keyword, without its colon.
    Keyword(String),
    /// An EDN symbol. It is also the text of what Clojure prints and no other variant holds
    /// exactly: a ratio, a big integer or decimal, a var or a regular expression.
    Symbol(String),
    /// An EDN vector or list, a JSON array.
    Vector(Vec<Self>),
    /// An EDN set.
    Set(BTreeSet<Self>),
    /// An EDN map, a JSON object.
    Map(BTreeMap<Self, Self>),
    /// An EDN tagged value: the tag without `#`, and the value.
    Tagged(String, Box<Self>),
}

/// An `f64` with a total order (`f64::total_cmp`), so that values can be set elements and map keys.
/// It is never `-0.0`, which Clojure takes for equal to `0.0`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Float(u64);

impl Float {
    /// Returns the number as an `f64`.
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl From<f64> for Float {
    fn from(number: f64) -> Self {
        Self(if number == 0.0 { 0 } else { number.to_bits() })
    }
}

impl PartialOrd for Float {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Float {
    fn cmp(&self, other: &Self) -> Ordering {
        self.get().total_cmp(&other.get())
    }
}

impl Value {
    /// Looks up `name` in a map, whether the key is a keyword, a symbol or a string.
    pub fn entry(&self, name: &str) -> Option<&Self> {
        let Self::Map(entries) = self else { return None };
        entries.iter().find(|(key, _)| key.name() == Some(name)).map(|(_, value)| value)
    }

    /// The text of a string, keyword or symbol.
    pub fn name(&self) -> Option<&str> {
        let (Self::Text(name) | Self::Keyword(name) | Self::Symbol(name)) = self else {
            return None;
        };
        Some(name)
    }

    /// Returns the elements of a vector or set in order, ignoring any tag.
    pub fn elements(&self) -> Option<Vec<&Self>> {
        match self {
            Self::Vector(elements) => Some(elements.iter().collect()),
            Self::Set(elements) => Some(elements.iter().collect()),
            Self::Tagged(_, inner) => inner.elements(),
            Self::Nil
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Float(_)
            | Self::Text(_)
            | Self::Keyword(_)
            | Self::Symbol(_)
            | Self::Map(_) => None,
        }
    }

    /// Returns whether the value is not a collection, ignoring any tag.
    pub fn is_scalar(&self) -> bool {
        if let Self::Tagged(_, inner) = self {
            return inner.is_scalar();
        }
        !matches!(self, Self::Vector(_) | Self::Set(_) | Self::Map(_))
    }

    /// Returns the first `max_bytes` of the value's EDN if it is longer, without printing the rest.
    pub fn cut_to(&self, max_bytes: usize) -> Option<String> {
        let mut buffer = vec![0; max_bytes];
        write!(buffer.as_mut_slice(), "{self}").err()?;
        Some(buffer.utf8_chunks().next()?.valid().to_owned())
    }

    /// Converts a JSON object key to a keyword if it is a valid one, and otherwise to a string.
    pub(crate) fn key(name: String) -> Self {
        if is_keyword(&name) { Self::Keyword(name) } else { Self::Text(name) }
    }
}

/// Formats the value as EDN. For messages, `{:#}` gives only the beginning of a long one.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match f.alternate().then(|| self.cut_to(MAX_QUOTED_BYTES)).flatten() {
            Some(beginning) => write!(f, "{beginning}…"),
            None => write_value(f, self),
        }
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}

impl From<bool> for Value {
    fn from(truth: bool) -> Self {
        Self::Bool(truth)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<Vec<Self>> for Value {
    fn from(elements: Vec<Self>) -> Self {
        Self::Vector(elements)
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Nil => serializer.serialize_unit(),
            Self::Bool(truth) => serializer.serialize_bool(*truth),
            Self::Int(number) => serializer.serialize_i64(*number),
            Self::Float(number) => serializer.serialize_f64(number.get()),
            Self::Text(text) | Self::Keyword(text) | Self::Symbol(text) => {
                serializer.serialize_str(text)
            }
            Self::Vector(elements) => serializer.collect_seq(elements),
            Self::Set(elements) => serializer.collect_seq(elements),
            Self::Map(entries) => {
                let mut map = serializer.serialize_map(Some(entries.len()))?;
                for (key, value) in entries {
                    match key.name() {
                        Some(name) => map.serialize_entry(name, value)?,
                        None => map.serialize_entry(&key.to_string(), value)?,
                    }
                }
                map.end()
            }
            Self::Tagged(_, inner) => inner.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

const OUT_OF_RANGE: &str = "number outside the signed 64-bit range (write it as a string)";

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Nil)
    }

    fn visit_bool<E: Error>(self, truth: bool) -> Result<Value, E> {
        Ok(Value::Bool(truth))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Int(number))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Value, E> {
        i64::try_from(number).map(Value::Int).map_err(|_| E::custom(OUT_OF_RANGE))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Value, E> {
        // The parser rounds an integer beyond 64 bits to a float, so distinct ones would be equal.
        if number.abs() >= i64::MAX as f64 {
            return Err(E::custom(OUT_OF_RANGE));
        }
        Ok(Value::Float(number.into()))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_string<E: Error>(self, text: String) -> Result<Value, E> {
        Ok(Value::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = seq.next_element()? {
            elements.push(element);
        }
        Ok(Value::Vector(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries = BTreeMap::new();
        while let Some((key, value)) = map.next_entry::<String, Value>()? {
            match entries.entry(Value::key(key)) {
                Entry::Vacant(entry) => entry.insert(value),
                Entry::Occupied(entry) => {
                    let key = entry.key().name().unwrap_or_default();
                    return Err(A::Error::custom(duplicate_key(key)));
                }
            };
        }
        Ok(Value::Map(entries))
    }
}

/// Returns the error message for a map that contains `key` twice.
pub(crate) fn duplicate_key(key: &str) -> String {
    format!("the key {key} is given twice")
}

/// Writes one value as EDN on one line.
fn write_value(out: &mut impl fmt::Write, value: &Value) -> fmt::Result {
    match value {
        Value::Nil => out.write_str("nil"),
        Value::Bool(truth) => write!(out, "{truth}"),
        Value::Int(number) => write!(out, "{number}"),
        Value::Float(number) if number.get().is_nan() => out.write_str("##NaN"),
        Value::Float(number) if number.get() == f64::INFINITY => out.write_str("##Inf"),
        Value::Float(number) if number.get() == f64::NEG_INFINITY => out.write_str("##-Inf"),
        // `Debug` keeps the decimal point, so the number is not read back as an integer.
        Value::Float(number) => write!(out, "{:?}", number.get()),
        Value::Text(text) => write_string(out, text),
        Value::Keyword(name) => write!(out, ":{name}"),
        Value::Symbol(name) => out.write_str(name),
        Value::Vector(elements) => write_all(out, "[", elements, "]"),
        Value::Set(elements) => write_all(out, "#{", elements, "}"),
        Value::Map(entries) => write_map(out, entries),
        Value::Tagged(tag, inner) => {
            write!(out, "#{tag} ")?;
            write_value(out, inner)
        }
    }
}

/// Returns whether every EDN parser accepts `name` as a keyword.
fn is_keyword(name: &str) -> bool {
    let is_symbolic = |byte: u8| {
        byte.is_ascii_alphanumeric()
            || matches!(byte, b'*' | b'+' | b'!' | b'-' | b'_' | b'?' | b'<' | b'>' | b'=' | b'.')
    };
    name.as_bytes().first().is_some_and(u8::is_ascii_alphabetic) && name.bytes().all(is_symbolic)
}

fn write_all<'a>(
    out: &mut impl fmt::Write,
    open: &str,
    elements: impl IntoIterator<Item = &'a Value>,
    close: &str,
) -> fmt::Result {
    out.write_str(open)?;
    for (number, element) in elements.into_iter().enumerate() {
        if number > 0 {
            out.write_str(" ")?;
        }
        write_value(out, element)?;
    }
    out.write_str(close)
}

fn write_map(out: &mut impl fmt::Write, entries: &BTreeMap<Value, Value>) -> fmt::Result {
    out.write_str("{")?;
    for (number, (key, value)) in entries.iter().enumerate() {
        if number > 0 {
            out.write_str(", ")?;
        }
        write_value(out, key)?;
        out.write_str(" ")?;
        write_value(out, value)?;
    }
    out.write_str("}")
}

/// Writes an EDN string. It escapes every control character.
fn write_string(out: &mut impl fmt::Write, text: &str) -> fmt::Result {
    out.write_str("\"")?;
    for c in text.chars() {
        match c {
            '"' => out.write_str("\\\"")?,
            '\\' => out.write_str("\\\\")?,
            '\n' => out.write_str("\\n")?,
            '\r' => out.write_str("\\r")?,
            '\t' => out.write_str("\\t")?,
            control if control.is_control() => write!(out, "\\u{:04x}", u32::from(control))?,
            other => out.write_char(other)?,
        }
    }
    out.write_str("\"")
}
