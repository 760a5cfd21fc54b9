//! Legacy condition parameters: `KeyConditions`, `QueryFilter` and `ScanFilter`. Session stores and
//! AWS's own tutorials still send them.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Comparison, Condition, Operand, Path};
use crate::{
    error::{ApiError, Result},
    value::Value,
};

/// The most conditions in one field.
const MAX_TERMS: usize = 300;

/// Conditions that must all hold, by the names of their attributes.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Legacy(BTreeMap<String, Term>);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Term {
    comparison_operator: String,
    #[serde(default)]
    attribute_value_list: Vec<Value>,
}

impl Legacy {
    /// Joins the conditions of the request's `field` with another one, if there is any.
    pub(crate) fn and(&self, field: &str, other: Option<Condition>) -> Result<Option<Condition>> {
        if self.0.len() > MAX_TERMS {
            return Err(ApiError::invalid(format!("{field} has at most {MAX_TERMS} conditions")));
        }
        let terms = self.0.iter().map(|(name, term)| term.condition(field, Path::of(name)));
        Ok(terms.collect::<Result<Vec<_>>>()?.into_iter().chain(other).reduce(both))
    }
}

impl Term {
    fn condition(&self, field: &str, path: Path) -> Result<Condition> {
        let operand = |value: &Value| Operand::Value(value.clone());
        let compare =
            |how, value| Condition::Compare(Operand::Path(path.clone()), how, operand(value));
        Ok(match (self.comparison_operator.as_str(), self.attribute_value_list.as_slice()) {
            ("NOT_NULL", []) => Condition::Exists(path),
            ("NULL", []) => Condition::Not(Box::new(Condition::Exists(path))),
            ("EQ", [value]) => compare(Comparison::Equal, value),
            ("NE", [value]) => compare(Comparison::NotEqual, value),
            ("LT", [value]) => compare(Comparison::Less, value),
            ("LE", [value]) => compare(Comparison::LessOrEqual, value),
            ("GT", [value]) => compare(Comparison::Greater, value),
            ("GE", [value]) => compare(Comparison::GreaterOrEqual, value),
            ("BEGINS_WITH", [start]) => Condition::BeginsWith(path, operand(start)),
            ("CONTAINS", [part]) => Condition::Contains(path, operand(part)),
            ("BETWEEN", [low, high]) => both(
                compare(Comparison::GreaterOrEqual, low),
                compare(Comparison::LessOrEqual, high),
            ),
            (other, values) => {
                let why = format!("{other} with {} values is not known here", values.len());
                return Err(ApiError::invalid(format!("{field}: {why}; use an expression")));
            }
        })
    }
}

fn both(left: Condition, right: Condition) -> Condition {
    Condition::And(Box::new(left), Box::new(right))
}
