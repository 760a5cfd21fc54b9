//! The live entries of an object, as a shared list that knows its size.
//!
//! A request asks for the size of its object several times, which should not take a pass over a
//! large cart.

use alloc::{sync::Arc, vec::Vec};
use core::ops::Deref;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    serde_fields::{ascending_by, shared},
    versions::{object::Entry, vector_clock::Dot},
};

/// An immutable list of entries, sorted by dot. Clones share their memory.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) struct Entries {
    list: Arc<[(Dot, Entry)]>,
    size_hint: usize,
}

impl Entries {
    /// Clones the entries into a new list, with one allocation.
    pub(super) fn cloned(entries: &[&(Dot, Entry)]) -> Self {
        Self::new(entries.iter().map(|entry| (*entry).clone()).collect())
    }

    /// Returns a slight overestimate of the encoded size, in bytes.
    pub(super) fn size_hint(&self) -> usize {
        self.size_hint
    }

    fn new(list: Arc<[(Dot, Entry)]>) -> Self {
        let sizes = list.iter().map(|(_, entry)| match entry {
            Entry::Value(value) => 48 + value.bytes.len(),
            Entry::Addition(added) => 40 + added.item_bytes(),
        });
        Self { size_hint: sizes.sum(), list }
    }
}

impl From<Vec<(Dot, Entry)>> for Entries {
    fn from(entries: Vec<(Dot, Entry)>) -> Self {
        Self::new(shared(entries))
    }
}

impl FromIterator<(Dot, Entry)> for Entries {
    fn from_iter<I: IntoIterator<Item = (Dot, Entry)>>(entries: I) -> Self {
        Vec::from_iter(entries).into()
    }
}

impl Deref for Entries {
    type Target = [(Dot, Entry)];

    fn deref(&self) -> &Self::Target {
        &self.list
    }
}

impl Serialize for Entries {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.list.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Entries {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        ascending_by(from, "the entries of an object", |(dot, _): &(Dot, Entry)| dot).map(Self::new)
    }
}
