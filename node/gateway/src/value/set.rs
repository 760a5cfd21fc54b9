//! Operations on string, number and binary sets, regardless of their element type.

use super::{Scalar, Set, Value};

/// The number of elements up to which changing a set one element at a time beats one pass over it.
const FEW: usize = 16;

impl Value {
    /// Returns whether both values are sets with the same element type.
    pub(crate) fn is_set_like(&self, other: &Self) -> bool {
        self.set_len() > 0 && self.type_name() == other.type_name()
    }

    /// Returns the number of elements of a set, and zero for any other value.
    pub(crate) fn set_len(&self) -> usize {
        match self {
            Self::Texts(set) => set.0.len(),
            Self::Numbers(set) => set.0.len(),
            Self::Binaries(set) => set.0.len(),
            Self::S(_)
            | Self::N(_)
            | Self::B(_)
            | Self::Bool(_)
            | Self::Null(_)
            | Self::M(_)
            | Self::L(_) => 0,
        }
    }

    /// Returns the elements of a set in ascending order, and none for any other value.
    pub(crate) fn elements(&self) -> Vec<Scalar> {
        let mut elements = Vec::new();
        self.clone().retain_elements(|element| {
            elements.push(element);
            true
        });
        elements
    }

    /// Returns whether this is a set with that element.
    pub(crate) fn has_element(&self, element: &Scalar) -> bool {
        match (self, element) {
            (Self::Texts(set), Scalar::S(element)) => set.0.binary_search(element).is_ok(),
            (Self::Numbers(set), Scalar::N(element)) => set.0.binary_search(element).is_ok(),
            (Self::Binaries(set), Scalar::B(element)) => set.0.binary_search(element).is_ok(),
            _ => false,
        }
    }

    /// Adds the elements of a set of the same type.
    pub(crate) fn insert_elements(&mut self, other: &Self) {
        match (self, other) {
            (Self::Texts(set), Self::Texts(other)) => set.insert(other),
            (Self::Numbers(set), Self::Numbers(other)) => set.insert(other),
            (Self::Binaries(set), Self::Binaries(other)) => set.insert(other),
            _ => {}
        }
    }

    /// Removes the elements of a set of the same type. The caller must discard an emptied set.
    pub(crate) fn remove_elements(&mut self, other: &Self) {
        match (self, other) {
            (Self::Texts(set), Self::Texts(other)) => set.remove(other),
            (Self::Numbers(set), Self::Numbers(other)) => set.remove(other),
            (Self::Binaries(set), Self::Binaries(other)) => set.remove(other),
            _ => {}
        }
    }

    /// Keeps the elements that `keep` accepts, and returns whether there are any. The caller must
    /// discard an emptied set.
    pub(crate) fn retain_elements(&mut self, mut keep: impl FnMut(Scalar) -> bool) -> bool {
        match self {
            Self::Texts(set) => set.0.retain(|element| keep(Scalar::S(element.clone()))),
            Self::Numbers(set) => set.0.retain(|element| keep(Scalar::N(element.clone()))),
            Self::Binaries(set) => set.0.retain(|element| keep(Scalar::B(element.clone()))),
            Self::S(_)
            | Self::N(_)
            | Self::B(_)
            | Self::Bool(_)
            | Self::Null(_)
            | Self::M(_)
            | Self::L(_) => {}
        }
        self.set_len() > 0
    }
}

impl<T: Clone + Ord> Set<T> {
    fn insert(&mut self, other: &Self) {
        if other.0.len() > FEW {
            self.0.extend_from_slice(&other.0);
            // The stable sort merges the two sorted runs in linear time.
            self.0.sort();
            self.0.dedup();
            return;
        }
        for element in &other.0 {
            if let Err(at) = self.0.binary_search(element) {
                self.0.insert(at, element.clone());
            }
        }
    }

    fn remove(&mut self, other: &Self) {
        if other.0.len() > FEW {
            self.0.retain(|element| other.0.binary_search(element).is_err());
            return;
        }
        for element in &other.0 {
            if let Ok(at) = self.0.binary_search(element) {
                self.0.remove(at);
            }
        }
    }
}
