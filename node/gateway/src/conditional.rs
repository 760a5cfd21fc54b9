//! Conditional writes: the request fields that `PutItem`, `UpdateItem` and `DeleteItem` share.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::{
    error::{ApiError, Result},
    expression::{
        AttributeUpdates, Change, Condition, ConditionalOperator, Expected, Scope, condition,
        update,
    },
    tables::{ATOMIC_TABLE, Table},
    value::Value,
};

/// The expressions of a write, and their legacy forms. Only `UpdateItem` may have an update, which
/// [`Operation::check_fields`](crate::fields::Operation::check_fields) has checked.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct WriteExpressions {
    update_expression: Option<String>,
    condition_expression: Option<String>,
    #[serde(default)]
    expression_attribute_names: BTreeMap<String, String>,
    #[serde(default)]
    expression_attribute_values: BTreeMap<String, Value>,
    #[serde(default)]
    attribute_updates: AttributeUpdates,
    #[serde(default)]
    expected: Expected,
    #[serde(default)]
    conditional_operator: ConditionalOperator,
}

impl WriteExpressions {
    /// Returns the changes and the condition of a write to `table`.
    ///
    /// # Errors
    /// A field is invalid or needs an atomic table, a placeholder is undefined or unused, or the
    /// request mixes expressions with legacy parameters.
    pub(crate) fn parse(self, table: &Table) -> Result<(Vec<Change>, Option<Condition>)> {
        if !table.is_atomic() {
            self.check_available(&table.name)?;
        }
        if (self.update_expression.is_some() || self.condition_expression.is_some())
            && !(self.attribute_updates.is_empty() && self.expected.is_empty())
        {
            return Err(ApiError::invalid(
                "Can not use both expression and non-expression parameters in the same request: \
                 use UpdateExpression and ConditionExpression, or AttributeUpdates and Expected",
            ));
        }
        let mut scope =
            Scope::new(self.expression_attribute_names, self.expression_attribute_values);
        let changes = match self.update_expression {
            Some(text) => update(&text, &mut scope)?,
            None => self.attribute_updates.into_changes()?,
        };
        let expression =
            self.condition_expression.map(|text| condition(&text, &mut scope)).transpose()?;
        scope.finish()?;
        let terms = self.expected.into_terms()?;
        Ok((changes, terms.or_expression(Expected::FIELD, self.conditional_operator, expression)?))
    }

    /// Refuses the fields that the available table `name` does not support.
    fn check_available(&self, name: &str) -> Result<()> {
        let why = if self.condition_expression.is_some() {
            "ConditionExpression: a conditional write needs consensus; use"
        } else if !self.expected.is_empty() {
            "Expected: a conditional write needs consensus; use"
        } else if !self.attribute_updates.is_empty() {
            "AttributeUpdates: use UpdateExpression, or"
        } else {
            return Ok(());
        };
        Err(ApiError::invalid(format!(
            "{why} {ATOMIC_TABLE} ({name} has the mode available, which cannot be changed)"
        )))
    }
}
