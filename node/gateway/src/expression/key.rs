//! Key conditions: the partition key of a query, and its range of sort keys.

use super::{Comparison, Condition, Operand, Path};
use crate::{
    error::{ApiError, Result},
    tables::Table,
    value::{Scalar, Value},
};

impl Condition {
    /// Validates a `KeyConditionExpression`, and returns the partition key that it names.
    pub(crate) fn partition_key(&self, table: &Table) -> Result<Scalar> {
        let mut terms = Vec::new();
        let mut partition = None;
        let mut range = Vec::new();
        self.collect_terms(&mut terms)?;
        for (path, comparison, value) in terms {
            let key = table.keys().find(|key| key.name == path.attribute && path.steps.is_empty());
            let key = key.ok_or_else(|| missed(table))?;
            let value = key.scalar(value)?;
            if *key != table.partition {
                range.push((comparison, value));
            } else if comparison != Some(Comparison::Equal) || partition.replace(value).is_some() {
                return Err(unsupported());
            }
        }
        match range.as_slice() {
            [(None, Scalar::N(_)) | (Some(Comparison::NotEqual), _)] => return Err(unsupported()),
            [] | [_] => {}
            [(Some(Comparison::GreaterOrEqual), low), (Some(Comparison::LessOrEqual), high)]
                if low <= high => {}
            _ => return Err(unsupported()),
        }
        partition.ok_or_else(|| missed(table))
    }

    /// Collects what `AND` joins. `begins_with` has no comparison.
    fn collect_terms<'a>(
        &'a self,
        terms: &mut Vec<(&'a Path, Option<Comparison>, &'a Value)>,
    ) -> Result<()> {
        match self {
            Self::And(conditions) => {
                conditions.iter().try_for_each(|condition| condition.collect_terms(terms))?;
            }
            Self::Compare(Operand::Path(path), comparison, Operand::Value(value)) => {
                terms.push((path, Some(*comparison), value));
            }
            Self::Compare(Operand::Value(value), comparison, Operand::Path(path)) => {
                terms.push((path, Some(comparison.mirrored()), value));
            }
            Self::BeginsWith(Operand::Path(path), Operand::Value(value)) => {
                terms.push((path, None, value));
            }
            Self::Compare(..)
            | Self::BeginsWith(..)
            | Self::In(..)
            | Self::Exists(_)
            | Self::HasType(..)
            | Self::Contains(..)
            | Self::Or(_)
            | Self::Not(_) => return Err(unsupported()),
        }
        Ok(())
    }
}

fn missed(table: &Table) -> ApiError {
    let names: Vec<&str> = table.keys().map(|key| key.name.as_str()).collect();
    ApiError::invalid(format!("Query condition missed key schema element: {}", names.join(", ")))
}

fn unsupported() -> ApiError {
    ApiError::invalid(
        "Query key condition not supported: allowed is the partition key = :value, and for the \
         sort key one of =, <, <=, >, >=, BETWEEN and begins_with",
    )
}
