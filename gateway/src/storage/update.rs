//! Updates: the changes of an expression, as edits of whole attributes.

use std::collections::BTreeMap;

use crate::{
    error::{ApiError, Result},
    expression::{Change, wrong_type},
    value::{Attributes, Number, Value, check_item, check_size},
};

/// Only an attribute keeps its additions apart.
const NESTED: &str = "a number within a map or a list would not count once; allowed is ADD to a \
                      top-level attribute, or SET";

/// The edits of one update.
#[derive(Debug, Default)]
pub(super) struct Edits {
    /// Attributes with their new values; `None` removes one.
    pub(super) set: BTreeMap<String, Option<Value>>,
    /// Numbers with what is added to them.
    pub(super) add: BTreeMap<String, Number>,
}

impl Edits {
    /// Applies changes to an item with this key. An item that is not there yet is empty.
    pub(super) fn of(before: &Attributes, key: &Attributes, changes: &[Change]) -> Result<Self> {
        let mut after = before.clone();
        let mut add = BTreeMap::new();
        let mut removed = Vec::new();
        after.extend(key.clone());
        let known = after.clone();
        let mut written_bytes = 0;
        for change in changes {
            let path = change.path();
            if let Change::Add(_, Value::N(number)) = change {
                if !path.steps.is_empty() {
                    return Err(ApiError::invalid(format!("ADD in {}: {NESTED}", path.attribute)));
                }
                add.insert(path.attribute.clone(), number.clone());
            }
            let value = match change {
                Change::Set(_, operand) => Some(operand.evaluate(&known)?),
                Change::Remove(_) => None,
                Change::Add(_, value) => Some(added(path.get(&known), value)?),
                Change::Delete(_, value) => deleted(path.get(&known), value)?,
            };
            // An expression can copy an attribute a thousand times.
            written_bytes += value.as_ref().map_or(0, Value::bytes);
            check_size(written_bytes)?;
            match value {
                Some(value) => path.set(&mut after, Some(value))?,
                None => removed.push(path),
            }
        }
        // Places in a list are those before the update, so the last one goes first.
        removed.sort_unstable();
        removed.iter().rev().try_for_each(|path| path.set(&mut after, None))?;
        check_item(&after)?;
        let named = changes.iter().map(|change| &change.path().attribute);
        let named = named.filter(|name| !add.contains_key(*name));
        let named = named.chain(key.keys().filter(|name| !before.contains_key(*name)));
        let set = named.map(|name| (name.clone(), after.get(name).cloned())).collect();
        Ok(Self { set, add })
    }
}

/// The value that `ADD` leaves of a set or a number.
fn added(before: Option<&Value>, value: &Value) -> Result<Value> {
    Ok(match (before.cloned(), value.clone()) {
        (Some(Value::N(before)), Value::N(more)) => {
            Value::N(before.plus(&more).map_err(ApiError::invalid)?)
        }
        (Some(Value::Texts(set)), Value::Texts(more)) => Value::Texts(set.with(more)),
        (Some(Value::Numbers(set)), Value::Numbers(more)) => Value::Numbers(set.with(more)),
        (Some(Value::Binaries(set)), Value::Binaries(more)) => Value::Binaries(set.with(more)),
        (
            None,
            value @ (Value::N(_) | Value::Texts(_) | Value::Numbers(_) | Value::Binaries(_)),
        ) => value,
        (_, other) => return Err(wrong_type(&other)),
    })
}

/// The set that `DELETE` leaves; `None` if it leaves nothing.
fn deleted(before: Option<&Value>, value: &Value) -> Result<Option<Value>> {
    Ok(match (before.cloned(), value) {
        (None, Value::Texts(_) | Value::Numbers(_) | Value::Binaries(_)) => None,
        (Some(Value::Texts(set)), Value::Texts(less)) => set.without(less).map(Value::Texts),
        (Some(Value::Numbers(set)), Value::Numbers(less)) => set.without(less).map(Value::Numbers),
        (Some(Value::Binaries(set)), Value::Binaries(less)) => {
            set.without(less).map(Value::Binaries)
        }
        (_, other) => return Err(wrong_type(other)),
    })
}
