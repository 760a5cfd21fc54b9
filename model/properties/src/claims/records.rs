//! What a step may do to a record: only add to it, unless it reaps (rules V5, V6, C1, H1 and T1).

use cartwheel_protocol::{
    Content, Effect, Report,
    key::RecordKey,
    object::{Addition, Entry},
    record::{Record, Storage, Stored},
};

use super::{
    Step, handoff_targets, includes, require,
    step::{has_seen, object_of},
};
use crate::{
    Property::{HintsAwaitReceipts, NoDuplicateAdditions, RecordsOnlyGrow},
    Violation,
};

impl<S: Storage> Step<'_, S> {
    /// Checks a record that the step has written against its earlier state.
    pub(super) fn check_record(&self, key: &RecordKey, before: &Stored) -> Result<(), Violation> {
        let node = self.node;
        let bucket = self.view.bucket(&key.key.bucket);
        let Some(bucket) = bucket.filter(|bucket| !bucket.is_deleted()) else { return Ok(()) };
        let after = self.storage.read(key);
        let owns = self.owns(key);
        if after == Stored::Absent && !owns {
            // The check of receipts judges a hint that is dropped.
            return Ok(());
        }

        let old = object_of(before);
        let new = object_of(&after);
        let is_reap = |effect: &Effect| matches!(effect, Effect::Report(Report::Reaped(_)));
        let has_grown = if self.effects.iter().any(is_reap) {
            new.entries() == old.entries()
                && new.entries().iter().all(|(dot, _)| has_seen(&new, *dot))
        } else {
            self.config.clock_entries.is_some() || includes(&new, &old, bucket)
        };
        require(has_grown, RecordsOnlyGrow, || {
            format!("{node} replaces its record {old} by {new}, which does not include it")
        })?;

        let Stored::Found(record) = &after else { return Ok(()) };
        for added in coordinated_additions(before, record) {
            require(!old.knows(added.add_id), NoDuplicateAdditions, || {
                format!(
                    "{node} creates an entry for an addition that it knows: {old} becomes {new}"
                )
            })?;
        }

        // Only a coordinator's message names one owner for which the node stands in.
        if owns || new == old || matches!(self.received(), Some(Content::Write { .. })) {
            return Ok(());
        }
        let targets = handoff_targets(node, self.view, key, record);
        let mut owners = self.view.all_owners(key.partition, bucket.n);
        require(owners.all(|owner| targets.contains(&owner)), HintsAwaitReceipts, || {
            format!("{node} stores {after}, which must be handed off to all owners")
        })
    }
}

/// Returns the additions to which a node gave dots when it turned `before` into `after`.
pub(super) fn coordinated_additions<'a>(before: &Stored, after: &'a Record) -> Vec<&'a Addition> {
    let Some(own) = after.own else { return Vec::new() };
    // A merge can return writes that the node coordinated, and then lost in a crash.
    if matches!(before, Stored::Found(before) if before.own == after.own) {
        return Vec::new();
    }
    let before = object_of(before);
    let entries = after.object.entries().iter();
    let new = entries.filter(|(dot, _)| dot.actor == own.actor && !has_seen(&before, *dot));
    new.filter_map(|(_, entry)| match entry {
        Entry::Addition(added) => Some(added),
        Entry::Value(_) => None,
    })
    .collect()
}
