//! The response to a DynamoDB request.
//!
//! A JSON tree takes up to 400 times the size of an item, and a decoded item up to 100 times. So
//! items are serialized directly, and a request that collects many keeps only their text.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{
    Value as Json,
    value::{RawValue, to_raw_value},
};

use crate::value::Attributes;

/// The JSON text of a part of a response.
pub(crate) type Text = Box<RawValue>;

/// The fields of a response.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Output {
    /// The fields that contain no items, as an object or null.
    #[serde(flatten)]
    pub(crate) metadata: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attributes: Option<Attributes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) item: Option<Attributes>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) items: Option<Vec<Text>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) responses: Option<BTreeMap<String, Vec<Text>>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unprocessed_items: Option<Text>,
}

impl From<Json> for Output {
    fn from(metadata: Json) -> Self {
        Self { metadata, ..Self::default() }
    }
}

/// Serializes a part of a response.
pub(crate) fn to_text(value: &impl Serialize) -> Text {
    to_raw_value(value).expect("the maps of a response have string keys")
}

/// Serializes a whole response. The result has no spare capacity, which no budget would count.
pub(crate) fn to_body(value: &impl Serialize) -> Box<str> {
    to_text(value).into()
}
