//! Requests of the DynamoDB API: the typed form of `f` and `value` in the `items` workload.
//!
//! Tables and access keys have names, and items have numbers. Each write that stores something
//! stores one *element*, a number that is unique within its item, so a read shows exactly which
//! writes took effect and how often.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::history::{Event, EventType, Process};

/// The prefix of an event's `error` if the table does not exist.
pub const NO_TABLE: &str = "ResourceNotFoundException";
/// The prefix of an event's `error` if the access key is not valid.
pub const NO_KEY: &str = "UnrecognizedClientException";
/// The prefix of an event's `error` if the request is invalid.
pub const INVALID: &str = "ValidationException";

/// A request, and in a completion also its result.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub enum Request {
    /// `UpdateItem`, `PutItem` or `DeleteItem`.
    Write(Write),
    /// `GetItem`, or all pages of a `Scan`.
    Read(Read),
    /// `CreateTable`.
    CreateTable {
        /// The table's name.
        table: String,
        /// Whether it has a sort key.
        sorted: bool,
    },
    /// `UpdateTimeToLive`, which lets the table's items expire.
    EnableTtl {
        /// The table's name.
        table: String,
    },
    /// `DeleteTable`. It is acknowledged when the deletion has begun.
    DeleteTable {
        /// The table's name.
        table: String,
    },
    /// `DescribeTable`. It fails with [`NO_TABLE`] once a deletion is complete.
    DescribeTable {
        /// The table's name.
        table: String,
    },
    /// The creation of an access key.
    CreateKey {
        /// The key's name in the history.
        key: String,
    },
    /// The revocation of an access key. It is acknowledged when all nodes have confirmed it.
    RevokeKey {
        /// The key's name in the history.
        key: String,
    },
    /// A read that is authenticated with an access key.
    UseKey {
        /// The key's name in the history.
        key: String,
    },
}

/// A write of one item.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Write {
    /// The table's name.
    pub table: String,
    /// The item's number.
    pub item: u64,
    /// The expression.
    pub form: Form,
    /// The element that the write stores or, for [`Form::DeleteFromSet`], removes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub element: Option<u32>,
    /// For [`Form::Expire`], the item's expiry in milliseconds on the history's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<i64>,
    /// The id that all attempts send. An operation that repeats the id of an acknowledged write is
    /// a *late attempt* of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// In an acknowledgement: whether more than one attempt may have taken effect.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retried: bool,
    /// If it was retried: whether there were two such attempts, and both have succeeded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub answered: bool,
    /// In an acknowledgement: the elements that the write read (`ReturnValues: ALL_OLD`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old: Vec<u32>,
}

/// A read of one item or of a whole table.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Read {
    /// The table's name.
    pub table: String,
    /// The item's number; `None` for a `Scan`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<u64>,
    /// In a successful completion: each item that was returned, with its elements. An element is
    /// listed once for each time that it was applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found: Vec<(u64, Vec<u32>)>,
}

/// The expressions that write an item with a set `s`, a number `n`, a list `l` and a map `m`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Form {
    /// `ADD s :set`.
    AddToSet,
    /// `ADD n :number`.
    AddToNumber,
    /// `SET n = n + :number`.
    Increment,
    /// `SET n = if_not_exists(n, :zero) + :number`.
    IncrementOrCreate,
    /// `SET l = list_append(l, :list)`.
    Append,
    /// `SET l = list_append(if_not_exists(l, :empty), :list)`.
    AppendOrCreate,
    /// `SET m.#element = :true`.
    SetInMap,
    /// `SET m = if_not_exists(m, :empty)`, without an element.
    CreateMap,
    /// `SET n = :number`.
    ReplaceNumber,
    /// `SET l = :list`.
    ReplaceList,
    /// `REMOVE m`, without an element.
    RemoveMap,
    /// `DELETE s :set`.
    DeleteFromSet,
    /// `PutItem` of an item whose set has the element.
    PutItem,
    /// `DeleteItem`, without an element.
    DeleteItem,
    /// `SET expires = :time`, without an element.
    Expire,
}

impl Request {
    /// Reads the request of a client's event.
    ///
    /// # Errors
    /// Fails if `f` is not a known request or `value` has the wrong shape.
    pub fn from_event(event: &Event) -> Result<Self, String> {
        let tagged = json!({ "f": event.f, "value": event.value });
        serde_json::from_value(tagged).map_err(|error| error.to_string())
    }

