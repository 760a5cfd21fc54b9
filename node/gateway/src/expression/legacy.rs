//! Legacy condition parameters: `KeyConditions`, `QueryFilter`, `ScanFilter` and `Expected`.
//! Session stores and AWS's own tutorials still send them.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{Comparison, Condition, Operand, Path};
use crate::{
    error::{ApiError, INVALID, Result},
    value::Value,
};

/// The maximum number of conditions in one field. It bounds the work for each item.
const MAX_TERMS: usize = 300;

/// Conditions by the names of their attributes.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Legacy(BTreeMap<String, Term>);

/// Whether all conditions of a filter must hold, or one of them.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum ConditionalOperator {
    #[default]
    And,
    Or,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Term {
    comparison_operator: String,
    #[serde(default)]
    attribute_value_list: Vec<Value>,
}

/// The `Expected` field of a write: expectations by the names of their attributes.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Expected(BTreeMap<String, Expectation>);

/// A [`Term`], or its still older form with `Value` and `Exists`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Expectation {
    comparison_operator: Option<String>,
    attribute_value_list: Option<Vec<Value>>,
    value: Option<Value>,
    exists: Option<bool>,
}

impl Expected {
    /// The name of the field in a request.
    pub(crate) const FIELD: &str = "Expected";

    /// Returns whether there are no expectations, which is the same as an absent field.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Converts the expectations to the form that filters have.
    ///
    /// # Errors
    /// An expectation has fields that exclude each other, or lacks a value.
    pub(crate) fn into_terms(self) -> Result<Legacy> {
        let terms = self.0.into_iter().map(|(name, expectation)| match expectation.into_term() {
            Ok(term) => Ok((name, term)),
            Err(why) => Err(ApiError::invalid(format!("{INVALID} {why} for Attribute: {name}"))),
        });
        terms.collect::<Result<_>>().map(Legacy)
    }
}

impl Expectation {
    fn into_term(self) -> std::result::Result<Term, &'static str> {
        let Self { comparison_operator, attribute_value_list: list, value, exists } = self;
        if list.is_some() && value.is_some() {
            return Err("Value and AttributeValueList cannot be used together");
        }
        let comparison_operator = match (comparison_operator, exists, &value) {
            (Some(operator), None, _) => operator,
            (Some(_), Some(_), _) => {
                return Err("Exists and ComparisonOperator cannot be used together");
            }
            (None, ..) if list.is_some() => {
                return Err("AttributeValueList can only be used with a ComparisonOperator");
            }
            (None, Some(false), None) => "NULL".to_owned(),
            (None, Some(false), Some(_)) => {
                return Err("Value cannot be used when Exists is false");
            }
            (None, _, Some(_)) => "EQ".to_owned(),
            (None, _, None) => return Err("Value must be provided unless Exists is false"),
        };
        let attribute_value_list = list.unwrap_or_else(|| Vec::from_iter(value));
        Ok(Term { comparison_operator, attribute_value_list })
    }
}

impl Legacy {
    /// Returns the conditions of the request's `field` joined by `operator`, or else the
    /// `expression` that replaces that field.
    ///
    /// # Errors
    /// A condition is invalid, or the request mixes both forms.
    pub(crate) fn or_expression(
        &self,
        field: &str,
        operator: ConditionalOperator,
        expression: Option<Condition>,
    ) -> Result<Option<Condition>> {
        if expression.is_some() {
            if self.0.is_empty() && operator == ConditionalOperator::And {
                return Ok(expression);
            }
            return Err(ApiError::invalid(format!(
                "{field} and ConditionalOperator cannot be combined with an expression"
            )));
        }
        if self.0.len() > MAX_TERMS {
            return Err(ApiError::invalid(format!("{field} has at most {MAX_TERMS} conditions")));
        }
        let terms = self.0.iter().map(|(name, term)| term.condition(field, Path::of(name)));
        let terms = terms.collect::<Result<Vec<_>>>()?;
        Ok(match operator {
            _ if terms.is_empty() => None,
            ConditionalOperator::And => Some(Condition::And(terms)),
            ConditionalOperator::Or => Some(Condition::Or(terms)),
        })
    }
}

