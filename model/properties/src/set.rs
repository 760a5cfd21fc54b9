//! Sets of properties.

use std::{
    hash::{Hash as _, Hasher},
    ops::BitOrAssign,
};

use crate::Property;

/// A set of properties that needs no allocation.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct PropertySet(u128);

impl PropertySet {
    /// Whether the set has this property.
    pub fn contains(self, property: Property) -> bool {
        self.0 & Self::from(property).0 != 0
    }

    /// Whether the set has no property.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }
}

impl From<Property> for PropertySet {
    fn from(property: Property) -> Self {
        let mut position = Position(0);
        property.hash(&mut position);
        Self(1 << position.finish())
    }
}

/// Numbers the properties without a search, since an enum with a field cannot be cast. A derived
/// hash consists of discriminants, whose sum is distinct because only the last variant has a field.
struct Position(u64);

impl Hasher for Position {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.iter().copied().map(u64::from).sum::<u64>();
    }

    fn write_isize(&mut self, discriminant: isize) {
        self.0 += discriminant as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl<T: Into<Self>> BitOrAssign<T> for PropertySet {
    fn bitor_assign(&mut self, other: T) {
        self.0 |= other.into().0;
    }
}