    /// Creates a client event for this request.
    pub fn to_event(&self, event_type: EventType, process: u64) -> Event {
        let tagged = json!(self);
        let f = tagged["f"].as_str().expect("a request is serialized with its tag");
        let value = crate::Value::deserialize(&tagged["value"]).expect("all JSON is a value");
        Event::new(event_type, Process::Client(process), f, value)
    }

    /// The table that the request names.
    pub fn table(&self) -> Option<&str> {
        match self {
            Self::Write(Write { table, .. })
            | Self::Read(Read { table, .. })
            | Self::CreateTable { table, .. }
            | Self::EnableTtl { table }
            | Self::DeleteTable { table }
            | Self::DescribeTable { table } => Some(table),
            Self::CreateKey { .. } | Self::RevokeKey { .. } | Self::UseKey { .. } => None,
        }
    }

    /// The name under which results count the request: a write's form, `get-item`, `scan`, or `f`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Write(write) => write.form.name(),
            Self::Read(Read { item: Some(_), .. }) => "get-item",
            Self::Read(Read { item: None, .. }) => "scan",
            Self::CreateTable { .. } => "create-table",
            Self::EnableTtl { .. } => "enable-ttl",
            Self::DeleteTable { .. } => "delete-table",
            Self::DescribeTable { .. } => "describe-table",
            Self::CreateKey { .. } => "create-key",
            Self::RevokeKey { .. } => "revoke-key",
            Self::UseKey { .. } => "use-key",
        }
    }

    /// Returns the element that this request stores, if any.
    pub fn added(&self) -> Option<u32> {
        let Self::Write(write) = self else { return None };
        write.element.filter(|_| write.form != Form::DeleteFromSet)
    }
}

impl Write {
    /// Creates a write without an expiry or a result.
    pub fn new(table: &str, item: u64, form: Form, element: Option<u32>) -> Self {
        let table = table.to_owned();
        Self {
            table,
            item,
            form,
            element,
            expires_ms: None,
            id: None,
            retried: false,
            answered: false,
            old: Vec::new(),
        }
    }
}

impl Form {
    /// The forms that remove nothing.
    pub const ADDITIONS: [Self; 8] = [
        Self::AddToSet,
        Self::AddToNumber,
        Self::Increment,
        Self::IncrementOrCreate,
        Self::Append,
        Self::AppendOrCreate,
        Self::SetInMap,
        Self::CreateMap,
    ];
    /// The forms that remove existing elements at their path.
    pub const OVERWRITES: [Self; 6] = [
        Self::ReplaceNumber,
        Self::ReplaceList,
        Self::RemoveMap,
        Self::DeleteFromSet,
        Self::PutItem,
        Self::DeleteItem,
    ];

    /// The name in histories and results.
    pub fn name(self) -> &'static str {
        match self {
            Self::AddToSet => "add-to-set",
            Self::AddToNumber => "add-to-number",
            Self::Increment => "increment",
            Self::IncrementOrCreate => "increment-or-create",
            Self::Append => "append",
            Self::AppendOrCreate => "append-or-create",
            Self::SetInMap => "set-in-map",
            Self::CreateMap => "create-map",
            Self::ReplaceNumber => "replace-number",
            Self::ReplaceList => "replace-list",
            Self::RemoveMap => "remove-map",
            Self::DeleteFromSet => "delete-from-set",
            Self::PutItem => "put-item",
            Self::DeleteItem => "delete-item",
            Self::Expire => "expire",
        }
    }

    /// Whether the expression is valid only if its attribute exists. All others are always
    /// writable (rule G2).
    pub(crate) fn needs_attribute(self) -> bool {
        matches!(self, Self::Increment | Self::Append | Self::SetInMap)
    }

    /// Returns whether the write encodes its element in the number attribute `n`.
    pub(crate) fn is_numeric(self) -> bool {
        matches!(
            self,
            Self::AddToNumber | Self::Increment | Self::IncrementOrCreate | Self::ReplaceNumber
        )
    }
}

/// Describes the request: `add-to-set 7 on item 3 of Items`.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())?;
        match self {
            Self::Write(Write { table, item, element, .. }) => {
                element.iter().try_for_each(|element| write!(f, " {element}"))?;
                write!(f, " on item {item} of {table}")
            }
            Self::Read(Read { table, .. }) => write!(f, " of {table}"),
            Self::CreateTable { table: name, .. }
            | Self::EnableTtl { table: name }
            | Self::DeleteTable { table: name }
            | Self::DescribeTable { table: name }
            | Self::CreateKey { key: name }
            | Self::RevokeKey { key: name }
            | Self::UseKey { key: name } => write!(f, " {name}"),
        }
    }
}