impl Term {
    fn condition(&self, field: &str, path: Path) -> Result<Condition> {
        let operator = self.comparison_operator.as_str();
        let values = self.attribute_value_list.as_slice();
        let is_like_first = |value: &Value| {
            matches!(value, Value::S(_) | Value::N(_) | Value::B(_))
                && value.type_name() == values[0].type_name()
        };
        if !matches!(operator, "EQ" | "NE") && !values.iter().all(is_like_first) {
            let why = format!("{field}: {operator} requires values of one type, S, N or B");
            return Err(ApiError::invalid(why));
        }
        let attribute = Operand::Path(path.clone());
        let operand = |value: &Value| Operand::Value(value.clone());
        let compare = |how, value| Condition::Compare(attribute.clone(), how, operand(value));
        let not = |condition| Condition::Not(Box::new(condition));
        Ok(match (operator, values) {
            ("NOT_NULL", []) => Condition::Exists(path),
            ("NULL", []) => not(Condition::Exists(path)),
            ("EQ", [value]) => compare(Comparison::Equal, value),
            ("NE", [value]) => compare(Comparison::NotEqual, value),
            ("LT", [value]) => compare(Comparison::Less, value),
            ("LE", [value]) => compare(Comparison::LessOrEqual, value),
            ("GT", [value]) => compare(Comparison::Greater, value),
            ("GE", [value]) => compare(Comparison::GreaterOrEqual, value),
            ("BEGINS_WITH", [start]) => Condition::begins_with(attribute, operand(start))?,
            ("CONTAINS", [part]) => Condition::Contains(attribute, operand(part)),
            // A missing attribute passes a filter, but fails the condition of a write.
            ("NOT_CONTAINS", [part]) if field == Expected::FIELD => Condition::And(vec![
                Condition::Exists(path),
                not(Condition::Contains(attribute, operand(part))),
            ]),
            ("NOT_CONTAINS", [part]) => not(Condition::Contains(attribute, operand(part))),
            ("BETWEEN", [low, high]) => Condition::between(attribute, operand(low), operand(high))?,
            ("IN", [_, ..]) => Condition::In(attribute, values.iter().map(operand).collect()),
            _ => {
                return Err(ApiError::invalid(format!(
                    "{field}: {operator} with {} values is invalid; expected NULL or NOT_NULL with \
                     none, EQ, NE, LT, LE, GT, GE, BEGINS_WITH, CONTAINS or NOT_CONTAINS with one, \
                     BETWEEN with two, or IN with at least one",
                    values.len()
                )));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::{ConditionalOperator::*, *};

    fn term(operator: &str, values: &Json) -> Json {
        json!({ "ComparisonOperator": operator, "AttributeValueList": values })
    }

    fn holds(filter: Json, operator: ConditionalOperator) -> Result<bool> {
        let item = json!({ "n": { "N": "2" }, "bytes": { "B": "YWJj" } });
        let item = serde_json::from_value(item).expect("an item");
        let filter: Legacy = serde_json::from_value(filter).expect("a filter");
        filter.or_expression("ScanFilter", operator, None)?.expect("a condition").holds(&item)
    }

    #[test]
    fn operators_match_as_in_dynamodb() {
        for (name, operator, values, expected) in [
            ("n", "IN", json!([{ "N": "1" }, { "N": "2" }]), Some(true)),
            ("n", "IN", json!([{ "N": "1" }]), Some(false)),
            ("n", "IN", json!([]), None),
            ("n", "IN", json!([{ "N": "2" }, { "S": "2" }]), None),
            ("n", "BETWEEN", json!([{ "N": "3" }, { "N": "1" }]), None),
            ("n", "BEGINS_WITH", json!([{ "N": "2" }]), None),
            // The values are "b", "ac" and "b" in "abc".
            ("bytes", "CONTAINS", json!([{ "B": "Yg==" }]), Some(true)),
            ("bytes", "NOT_CONTAINS", json!([{ "B": "YWM=" }]), Some(true)),
            ("bytes", "NOT_CONTAINS", json!([{ "B": "Yg==" }]), Some(false)),
        ] {
            let result = holds(json!({ name: term(operator, &values) }), And);
            assert_eq!(result.ok(), expected, "{name} {operator} {values}");
        }
    }

    #[test]
    fn not_contains_of_a_missing_attribute_holds_only_in_filters() {
        let terms = json!({ "missing": term("NOT_CONTAINS", &json!([{ "N": "1" }])) });
        assert_eq!(holds(terms.clone(), And), Ok(true));
        let terms: Legacy = serde_json::from_value(terms).expect("terms");
        let expected = terms.or_expression(Expected::FIELD, And, None).expect("it is valid");
        assert_eq!(expected.expect("a condition").holds(&BTreeMap::new()), Ok(false));
    }

    #[test]
    fn conditional_operator_joins_the_terms_and_never_an_expression() {
        let filter =
            json!({ "bytes": term("NULL", &json!([])), "n": term("NOT_NULL", &json!([])) });
        assert_eq!(holds(filter.clone(), And), Ok(false));
        assert_eq!(holds(filter, Or), Ok(true));
        let expression = Some(Condition::Exists(Path::of("n")));
        assert!(Legacy::default().or_expression("ScanFilter", Or, expression).is_err());
    }
}
