//! Evaluation of conditions against an item.

use std::cmp::Ordering;

use super::{Operand, Path};
use crate::{
    error::Result,
    value::{Attributes, Value},
};

/// A condition on one item.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Condition {
    /// `operand < operand` and its like
    Compare(Operand, Comparison, Operand),
    /// `operand IN (operand, operand)`
    In(Operand, Vec<Operand>),
    /// `attribute_exists(path)`
    Exists(Path),
    /// `attribute_type(path, :type)`
    HasType(Path, Operand),
    /// `begins_with(path, operand)`
    BeginsWith(Path, Operand),
    /// `contains(path, operand)`
    Contains(Path, Operand),
    /// Both hold.
    And(Box<Self>, Box<Self>),
    /// One of them holds.
    Or(Box<Self>, Box<Self>),
    /// It does not hold.
    Not(Box<Self>),
}

/// How two values compare.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparison {
    /// Whether two values compare like this. Values of two types are not equal, and neither is
    /// less.
    fn holds(self, left: &Value, right: &Value) -> bool {
        let order = order(left, right);
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Less => order == Some(Ordering::Less),
            Self::LessOrEqual => order.is_some_and(Ordering::is_le),
            Self::Greater => order == Some(Ordering::Greater),
            Self::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
        }
    }
}

fn order(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::N(left), Value::N(right)) => Some(left.cmp(right)),
        (Value::S(left), Value::S(right)) => Some(left.cmp(right)),
        (Value::B(left), Value::B(right)) => Some(left.cmp(right)),
        _ => None,
    }
}

impl Condition {
    /// Whether an item fulfils it. Of an attribute that is not there nothing holds but that it is
    /// unequal to everything.
    ///
    /// # Errors
    /// An operand cannot be computed.
    pub(crate) fn holds(&self, item: &Attributes) -> Result<bool> {
        Ok(match self {
            Self::Compare(left, comparison, right) => match (left.find(item)?, right.find(item)?) {
                (Some(left), Some(right)) => comparison.holds(&left, &right),
                _ => *comparison == Comparison::NotEqual,
            },
            Self::In(operand, among) => {
                let value = operand.find(item)?;
                let mut found = false;
                for one in among {
                    found |= value.is_some() && value == one.find(item)?;
                }
                found
            }
            Self::Exists(path) => path.get(item).is_some(),
            Self::HasType(path, name) => {
                let name = name.find(item)?;
                path.get(item)
                    .is_some_and(|value| name == Some(Value::S(value.type_name().to_owned())))
            }
            Self::BeginsWith(path, start) => match (path.get(item), start.find(item)?) {
                (Some(Value::S(text)), Some(Value::S(start))) => text.starts_with(&start),
                (Some(Value::B(bytes)), Some(Value::B(start))) => bytes.0.starts_with(&start.0),
                _ => false,
            },
            Self::Contains(path, part) => {
                let part = part.find(item)?;
                path.get(item).zip(part).is_some_and(|(value, part)| value.contains(&part))
            }
            Self::And(left, right) => left.holds(item)? && right.holds(item)?,
            Self::Or(left, right) => left.holds(item)? || right.holds(item)?,
            Self::Not(condition) => !condition.holds(item)?,
        })
    }
}
