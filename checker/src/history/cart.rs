//! Cart operations: the typed form of an event's `value`.
//!
//! | f | value |
//! | --- | --- |
//! | `add` | `["cart-7", {"add_id": …, "sku": …, "quantity": 1}]` |
//! | `cancel` | `["cart-7", ["add_id", …]]` |
//! | `change` | `["cart-7", {"cancel": ["add_id", …], "add": {…}}]`, either may be missing |
//! | `read` | `["cart-7", [{"add_id": …, "sku": …, "quantity": 1}, …]]`, `null` at the invocation |
//!
//! An addition may also have `"attributes"`, a string, and `"setting": true`. A read's value is
//! what the store returned; see [`Shown`] for what its client made of that. In EDN the names are
//! keywords.

use std::time::Duration;

use crate::history::{
    event::{Event, EventType, Process},
    value::Value,
};

/// The first element of the error that [`down_since`] returns.
const DOWN_SINCE: &str = "down-since";

/// One cart addition, as an `add` submits it and a read returns it.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Item {
    /// The client's unique id of this addition.
    pub add_id: String,
    /// The product.
    pub sku: String,
    /// The product's attributes, such as its size, as opaque text.
    pub attributes: Option<String>,
    /// The number of units.
    pub quantity: u32,
    /// Whether this sets the quantity of its line, instead of adding to it.
    pub is_setting: bool,
}

/// What a read showed its client, after the client's session was laid over the store's response.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Shown {
    /// The lines, in no order.
    pub lines: Vec<Line>,
    /// Whether the response said that too few owners had answered.
    pub is_degraded: bool,
    /// Whether the response said that the session had dropped its oldest changes.
    pub is_truncated: bool,
}

/// The additions of one SKU with the same attributes, as a client was shown them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Line {
    /// The product.
    pub sku: String,
    /// The product's attributes.
    pub attributes: Option<String>,
    /// The quantity that was reported.
    pub quantity: u64,
    /// The ids of the line's additions.
    pub add_ids: Vec<String>,
}

/// A cart operation with its arguments or its result.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub enum CartValue {
    /// Add one item.
    Add {
        /// The cart's key.
        cart: String,
        /// The addition.
        item: Item,
    },
    /// Remove the additions with these ids.
    Cancel {
        /// The cart's key.
        cart: String,
        /// The additions' ids.
        add_ids: Vec<String>,
    },
    /// Remove and add in one step.
    Change {
        /// The cart's key.
        cart: String,
        /// The ids of the additions to remove.
        cancel: Vec<String>,
        /// The item to add, if any.
        add: Option<Item>,
    },
    /// Read the cart.
    Read {
        /// The cart's key.
        cart: String,
        /// The returned additions; `None` unless the read succeeded.
        items: Option<Vec<Item>>,
    },
}

/// The names of cart operations.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum CartOperation {
    Add,
    Cancel,
    Change,
    Read,
}

impl CartOperation {
    pub(crate) const ALL: [Self; 4] = [Self::Add, Self::Cancel, Self::Change, Self::Read];

    /// Returns the operation's `f` in histories.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Cancel => "cancel",
            Self::Change => "change",
            Self::Read => "read",
        }
    }

    /// Parses an operation name.
    ///
    /// # Errors
    /// Fails if `f` is not a cart operation.
    pub(crate) fn from_name(f: &str) -> Result<Self, String> {
        match f {
            "add" => Ok(Self::Add),
            "cancel" => Ok(Self::Cancel),
            "change" => Ok(Self::Change),
            "read" => Ok(Self::Read),
            _ => Err(format!("{f} is not a cart operation (add, cancel, change, read)")),
        }
    }
}

impl Item {
    /// Creates a plain addition without attributes.
    pub fn new(add_id: impl Into<String>, sku: impl Into<String>, quantity: u32) -> Self {
        let add_id = add_id.into();
        Self { add_id, sku: sku.into(), attributes: None, quantity, is_setting: false }
    }
}

impl Event {
    /// Creates an event for a cart operation of the client `process`.
    pub fn cart(event_type: EventType, process: u64, operation: CartValue) -> Self {
        Self::new(event_type, Process::Client(process), operation.f(), operation)
    }
}

impl CartValue {
    /// Parses the cart operation of an event.
    ///
    /// # Errors
    /// Fails if `f` is not a cart operation or the value has the wrong shape.
    pub fn from_event(event: &Event) -> Result<Self, String> {
        Self::new(CartOperation::from_name(&event.f)?, &event.value)
    }

