//! Cart operations: the typed form of an event's `value`.
//!
//! | f | value |
//! | --- | --- |
//! | `add` | `["cart-7", {"add_id": …, "sku": …, "quantity": 1}]` |
//! | `cancel` | `["cart-7", ["add_id", …]]` |
//! | `change` | `["cart-7", {"cancel": ["add_id", …], "add": {…}}]`, either may be missing |
//! | `read` | `["cart-7", [{"add_id": …, "sku": …, "quantity": 1}, …]]`, `null` at the invocation |
//!
//! In EDN the names are keywords.

use std::{collections::BTreeMap, time::Duration};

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
    /// The number of units.
    pub quantity: u32,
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
            return Err(format!("{value} is not a pair of a cart and a value"));
        };
        let Value::Text(cart) = cart else {
            return Err(format!("the cart {cart} is not a string"));
        };
        let cart = cart.clone();
        Ok(match operation {
            CartOperation::Add => Self::Add { cart, item: item(inner)? },
            CartOperation::Cancel => Self::Cancel { cart, add_ids: add_ids(inner)? },
            CartOperation::Change if !matches!(inner, Value::Map(_)) => {
                return Err(format!("{inner} is not a map with the keys cancel and add"));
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
}

impl From<CartValue> for Value {
    fn from(operation: CartValue) -> Self {
        let (cart, inner) = match operation {
            CartValue::Add { cart, item } => (cart, item.into()),
            CartValue::Cancel { cart, add_ids } => (cart, ids_value(add_ids)),
            CartValue::Change { cart, cancel, add } => {
                let mut entries = BTreeMap::from([(Self::key("cancel".into()), ids_value(cancel))]);
                if let Some(item) = add {
                    entries.insert(Self::key("add".into()), item.into());
                }
                (cart, Self::Map(entries))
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
        Self::Map(BTreeMap::from([
            (Self::key("add_id".into()), Self::Text(item.add_id)),
            (Self::key("sku".into()), Self::Text(item.sku)),
            (Self::key("quantity".into()), Self::Int(item.quantity.into())),
        ]))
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

fn ids_value(add_ids: Vec<String>) -> Value {
    Value::Vector(add_ids.into_iter().map(Value::Text).collect())
}

/// A map's value for `name`, unless it is nil.
fn given<'a>(map: &'a Value, name: &str) -> Option<&'a Value> {
    map.entry(name).filter(|value| **value != Value::Nil)
}

fn add_ids(value: &Value) -> Result<Vec<String>, String> {
    let elements = value.elements().ok_or_else(|| format!("{value} is not a list of add_ids"))?;
    let text = |element: &&Value| {
        let Value::Text(add_id) = element else {
            return Err(format!("the add_id {element} is not a string"));
        };
        Ok(add_id.clone())
    };
    elements.iter().map(text).collect()
}

fn items(value: &Value) -> Result<Option<Vec<Item>>, String> {
    if *value == Value::Nil {
        return Ok(None);
    }
    let elements = value.elements().ok_or_else(|| format!("{value} is not a list of items"))?;
    elements.into_iter().map(item).collect::<Result<_, _>>().map(Some)
}

fn item(value: &Value) -> Result<Item, String> {
    let text = |name: &str| match value.entry(name) {
        Some(Value::Text(text)) => Ok(text.clone()),
        _ => Err(format!("the item {value} has no string {name}")),
    };
    let quantity = match value.entry("quantity") {
        Some(Value::Int(number)) => u32::try_from(*number).ok(),
        _ => None,
    };
    Ok(Item {
        add_id: text("add_id")?,
        sku: text("sku")?,
        quantity: quantity.ok_or_else(|| format!("the item {value} has no valid quantity"))?,
    })
}
