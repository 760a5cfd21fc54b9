//! Sets of properties.

use std::ops::BitOrAssign;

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
        Self(1 << property as u32)
    }
}

impl<T: Into<Self>> BitOrAssign<T> for PropertySet {
    fn bitor_assign(&mut self, other: T) {
        self.0 |= other.into().0;
    }
}
