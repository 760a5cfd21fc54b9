//! The legacy `AttributeUpdates` parameter of `UpdateItem`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Change, Operand, Path};
use crate::{
    error::{ApiError, INVALID, Result},
    value::Value,
};

/// The maximum number of attributes, about as many as the longest update expression can name.
const MAX_ATTRIBUTES: usize = 1_000;

/// Updates by the names of their attributes.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct AttributeUpdates(BTreeMap<String, AttributeUpdate>);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AttributeUpdate {
    #[serde(default)]
    action: Action,
    value: Option<Value>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Action {
    #[default]
    Put,
    Add,
    Delete,
}

impl AttributeUpdates {
    /// Returns whether there are no updates, which is the same as an absent field.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the changes of the equivalent update expression.
    ///
    /// # Errors
    /// There are too many, or an action lacks its value or does not support the value's type.
    pub(crate) fn into_changes(self) -> Result<Vec<Change>> {
        if self.0.len() > MAX_ATTRIBUTES {
            let why = format!("AttributeUpdates has at most {MAX_ATTRIBUTES} attributes");
            return Err(ApiError::invalid(why));
        }
        self.0.into_iter().map(|(name, update)| update.into_change(Path::of(&name))).collect()
    }
}

impl AttributeUpdate {
    fn into_change(self, path: Path) -> Result<Change> {
        let is_set = self.value.as_ref().is_some_and(|value| value.set_len() > 0);
        let why = match (self.action, self.value) {
            (Action::Put, Some(value)) => return Ok(Change::Set(path, Operand::Value(value))),
            (Action::Add, Some(list @ Value::L(_))) => {
                let empty = Operand::Value(Value::L(Vec::new()));
                let old = Operand::IfNotExists(path.clone(), Box::new(empty));
                let new = Operand::ListAppend(Box::new(old), Box::new(Operand::Value(list)));
                return Ok(Change::Set(path, new));
            }
            (Action::Add, Some(value)) if is_set || value.number().is_some() => {
                return Ok(Change::Add(path, value));
            }
            (Action::Delete, Some(set)) if is_set => return Ok(Change::Delete(path, set)),
            (Action::Delete, None) => return Ok(Change::Remove(path)),
            (Action::Add, Some(value)) => {
                format!("ADD action is not supported for the type {}", value.type_name())
            }
            (Action::Delete, Some(value)) => {
                format!(
                    "DELETE action with value is not supported for the type {}",
                    value.type_name()
                )
            }
            (Action::Put | Action::Add, None) => {
                "Only DELETE action is allowed when no attribute value is specified".to_owned()
            }
        };
        Err(ApiError::invalid(format!("{INVALID} {why}")))
    }
}
