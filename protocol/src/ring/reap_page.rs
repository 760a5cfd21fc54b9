//! Reap pages: the keys that one garbage-collection round covers, what it removes from each, and
//! the fence that later views inherit (rules T1 and V6).

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    id::AddId,
    key::{Key, Partition},
    ring::view_id::ViewId,
    serde_fields::{ascending, ascending_by},
    versions::{
        object::{Digest, Object},
        vector_clock::Actor,
    },
};

/// The keys of one reap round. They share a partition, so a single shard on each node checks them.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ReapPage {
    /// The partition of all keys.
    pub partition: Partition,
    /// Sorted by key; at least one.
    #[serde(deserialize_with = "sorted_items")]
    pub items: Arc<[Reapable]>,
}

/// One key of a page.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Reapable {
    /// The key.
    pub key: Key,
    /// The object digest that every owner's replica must match.
    pub digest: Digest,
    /// The part of the object that is dropped.
    pub scope: ReapScope,
}

/// The part of an object that a reap round drops.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum ReapScope {
    /// The whole object: nothing in it is live.
    Whole,
    /// Obsolete metadata only: cancelled add ids at or below the floor, and the version-vector
    /// entries of these actors (sorted) if they have no live value.
    Spent(#[serde(deserialize_with = "sorted_actors")] Arc<[Actor]>),
}

/// The fence and floor set by reap rounds, which every later view inherits.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Deserialize, Serialize,
)]
pub struct Reaped {
    /// The view of the latest round. Objects sent in an older view are refused.
    pub fence: Option<ViewId>,
    /// Additions with this add_id or a lower one are refused: their cancellations may have been
    /// reaped.
    pub floor: Option<AddId>,
}

impl ReapScope {
    /// Determines which parts of an object can be reaped: cancelled add ids up to `bound`, and
    /// version-vector entries of actors that satisfy `has_ended`. Returns the scope and the newest
    /// add id to drop, or `None` if nothing can be reaped.
    pub(crate) fn of(
        object: &Object,
        bound: Option<AddId>,
        has_ended: impl Fn(Actor) -> bool,
    ) -> Option<(Self, Option<AddId>)> {
        let newest = object.reapable(bound).last().copied();
        if object.is_new() {
            return None;
        }
        if object.entries().is_empty() && newest == object.cancelled().last().copied() {
            return Some((Self::Whole, newest));
        }
        let dead = object.seen().dots().iter().map(|dot| dot.actor);
        let dead = dead.filter(|actor| has_ended(*actor) && !object.is_live(*actor));
        let actors: Arc<[Actor]> = dead.collect();
        (newest.is_some() || !actors.is_empty()).then_some((Self::Spent(actors), newest))
    }

    /// Returns the object after reaping, or `None` if nothing remains.
    pub(crate) fn leaves(&self, object: &Object, floor: Option<AddId>) -> Option<Object> {
        match self {
            Self::Whole => None,
            Self::Spent(actors) => {
                // The page's floor may exceed this object's own, and so leave the object empty.
                Some(object.reaped(floor, actors)).filter(|left| !left.is_new())
            }
        }
    }
}

pub(crate) fn sorted_items<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<Arc<[Reapable]>, D::Error> {
    ascending_by(from, "the keys of a reap round", |item: &Reapable| &item.key)
}

fn sorted_actors<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[Actor]>, D::Error> {
    ascending(from, "the actors of a reap round")
}

impl fmt::Display for ReapPage {
    /// Formats as `q0 b/k #12345678, b/l #12345678 spent [i1.1]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.partition)?;
        self.items
            .iter()
            .enumerate()
            .try_for_each(|(at, item)| write!(f, "{} {item}", if at == 0 { "" } else { "," }))
    }
}

impl fmt::Display for Reapable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.key, self.digest)?;
        let ReapScope::Spent(actors) = &self.scope else { return Ok(()) };
        f.write_str(" spent [")?;
        for (at, actor) in actors.iter().enumerate() {
            write!(f, "{}{actor}", if at == 0 { "" } else { " " })?;
        }
        f.write_str("]")
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::{
        id::Incarnation,
        versions::vector_clock::{Dot, VersionVector},
    };

    /// Regression: an empty record stayed on one owner forever, while the other owners had none.
    #[test]
    fn fully_reaped_object_is_removed() {
        let actor = Actor { incarnation: Incarnation(1), n: 1 };
        let seen = VersionVector::from_dots([Dot { actor, counter: 1 }]);
        let object = Object::from_parts(seen, Vec::new(), Vec::from([AddId(5)]));
        let spent = ReapScope::Spent([actor].into());
        assert_eq!(spent.leaves(&object, Some(AddId(5))), None);
        assert!(spent.leaves(&object, Some(AddId(4))).is_some(), "a cancellation is left");
    }
}
