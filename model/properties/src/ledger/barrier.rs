//! Barriers: the writes that were acknowledged before a barrier began are durable on every owner
//! when it completes (rule B1).

use cartwheel_protocol::{id::NodeId, key::RecordKey, record::Stored, view::View};

use super::{Ledger, Violation, entries, id_of, strict::Effect};
use crate::Property;

/// The effects of the writes that had been acknowledged at some moment.
#[derive(Clone, Debug)]
pub struct EarlierWrites(Vec<(RecordKey, Effect)>);

impl Ledger {
    /// Returns the writes that a barrier must cover if it begins now.
    pub fn earlier_writes(&self) -> EarlierWrites {
        let mut writes = Vec::new();
        for (key, promises) in &self.promises {
            writes.extend(promises.keys().map(|entry| (key.clone(), Effect::Made(*entry))));
        }
        for (key, removed) in &self.removed {
            writes.extend(removed.iter().map(|entry| (key.clone(), Effect::Removed(*entry))));
        }
        // The order of a hash map must not decide which violation is reported.
        writes.sort_by(|(left, _), (right, _)| left.cmp(right));
        EarlierWrites(writes)
    }

    /// Ends the guarantees for all writes but `kept`, including pending ones. The loss of N − 1
    /// disks spares only the writes that a barrier has covered.
    pub fn keep_only(&mut self, kept: &EarlierWrites) {
        let is_kept = |key: &RecordKey, effect: Effect| {
            let of_key = &kept.0[kept.0.partition_point(|(other, _)| other < key)..];
            of_key.iter().take_while(|(other, _)| other == key).any(|(_, other)| *other == effect)
        };
        self.invoked.clear();
        for (key, promises) in &mut self.promises {
            promises.retain(|entry, _| is_kept(key, Effect::Made(*entry)));
        }
        for (key, removed) in &mut self.removed {
            removed.retain(|entry| is_kept(key, Effect::Removed(*entry)));
        }
        for (key, effects) in &mut self.strict {
            effects.retain(|(effect, _)| is_kept(key, *effect));
        }
    }

    /// Checks a barrier that has completed in `view`. `durable` reads a node's synced record.
    /// Corruption that no read has detected yet is exempt.
    ///
    /// # Errors
    /// Fails if an owner lacks an entry that no client has removed since, or has a removed one.
    pub fn check_barrier<'a>(
        &self,
        writes: &EarlierWrites,
        view: &View,
        durable: impl Fn(NodeId, &RecordKey) -> &'a Stored,
    ) -> Result<(), Violation> {
        for (key, effect) in &writes.0 {
            let bucket = view.bucket(&key.key.bucket).filter(|bucket| !bucket.is_deleted());
            let Some(bucket) = bucket else { continue };
            let (Effect::Made(entry) | Effect::Removed(entry)) = *effect;
            let is_promised = self.promises.get(key).is_some_and(|of| of.contains_key(&entry));
            for owner in view.owners(key.partition, bucket.n) {
                let copy = durable(*owner, key);
                let is_live = entries(copy).iter().any(|(_, live)| id_of(live) == entry);
                let what = match effect {
                    Effect::Made(_) if is_promised && !is_live && *copy != Stored::Corrupt => "not",
                    Effect::Removed(_) if is_live => "removed, but still",
                    Effect::Made(_) | Effect::Removed(_) => continue,
                };
                return Err(Violation {
                    property: Property::BarriersCoverEarlierWrites,
                    about: Some((key.clone(), entry)),
                    why: format!("{what} on the disk of its owner {owner} after a later barrier"),
                });
            }
        }
        Ok(())
    }
}
