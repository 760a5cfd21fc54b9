//! Strict writes at one owner: a replica that has caught up or repaired a record holds all strict
//! writes acknowledged before (rules L3 and W1). This is checked when the replica reports it, long
//! before a read could miss a write.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    id::AddId, key::RecordKey, object::Object, record::Stored, vector_clock::Dot, view::ViewId,
};

use super::{Ledger, Violation, has_entry, is_readable};
use crate::Property;

/// The state of the cluster when a strict write was acknowledged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Acknowledged {
    /// The newest view of any shard at that time.
    pub(super) view: ViewId,
    /// The number of disks that were lost before the write was invoked.
    pub(super) lost_before: usize,
}

/// An entry that a strict write created or removed.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Effect {
    Made(u128),
    Removed(u128),
}

impl Ledger {
    /// Records that a shard has adopted `view`.
    pub fn adopted(&mut self, view: ViewId) {
        self.newest = self.newest.max(Some(view));
    }

    /// The keys of acknowledged strict writes.
    pub fn strict_keys(&self) -> impl Iterator<Item = &RecordKey> {
        self.strict.keys()
    }

    /// Checks that `copy` includes the strict writes acknowledged in the views that `is_due`
    /// selects. Corrupt copies are exempt, and so are writes that were followed by a disk loss.
    ///
    /// # Errors
    /// Fails if the copy lacks such a write. `claim` describes the node's claim for the message.
    pub fn claimed(
        &self,
        key: &RecordKey,
        copy: &Stored,
        is_due: impl Fn(ViewId) -> bool,
        claim: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        if !is_readable(copy) {
            return Ok(());
        }
        let object = if let Stored::Found(record) = copy { &record.object } else { &Object::new() };
        let writes = self.strict.get(key).into_iter().flatten();
        let mut due = writes.filter(|(_, at)| is_due(at.view) && at.lost_before == self.lost.len());
        let (entry, what) = match due.find(|(effect, _)| self.lacks(key, object, *effect)) {
            None => return Ok(()),
            Some((Effect::Made(entry), _)) => (*entry, "written"),
            Some((Effect::Removed(entry), _)) => (*entry, "removed"),
        };
        Err(Violation {
            property: Property::CatchUpIncludesStrictWrites,
            about: Some((key.clone(), entry)),
            why: format!("{what} by a strict write, but {} without that write", claim()),
        })
    }

    /// Whether `object` lacks `effect`, and no later write or reap round can account for that.
    pub(super) fn lacks(&self, key: &RecordKey, object: &Object, effect: Effect) -> bool {
        let (Effect::Made(entry) | Effect::Removed(entry)) = effect;
        let named = self.named.get(key).into_iter().flat_map(BTreeMap::iter);
        let dots = named.filter(|(_, id)| **id == entry).map(|(dot, _)| *dot);
        let mut seen = dots.filter(|dot| object.seen().covers(*dot));
        let is_live = |dot: Dot| object.entries().iter().any(|(live, _)| *live == dot);
        match effect {
            Effect::Made(_) => {
                let is_promised = self.promises.get(key).is_some_and(|of| of.contains_key(&entry));
                is_promised && !has_entry(object, entry)
            }
            Effect::Removed(_) => {
                let is_cancelled = object.cancelled().contains(&AddId(entry));
                !self.reaped.contains_key(key) && !is_cancelled && seen.all(is_live)
            }
        }
    }
}
