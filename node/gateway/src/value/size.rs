//! Sizes of items, as DynamoDB counts them, and their limits.

use super::{Attributes, Number, Value};
use crate::error::{ApiError, INVALID, Result};

/// The largest item, in bytes.
const MAX_BYTES: usize = 400 << 10;
/// The most maps and lists within each other.
const MAX_DEPTH: usize = 32;

/// The size of an item, in bytes.
pub(crate) fn bytes_of(item: &Attributes) -> usize {
    item.iter().map(|(name, value)| name.len() + value.bytes()).sum()
}

/// Refuses an item that is too large, or that could not be read again once it is stored.
pub(crate) fn check_item(item: &Attributes) -> Result<()> {
    item.values().try_for_each(|value| value.check(0))?;
    check_size(bytes_of(item))
}

/// Refuses more bytes than an item may have.
pub(crate) fn check_size(bytes: usize) -> Result<()> {
    if bytes > MAX_BYTES {
        return Err(ApiError::invalid("Item size has exceeded the maximum allowed size"));
    }
    Ok(())
}

impl Value {
    /// The size, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let of_number = |number: &Number| number.0.digits().div_ceil(2) as usize + 1;
        match self {
            Self::S(text) => text.len(),
            Self::N(number) => of_number(number),
            Self::B(bytes) => bytes.0.len(),
            Self::Bool(_) | Self::Null(_) => 1,
            Self::M(map) => 3 + map.len() + bytes_of(map),
            Self::L(list) => 3 + list.len() + list.iter().map(Self::bytes).sum::<usize>(),
            Self::Texts(set) => set.0.iter().map(String::len).sum(),
            Self::Numbers(set) => set.0.iter().map(of_number).sum(),
            Self::Binaries(set) => set.0.iter().map(|bytes| bytes.0.len()).sum(),
        }
    }

    /// Returns the number of list, map and set elements in the value, at all levels.
    pub(crate) fn element_count(&self) -> usize {
        let with_own = |value: &Self| 1 + value.element_count();
        match self {
            Self::S(_) | Self::N(_) | Self::B(_) | Self::Bool(_) | Self::Null(_) => 0,
            Self::M(map) => map.values().map(with_own).sum(),
            Self::L(list) => list.iter().map(with_own).sum(),
            Self::Texts(set) => set.0.len(),
            Self::Numbers(set) => set.0.len(),
            Self::Binaries(set) => set.0.len(),
        }
    }

    /// Refuses a value that is invalid inside `depth` maps and lists.
    pub(crate) fn check(&self, depth: usize) -> Result<()> {
        let invalid = |why: &str| ApiError::invalid(format!("{INVALID} {why}"));
        match self {
            _ if depth > MAX_DEPTH => Err(invalid("Nesting Levels have exceeded supported limits")),
            Self::Null(false) => Err(invalid("Null attribute value types must be true")),
            // Additions that were made at once may have a sum that is too large.
            Self::N(number) => {
                Number::checked(number.0.clone()).map(drop).map_err(|why| invalid(&why))
            }
            Self::M(map) => map.values().try_for_each(|value| value.check(depth + 1)),
            Self::L(list) => list.iter().try_for_each(|value| value.check(depth + 1)),
            Self::S(_)
            | Self::B(_)
            | Self::Bool(_)
            | Self::Null(true)
            | Self::Texts(_)
            | Self::Numbers(_)
            | Self::Binaries(_) => Ok(()),
        }
    }
}
