//! DynamoDB expressions: parsing and evaluation of update, projection and condition expressions.
//!
//! `token` and `parser` turn the text into [`Path`]s, [`Change`]s and [`Condition`]s, substituting
//! the `#name` and `:value` placeholders from a [`Scope`]. `legacy` and `legacy_update` translate
//! the older parameters into the same types.

mod condition;
mod conditions;
mod key;
mod legacy;
mod legacy_update;
mod operand;
mod parser;
mod path;
mod token;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::{
    condition::{Comparison, Condition},
    legacy::{ConditionalOperator, Expected, Legacy},
    legacy_update::AttributeUpdates,
    operand::{Operand, wrong_type},
    parser::{condition, projection, update},
    path::{Path, Step, project},
};
use crate::{
    error::{ApiError, Result},
    value::Value,
};

/// Limit of all that the placeholders of a request stand for, in bytes, as in DynamoDB.
const MAX_SUBSTITUTED: usize = 2 << 20;

/// The maximum number of list, map and set elements that repeated placeholders copy. The node's
/// memory budget covers only the first use of each, and an element takes far more than its size.
const MAX_COPIED_ELEMENTS: usize = 4_096;

/// One change of an update.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    /// `SET path = operand`
    Set(Path, Operand),
    /// `REMOVE path`
    Remove(Path),
    /// `ADD path value`: to a number, or into a set
    Add(Path, Value),
    /// `DELETE path value`: out of a set
    Delete(Path, Value),
}

impl Change {
    /// What it changes.
    pub(crate) fn path(&self) -> &Path {
        match self {
            Self::Set(path, _)
            | Self::Remove(path)
            | Self::Add(path, _)
            | Self::Delete(path, _) => path,
        }
    }
}

/// The names and values that expressions stand for by `#name` and `:value`.
#[derive(Debug, Default)]
pub(crate) struct Scope {
    names: BTreeMap<String, String>,
    values: BTreeMap<String, Value>,
    used: BTreeSet<String>,
    /// The size of all that placeholders were replaced by.
    bytes: usize,
    /// The number of elements in values whose placeholder had been used before.
    copied_elements: usize,
}

impl Scope {
    pub(crate) fn new(names: BTreeMap<String, String>, values: BTreeMap<String, Value>) -> Self {
        Self { names, values, ..Self::default() }
    }

    fn name(&mut self, placeholder: &str) -> Result<String> {
        let name = self.names.get(placeholder).cloned();
        self.used.insert(placeholder.to_owned());
        self.count(name.as_ref().map_or(0, String::len))?;
        name.ok_or_else(|| undefined("name", placeholder))
    }

    fn value(&mut self, placeholder: &str) -> Result<Value> {
        let value = self.values.get(placeholder).ok_or_else(|| undefined("value", placeholder))?;
        if !self.used.insert(placeholder.to_owned()) {
            self.copied_elements += value.element_count();
        }
        if self.copied_elements > MAX_COPIED_ELEMENTS {
            return Err(ApiError::invalid(format!(
                "{placeholder}: repeated placeholders stand for at most {MAX_COPIED_ELEMENTS} \
                 elements of lists, maps and sets; use a placeholder for each occurrence"
            )));
        }
        let value = value.clone();
        self.count(value.bytes())?;
        Ok(value)
    }

    fn count(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes <= MAX_SUBSTITUTED {
            return Ok(());
        }
        Err(ApiError::invalid(format!("Names and values take more than {MAX_SUBSTITUTED} bytes")))
    }

    /// Checks that every name and value was used: one that was not is mostly a mistake.
    pub(crate) fn finish(self) -> Result<()> {
        let is_unused = |name: &&String| !self.used.contains(*name);
        for (what, unused) in [
            ("ExpressionAttributeNames", self.names.keys().find(is_unused)),
            ("ExpressionAttributeValues", self.values.keys().find(is_unused)),
        ] {
            if let Some(name) = unused {
                let why =
                    format!("Value provided in {what} unused in expressions: keys: {{{name}}}");
                return Err(ApiError::invalid(why));
            }
        }
        Ok(())
    }
}

fn undefined(what: &str, placeholder: &str) -> ApiError {
    ApiError::invalid(format!(
        "An expression attribute {what} used in expression is not defined; attribute {what}: \
         {placeholder}"
    ))
}

#[cfg(test)]
mod tests;
