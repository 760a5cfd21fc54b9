//! Operands: the right-hand sides of `SET` actions.

use std::borrow::Cow;

use super::Path;
use crate::{
    error::{ApiError, Result},
    value::{Attributes, Value, check_size},
};

/// A value that is computed from the item before the update.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Operand {
    /// `:value`
    Value(Value),
    /// What is at a path.
    Path(Path),
    /// `if_not_exists(path, operand)`
    IfNotExists(Path, Box<Self>),
    /// `list_append(operand, operand)`
    ListAppend(Box<Self>, Box<Self>),
    /// `size(operand)`: of a text or bytes its length, of other values the number of elements.
    Size(Box<Self>),
    /// `operand + operand`
    Sum(Box<Self>, Box<Self>),
    /// `operand - operand`
    Difference(Box<Self>, Box<Self>),
}

impl Operand {
    /// Computes the value for a condition, in which a path may lead nowhere.
    pub(crate) fn find<'a>(&self, item: &'a Attributes) -> Result<Option<Cow<'a, Value>>> {
        if let Self::Path(path) = self {
            return Ok(path.get(item).map(Cow::Borrowed));
        }
        if let Self::Size(operand) = self {
            let size = operand.find(item)?.and_then(|value| value.size());
            return Ok(size.map(|size| Cow::Owned(Value::N(size))));
        }
        self.evaluate(item).map(|value| Some(Cow::Owned(value)))
    }

    /// Returns whether the value depends on the item.
    pub(crate) fn reads_item(&self) -> bool {
        match self {
            Self::Value(_) => false,
            Self::Path(_) | Self::IfNotExists(..) | Self::Size(_) => true,
            Self::ListAppend(first, second)
            | Self::Sum(first, second)
            | Self::Difference(first, second) => first.reads_item() || second.reads_item(),
        }
    }

    /// Computes the value.
    ///
    /// # Errors
    /// Something that it needs is not there, or of another type.
    pub(crate) fn evaluate(&self, item: &Attributes) -> Result<Value> {
        match self {
            Self::Value(value) => Ok(value.clone()),
            Self::Path(path) => path.get(item).cloned().ok_or_else(|| {
                ApiError::invalid(
                    "The provided expression refers to an attribute that does not exist in the \
                     item",
                )
            }),
            Self::IfNotExists(path, other) => match path.get(item) {
                Some(value) => Ok(value.clone()),
                None => other.evaluate(item),
            },
            Self::ListAppend(first, second) => {
                match (first.evaluate(item)?, second.evaluate(item)?) {
                    (Value::L(first), Value::L(second)) => {
                        let both = Value::L([first, second].concat());
                        check_size(both.bytes()).map(|()| both)
                    }
                    (Value::L(_), other) | (other, _) => Err(wrong_type(&other)),
                }
            }
            Self::Size(_) => {
                let size = self.find(item)?;
                size.map(Cow::into_owned).ok_or_else(|| ApiError::invalid("size: there is none"))
            }
            Self::Sum(first, second) => {
                let (first, second) = numbers(first.evaluate(item)?, second.evaluate(item)?)?;
                first.plus(&second).map(Value::N).map_err(ApiError::invalid)
            }
            Self::Difference(first, second) => {
                let (first, second) = numbers(first.evaluate(item)?, second.evaluate(item)?)?;
                first.minus(&second).map(Value::N).map_err(ApiError::invalid)
            }
        }
    }
}

fn numbers(first: Value, second: Value) -> Result<(crate::value::Number, crate::value::Number)> {
    match (first, second) {
        (Value::N(first), Value::N(second)) => Ok((first, second)),
        (Value::N(_), other) | (other, _) => Err(wrong_type(&other)),
    }
}

/// The error for a value of a type that an operation does not take.
pub(crate) fn wrong_type(value: &Value) -> ApiError {
    ApiError::invalid(format!(
        "An operand in the update expression has an incorrect data type: {}",
        value.type_name()
    ))
}
