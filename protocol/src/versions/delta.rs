//! Deltas: an object without the entries that its receiver has seen.
//!
//! A large object is not moved again for one new entry. Whoever asks for it names what it has seen;
//! the answer has the entries that this does not cover, and of the others that are live the dots
//! alone. That is all that a merge needs: a live dot that the receiver has seen and holds is an
//! entry that it can copy, and one that it has seen and does not hold was replaced or removed.

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    serde_fields::ascending,
    versions::{
        object::Object,
        version::{Dot, VersionVector},
    },
};

/// An object whose entries are partly dots alone.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Delta {
    /// The object without the entries that the receiver has seen.
    pub(crate) object: Object,
    /// The dots of those entries, sorted.
    #[serde(deserialize_with = "sorted_dots")]
    pub(crate) known: Arc<[Dot]>,
}

/// A whole object again, as far as a merge with the objects that it was restored from needs it.
pub(crate) struct Restored {
    pub(crate) object: Object,
    /// Whether the sender holds an entry that one of those objects has replaced or removed, and
    /// that is left out.
    pub(crate) is_behind: bool,
}

impl Delta {
    /// The object for a receiver that has seen this.
    pub(crate) fn new(object: &Object, seen: &VersionVector) -> Self {
        let (known, new): (Vec<_>, Vec<_>) =
            object.entries().iter().partition(|(dot, _)| seen.covers(*dot));
        let known = known.into_iter().map(|(dot, _)| *dot).collect();
        Self { object: object.with_entries(new.into_iter().cloned().collect()), known }
    }

    /// The whole object, with the entries that `held` has; `None` if a known dot is neither held
    /// nor covered there, because something was forgotten since.
    pub(crate) fn restore(&self, held: &[&Object]) -> Option<Restored> {
        let mut entries = self.object.entries().to_vec();
        let mut is_behind = false;
        for dot in self.known.iter() {
            if let Some(entry) = held.iter().find_map(|object| object.entry(*dot)) {
                entries.push((*dot, entry.clone()));
            } else if held.iter().any(|object| object.seen().covers(*dot)) {
                is_behind = true;
            } else {
                return None;
            }
        }
        entries.sort_unstable_by_key(|(dot, _)| *dot);
        Some(Restored { object: self.object.with_entries(entries), is_behind })
    }
}

fn sorted_dots<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[Dot]>, D::Error> {
    ascending(from, "the dots of a delta")
}

impl fmt::Display for Delta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.object)?;
        self.known.iter().try_for_each(|dot| write!(f, " and {dot}"))
    }
}
