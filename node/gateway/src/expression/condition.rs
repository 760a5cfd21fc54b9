//! Evaluation of conditions against an item.

use std::cmp::Ordering;

use super::{Operand, Path};
use crate::{
    error::{ApiError, Result},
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
    /// `attribute_type(operand, :type)`
    HasType(Operand, Operand),
    /// `begins_with(operand, operand)`
    BeginsWith(Operand, Operand),
    /// `contains(operand, operand)`
    Contains(Operand, Operand),
    /// All of them hold. A chain is one list, so that only nesting deepens the recursion.
    And(Vec<Self>),
    /// At least one of them holds.
    Or(Vec<Self>),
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
    /// Returns the comparison that has the same meaning with its operands swapped.
    pub(super) fn mirrored(self) -> Self {
        match self {
            Self::Equal | Self::NotEqual => self,
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
        }
    }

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
    /// Returns the condition `operand BETWEEN low AND high`.
    ///
    /// # Errors
    /// The bounds are constants of different types, or in the wrong order.
    pub(super) fn between(operand: Operand, low: Operand, high: Operand) -> Result<Self> {
        if let (Operand::Value(low), Operand::Value(high)) = (&low, &high)
            && !Comparison::LessOrEqual.holds(low, high)
        {
            return Err(ApiError::invalid(
                "BETWEEN requires bounds of one type (S, N or B), and an upper bound that is not \
                 less than the lower one",
            ));
        }
        let above = Self::Compare(operand.clone(), Comparison::GreaterOrEqual, low);
        let below = Self::Compare(operand, Comparison::LessOrEqual, high);
        Ok(Self::And(vec![above, below]))
    }

    /// Returns the condition `begins_with(subject, start)`.
    ///
    /// # Errors
    /// An operand is a constant that is neither a string nor binary.
    pub(super) fn begins_with(subject: Operand, start: Operand) -> Result<Self> {
        let is_invalid = |operand: &Operand| {
            let Operand::Value(value) = operand else { return false };
            !matches!(value, Value::S(_) | Value::B(_))
        };
        if is_invalid(&subject) || is_invalid(&start) {
            return Err(ApiError::invalid("begins_with requires an operand of type S or B"));
        }
        Ok(Self::BeginsWith(subject, start))
    }

    /// Returns the condition `attribute_type(subject, name)`.
    ///
    /// # Errors
    /// `name` is a constant that does not name a type.
    pub(super) fn has_type(subject: Operand, name: Operand) -> Result<Self> {
        const TYPES: [&str; 10] = ["S", "N", "B", "BOOL", "NULL", "M", "L", "SS", "NS", "BS"];
        if let Operand::Value(value) = &name
            && !matches!(value, Value::S(name) if TYPES.contains(&name.as_str()))
        {
            let why = format!("attribute_type requires one of the strings {}", TYPES.join(", "));
            return Err(ApiError::invalid(why));
        }
        Ok(Self::HasType(subject, name))
    }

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
            Self::HasType(subject, name) => {
                let actual =
                    subject.find(item)?.map(|value| Value::S(value.type_name().to_owned()));
                actual.is_some() && actual.as_ref() == name.find(item)?.as_deref()
            }
            Self::BeginsWith(subject, start) => {
                match (subject.find(item)?.as_deref(), start.find(item)?.as_deref()) {
                    (Some(Value::S(text)), Some(Value::S(start))) => text.starts_with(start),
                    (Some(Value::B(bytes)), Some(Value::B(start))) => bytes.0.starts_with(&start.0),
                    _ => false,
                }
            }
            Self::Contains(subject, part) => {
                let part = part.find(item)?;
                subject.find(item)?.zip(part).is_some_and(|(value, part)| value.contains(&part))
            }
            Self::And(conditions) => {
                for condition in conditions {
                    if !condition.holds(item)? {
                        return Ok(false);
                    }
                }
                true
            }
            Self::Or(conditions) => {
                for condition in conditions {
                    if condition.holds(item)? {
                        return Ok(true);
                    }
                }
                false
            }
            Self::Not(condition) => !condition.holds(item)?,
        })
    }
}
