//! Key schemas: an item's primary key attributes, and the record key derived from them.

use cartwheel_client::catalogue::{self, TABLE_MARK};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use uuid::Uuid;

use super::Table;
use crate::{
    error::{ApiError, INVALID, Result},
    value::{Attributes, Binary, Scalar, Value},
};

/// The longest key of a record, and the longest sort key, in bytes.
const MAX_KEY: usize = 1_024;

/// An attribute of the primary key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct KeyAttribute {
    #[serde(rename = "key")]
    pub(crate) name: String,
    /// S, N or B.
    pub(crate) key_type: String,
}

/// The place of an item.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Place {
    /// The key of its register, or of the cart that it is in.
    pub(crate) record: Vec<u8>,
    /// Its sort key, if the table has one.
    pub(crate) sort: Option<Scalar>,
    /// The attributes of its primary key.
    pub(crate) key: Attributes,
}

/// The schema as `CreateTable` has it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Schema {
    attribute_definitions: Vec<AttributeDefinition>,
    key_schema: Vec<KeyElement>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AttributeDefinition {
    attribute_name: String,
    attribute_type: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyElement {
    attribute_name: String,
    key_type: String,
}

impl Schema {
    /// Validates the schema, and returns the partition key and the sort key.
    pub(super) fn keys(&self) -> Result<(KeyAttribute, Option<KeyAttribute>)> {
        let wrong = |why: &str| Err(ApiError::invalid(format!("Invalid KeySchema: {why}")));
        let defined = |element: &KeyElement, role: &str| {
            let name = element.attribute_name.clone();
            let mut definitions = self.attribute_definitions.iter();
            let key_type = definitions.find(|of| of.attribute_name == name);
            match key_type.map(|of| of.attribute_type.as_str()) {
                _ if element.key_type != role => wrong("a HASH key comes first, then a RANGE key"),
                _ if !(1..=255).contains(&name.len()) => wrong("a name has 1 to 255 bytes"),
                Some(key_type @ ("S" | "N" | "B")) => {
                    Ok(KeyAttribute { name, key_type: key_type.to_owned() })
                }
                _ => wrong("each key must be in AttributeDefinitions, as S, N or B"),
            }
        };
        if self.attribute_definitions.len() > self.key_schema.len() {
            let why = "AttributeDefinitions must define only the attributes in KeySchema";
            return Err(ApiError::invalid(format!("{INVALID} {why}")));
        }
        match self.key_schema.as_slice() {
            [hash] => Ok((defined(hash, "HASH")?, None)),
            [hash, range] if hash.attribute_name != range.attribute_name => {
                Ok((defined(hash, "HASH")?, Some(defined(range, "RANGE")?)))
            }
            _ => Err(ApiError::invalid("Invalid KeySchema: it names one attribute, or two others")),
        }
    }
}

impl KeyAttribute {
    /// Validates a value of this attribute.
    pub(crate) fn scalar(&self, value: &Value) -> Result<Scalar> {
        let Self { name, key_type } = self;
        let actual = value.type_name();
        let why = match value.scalar().filter(|_| actual == key_type) {
            None => format!("Type mismatch for key {name} expected: {key_type} actual: {actual}"),
            Some(scalar) if (1..=MAX_KEY).contains(&scalar.bytes().len()) => return Ok(scalar),
            Some(_) => {
                format!("The key {name} cannot be empty, or longer than {MAX_KEY} bytes")
            }
        };
        Err(ApiError::invalid(format!("{INVALID} {why}")))
    }

    /// Returns this attribute with the value whose [`Scalar::bytes`] are `bytes`.
    fn decode(&self, bytes: &[u8]) -> Option<(String, Value)> {
        let text = || String::from_utf8(bytes.to_vec()).ok();
        let value = match self.key_type.as_str() {
            "S" => Value::S(text()?),
            "N" => Value::N(text()?.try_into().ok()?),
            _ => Value::B(Binary(bytes.to_vec())),
        };
        Some((self.name.clone(), value))
    }

    fn of(&self, item: &Attributes) -> Result<Scalar> {
        let missing = || format!("{INVALID} Missing the key {} in the item", self.name);
        self.scalar(item.get(&self.name).ok_or_else(|| ApiError::invalid(missing()))?)
    }
}

impl Table {
    /// The partition key, and the sort key if there is one.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &KeyAttribute> {
        [&self.partition].into_iter().chain(&self.sort)
    }

    /// Validates a primary key, and returns its place.
    pub(crate) fn place(&self, key: &Attributes) -> Result<Place> {
        let has = |of: &KeyAttribute| key.get(&of.name).map(Value::type_name) == Some(&of.key_type);
        if key.len() != self.keys().count() || !self.keys().all(has) {
            return Err(ApiError::invalid("The provided key element does not match the schema"));
        }
        self.place_of_item(key)
    }

    /// Validates the key of a whole item, and returns its place.
    pub(crate) fn place_of_item(&self, item: &Attributes) -> Result<Place> {
        let record = self.record(&self.partition.of(item)?)?;
        let sort = self.sort.as_ref().map(|sort| sort.of(item)).transpose()?;
        Ok(Place { record, sort, key: self.key_of(item) })
    }

    /// The primary key of an item.
    pub(crate) fn key_of(&self, item: &Attributes) -> Attributes {
        let key = self.keys().filter_map(|of| item.get_key_value(&of.name));
        key.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// The sort key of an item.
    pub(crate) fn sort_key(&self, item: &Attributes) -> Option<Scalar> {
        item.get(&self.sort.as_ref()?.name)?.scalar()
    }

    /// The key of the record with all items of a partition key.
    pub(crate) fn record(&self, partition: &Scalar) -> Result<Vec<u8>> {
        let mut record = self.prefix();
        let value = partition.bytes();
        let most = MAX_KEY - record.len();
        if value.len() > most {
            return Err(ApiError::invalid(format!("A key of this table has at most {most} bytes")));
        }
        record.extend(value);
        Ok(record)
    }

    /// Returns a primary key that belongs to `record`, with an arbitrary sort key. Returns `None`
    /// if no key of this table does.
    pub(crate) fn some_key_in(&self, record: &[u8]) -> Option<Attributes> {
        let partition = self.partition.decode(record.strip_prefix(self.prefix().as_slice())?);
        let sort = self.sort.iter().map(|sort| sort.decode(b"0"));
        let key = sort.chain([partition]).collect::<Option<Attributes>>()?;
        self.place(&key).is_ok_and(|place| place.record == record).then_some(key)
    }

    /// Returns the prefix of the keys of all its records.
    pub(crate) fn prefix(&self) -> Vec<u8> {
        [&[TABLE_MARK], self.id.as_bytes().as_slice()].concat()
    }

    /// `KeySchema` and `AttributeDefinitions`.
    pub(super) fn schema(&self) -> (Vec<Json>, Vec<Json>) {
        let both = |(KeyAttribute { name, key_type }, role): (&KeyAttribute, &str)| {
            let element = json!({ "AttributeName": name, "KeyType": role });
            (element, json!({ "AttributeName": name, "AttributeType": key_type }))
        };
        self.keys().zip(["HASH", "RANGE"]).map(both).unzip()
    }
}

/// Returns the id of the table to which a record belongs, if its key has that form.
pub(crate) fn table_id_of(record: &[u8]) -> Option<Uuid> {
    catalogue::table_id_of(record).map(Uuid::from_bytes)
}