    /// Parses the untyped `value` of `operation`.
    pub(crate) fn new(operation: CartOperation, value: &Value) -> Result<Self, String> {
        let pair = value.elements();
        let Some([cart, inner]) = pair.as_deref() else {
            return Err(format!("{value:#} is not a pair of a cart and a value"));
        };
        let Value::Text(cart) = cart else {
            return Err(format!("the cart {cart:#} is not a string"));
        };
        let cart = cart.clone();
        Ok(match operation {
            CartOperation::Add => Self::Add { cart, item: item(inner)? },
            CartOperation::Cancel => Self::Cancel { cart, add_ids: add_ids(inner)? },
            CartOperation::Change if !is_change(inner) => {
                return Err(format!("{inner:#} is not a map with the keys cancel and add"));
            }
            CartOperation::Change => Self::Change {
                cart,
                cancel: given(inner, "cancel").map_or(Ok(Vec::new()), add_ids)?,
                add: given(inner, "add").map(item).transpose()?,
            },
            CartOperation::Read => Self::Read { cart, items: items(inner)? },
        })
    }

    /// The operation's name.
    pub fn f(&self) -> &'static str {
        let operation = match self {
            Self::Add { .. } => CartOperation::Add,
            Self::Cancel { .. } => CartOperation::Cancel,
            Self::Change { .. } => CartOperation::Change,
            Self::Read { .. } => CartOperation::Read,
        };
        operation.name()
    }

    /// The cart's key.
    pub fn cart(&self) -> &str {
        match self {
            Self::Add { cart, .. }
            | Self::Cancel { cart, .. }
            | Self::Change { cart, .. }
            | Self::Read { cart, .. } => cart,
        }
    }

    /// The item that the operation adds, if any.
    pub fn added(&self) -> Option<&Item> {
        match self {
            Self::Add { item, .. } => Some(item),
            Self::Change { add, .. } => add.as_ref(),
            Self::Cancel { .. } | Self::Read { .. } => None,
        }
    }

    /// The ids of the additions that the operation removes.
    pub fn cancelled(&self) -> &[String] {
        match self {
            Self::Cancel { add_ids, .. } | Self::Change { cancel: add_ids, .. } => add_ids,
            Self::Add { .. } | Self::Read { .. } => &[],
        }
    }
}

impl From<CartValue> for Value {
    fn from(operation: CartValue) -> Self {
        let (cart, inner) = match operation {
            CartValue::Add { cart, item } => (cart, item.into()),
            CartValue::Cancel { cart, add_ids } => (cart, ids_value(add_ids)),
            CartValue::Change { cart, cancel, add } => {
                (cart, map([("cancel", Some(ids_value(cancel))), ("add", add.map(Self::from))]))
            }
            CartValue::Read { cart, items: None } => (cart, Self::Nil),
            CartValue::Read { cart, items: Some(items) } => {
                (cart, Self::Vector(items.into_iter().map(Self::from).collect()))
            }
        };
        Self::Vector(vec![Self::Text(cart), inner])
    }
}

impl From<Item> for Value {
    fn from(item: Item) -> Self {
        map([
            ("add_id", Some(Self::Text(item.add_id))),
            ("sku", Some(Self::Text(item.sku))),
            ("attributes", item.attributes.map(Self::Text)),
            ("quantity", Some(Self::Int(item.quantity.into()))),
            ("setting", item.is_setting.then_some(Self::Bool(true))),
        ])
    }
}

impl Shown {
    /// Parses the `shown` of an event.
    pub(crate) fn new(value: &Value) -> Result<Self, String> {
        let lines = value.entry("lines").and_then(Value::elements);
        let lines =
            lines.ok_or_else(|| format!("shown is {value:#}, not a map with a list of lines"))?;
        Ok(Self {
            lines: lines.into_iter().map(line).collect::<Result<_, _>>()?,
            is_degraded: flag(value, "degraded")?,
            is_truncated: flag(value, "truncated")?,
        })
    }
}

impl From<Shown> for Value {
    fn from(shown: Shown) -> Self {
        let line = |line: Line| {
            map([
                ("sku", Some(Self::Text(line.sku))),
                ("attributes", line.attributes.map(Self::Text)),
                ("quantity", Some(Self::Int(line.quantity.try_into().unwrap_or(i64::MAX)))),
                ("add_ids", Some(ids_value(line.add_ids))),
            ])
        };
        map([
            ("lines", Some(Self::Vector(shown.lines.into_iter().map(line).collect()))),
            ("degraded", shown.is_degraded.then_some(Self::Bool(true))),
            ("truncated", shown.is_truncated.then_some(Self::Bool(true))),
        ])
    }
}

