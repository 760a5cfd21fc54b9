//! The parts of JSON bodies that several routes share.

use std::{fmt, marker::PhantomData};

use axum::http::{HeaderMap, header::CONTENT_TYPE};
use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use cartwheel_client::{ErrorCode, Written};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, MapAccess, Visitor, value::MapAccessDeserializer},
};
use serde_json::{Value as Json, json};

use crate::response::{Failure, bad_request};

/// A struct that must be written as a JSON object. By itself, serde also takes an array.
#[derive(Debug)]
pub(crate) struct Object<T>(pub(crate) T);

/// A value or a key: text if it is printable UTF-8, and Base64 otherwise.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ShownBytes {
    Text(String),
    #[serde(serialize_with = "in_base64")]
    Base64(Vec<u8>),
}

/// Parses the body of a `POST`. An error names the field at fault, such as `add[1].quantity`.
pub(crate) fn parse<T: DeserializeOwned>(headers: &HeaderMap, body: &[u8]) -> Result<T, Failure> {
    // A form of another site can send a body, but not with this type.
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next());
    if !kind.is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json")) {
        let why = "the Content-Type must be application/json";
        return Err(Failure::new(ErrorCode::UnsupportedMediaType, why));
    }
    let invalid = |error: &dyn fmt::Display| bad_request(&format!("invalid body: {error}"));
    let text = cartwheel_text::decode(body).map_err(|error| invalid(&error))?;
    let mut json = serde_json::Deserializer::from_str(&text);
    let Object(fields) = serde_path_to_error::deserialize(&mut json).map_err(|e| invalid(&e))?;
    json.end().map_err(|error| invalid(&error))?;
    Ok(fields)
}

/// Refuses the body of a `DELETE`. If it was meant to limit the deletion, ignoring it loses data.
pub(crate) fn refuse_body(body: &[u8], parameter: &str) -> Result<(), Failure> {
    if body.is_empty() {
        return Ok(());
    }
    Err(bad_request(&format!("a DELETE takes no body; send {parameter} in the query")))
}

/// Describes the acknowledgement of a write.
pub(crate) fn written(Written { slots, nodes, zones }: Written) -> Json {
    json!({ "slots": slots, "nodes": nodes, "zones": zones })
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ObjectVisitor(PhantomData)).map(Self)
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map))
    }
}

impl From<Vec<u8>> for ShownBytes {
    /// JSON needs six bytes for most control characters, so a value with one is not sent as text.
    fn from(bytes: Vec<u8>) -> Self {
        let is_control = |byte: &u8| *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r');
        // Unlike `any`, a fold has no early exit, and is vectorized.
        if bytes.iter().fold(false, |found, byte| found | is_control(byte)) {
            return Self::Base64(bytes);
        }
        String::from_utf8(bytes).map_or_else(|error| Self::Base64(error.into_bytes()), Self::Text)
    }
}

fn in_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&Base64Display::new(bytes, &STANDARD))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_may_have_a_byte_order_mark_and_must_be_text() {
        let json = "application/json".try_into().expect("a valid value");
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, json)]);
        let marked = "\u{feff}{\r\n\"sku\": \"thé\"}\r\n";
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for body in [marked.as_bytes(), &utf16] {
            assert_eq!(parse::<Json>(&headers, body).expect("JSON"), json!({ "sku": "thé" }));
        }
        let failure = parse::<Json>(&headers, b"{\"sku\": \"th\xe9\"}").expect_err("Latin-1");
        assert!(failure.message.contains("not text"), "{failure:?}");
    }

    #[test]
    fn no_value_more_than_doubles_in_json() {
        let json = |bytes: Vec<u8>| serde_json::to_string(&ShownBytes::from(bytes)).expect("JSON");
        for byte in 0..=u8::MAX {
            assert!(json(vec![byte; 1_000]).len() <= 2_020, "{byte}");
        }
        assert_eq!(json("thé\n".into()), r#"{"text":"thé\n"}"#);
        assert_eq!(json(vec![0]), r#"{"base64":"AA=="}"#);
    }
}