/// Returns the `error` of a final read whose node has been down since `time`, and so cannot hold
/// any later addition.
pub fn down_since(time: Duration) -> Value {
    let time_ns = i64::try_from(time.as_nanos()).unwrap_or(i64::MAX);
    Value::Vector(vec![DOWN_SINCE.into(), Value::Int(time_ns)])
}

/// Returns the time in nanoseconds of an error that [`down_since`] made.
pub(crate) fn parse_down_since(error: &Value) -> Option<i64> {
    let [name, Value::Int(time_ns)] = error.elements()?[..] else { return None };
    (name.name() == Some(DOWN_SINCE)).then_some(*time_ns)
}

/// Builds a map of the entries that have a value.
fn map<const N: usize>(entries: [(&str, Option<Value>); N]) -> Value {
    let entry = |(key, value): (&str, Option<Value>)| Some((Value::key(key.into()), value?));
    Value::Map(entries.into_iter().filter_map(entry).collect())
}

fn ids_value(add_ids: Vec<String>) -> Value {
    Value::Vector(add_ids.into_iter().map(Value::Text).collect())
}

/// Returns whether a value is the map of a `change`. It may lack `cancel` or `add`, unless it has
/// another key, which could be a misspelling of that one.
fn is_change(value: &Value) -> bool {
    let Value::Map(entries) = value else { return false };
    let known = entries.keys().filter(|key| matches!(key.name(), Some("cancel" | "add"))).count();
    known == 2 || known == entries.len()
}

/// A map's value for `name`, unless it is nil.
fn given<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    map.entry(name).filter(|value| **value != Value::Nil)
}

fn add_ids(value: &Value) -> Result<Vec<String>, String> {
    let elements = value.elements().ok_or_else(|| format!("{value:#} is not a list of add_ids"))?;
    let text = |element: &&Value| {
        let Value::Text(add_id) = element else {
            return Err(format!("the add_id {element:#} is not a string"));
        };
        Ok(add_id.clone())
    };
    elements.iter().map(text).collect()
}

fn items(value: &Value) -> Result<Option<Vec<Item>>, String> {
    if *value == Value::Nil {
        return Ok(None);
    }
    let elements = value.elements().ok_or_else(|| format!("{value:#} is not a list of items"))?;
    elements.into_iter().map(item).collect::<Result<_, _>>().map(Some)
}

fn item(value: &Value) -> Result<Item, String> {
    Ok(Item {
        add_id: text(value, "add_id")?,
        sku: text(value, "sku")?,
        attributes: optional_text(value, "attributes")?,
        quantity: quantity(value)?,
        is_setting: flag(value, "setting")?,
    })
}

fn line(value: &Value) -> Result<Line, String> {
    let add_ids = given(value, "add_ids").map_or(Ok(Vec::new()), add_ids)?;
    if add_ids.is_empty() {
        return Err(format!("the line {value:#} has no add_ids"));
    }
    Ok(Line {
        sku: text(value, "sku")?,
        attributes: optional_text(value, "attributes")?,
        quantity: quantity(value)?,
        add_ids,
    })
}

fn text(map: &Value, name: &str) -> Result<String, String> {
    match map.entry(name) {
        Some(Value::Text(text)) => Ok(text.clone()),
        _ => Err(format!("the item {map:#} has no string {name}")),
    }
}

fn optional_text(map: &Value, name: &str) -> Result<Option<String>, String> {
    given(map, name).map(|_| text(map, name)).transpose()
}

fn quantity<T: TryFrom<i64>>(map: &Value) -> Result<T, String> {
    let quantity = match map.entry("quantity") {
        Some(Value::Int(number)) => T::try_from(*number).ok(),
        _ => None,
    };
    quantity.ok_or_else(|| format!("the item {map:#} has no valid quantity"))
}

fn flag(map: &Value, name: &str) -> Result<bool, String> {
    match given(map, name) {
        None => Ok(false),
        Some(Value::Bool(is_set)) => Ok(*is_set),
        Some(other) => Err(format!("{name} is {other:#}, not true or false")),
    }
}
