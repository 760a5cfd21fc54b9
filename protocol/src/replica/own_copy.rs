//! Local records: reading, merging and writing this node's replica of a key.
//!
//! A [`Record`] is the object plus local state: the last dot that this node allocated for the key,
//! the hint targets, and a corruption mark. [`Env`] has a step's storage, view and effects.
//!
//! Every change to a record goes through this module, in one step: the object is merged (V5), a
//! non-owner records the hint targets (H1), a corruption mark is kept until repair (W1), and the
//! Merkle trees and the hint index are updated.
//!
//! Corruption is detected on read. An owner replaces the corrupt record with a *mark*, so that
//! reads return an error instead of "not found". A non-owner removes the record, and that copy is
//! lost.

use crate::{
    bucket::Bucket,
    id::NodeId,
    invariants::{debug_invariant, invariant},
    key::RecordKey,
    merkle::Sum,
    message::ReadResult,
    record::{Record, Stored},
    replica::{
        admission,
        env::Env,
        repair::hinted_handoff::{hint_index, hint_targets},
        step::{Effect, Report, Timer},
    },
    requests::request::{Refusal, Response},
    versions::{
        change::Change,
        delta::Delta,
        object::Object,
        vector_clock::{Dot, VersionVector},
    },
};

/// The local record as read earlier in this step; empty if there was none.
pub(crate) struct OwnCopy<'a> {
    pub(crate) key: &'a RecordKey,
    pub(crate) bucket: &'a Bucket,
    pub(crate) record: Record,
}

/// The outcome of merging an object that a peer sent.
pub(crate) enum Merged {
    /// The local record now includes the object, or nothing of its deleted bucket needs keeping.
    Held,
    /// The bucket is unknown in this view. Nothing was merged, and no response is sent.
    UnknownBucket,
    /// The disk has no space for a larger record: nothing was merged, and the sender must keep the
    /// object (H2).
    NoSpace,
}

/// Reads a record and marks it if it is corrupt. Returns `Stored::Corrupt` only if the bucket is
/// unknown in this view.
pub(crate) fn read(env: &mut Env<'_>, key: &RecordKey) -> Stored {
    let stored = env.storage.read(key);
    inspect(env, key, stored)
}

/// Applies the corruption handling of [`read`] to a record that a scan has returned.
pub(crate) fn inspect(env: &mut Env<'_>, key: &RecordKey, stored: Stored) -> Stored {
    match &stored {
        Stored::Absent | Stored::Found(Record { corrupt: None, .. }) => stored,
        Stored::Found(Record { corrupt: Some(_), .. }) => {
            remember_mark(env, key);
            stored
        }
        Stored::Corrupt => mark_corrupt(env, key),
    }
}

/// Reads the local replica for a get. A record with a corruption mark reads as corrupt.
pub(crate) fn read_result(env: &mut Env<'_>, key: &RecordKey) -> ReadResult {
    match read(env, key) {
        Stored::Absent => ReadResult::Absent,
        Stored::Found(Record { object, corrupt: None, .. }) => ReadResult::Found(object),
        Stored::Found(Record { corrupt: Some(_), .. }) | Stored::Corrupt => ReadResult::Corrupt,
    }
}

/// Returns the response to a local read: the stored object and its number of hint targets.
pub(crate) fn respond_locally(env: &mut Env<'_>, key: &RecordKey, bucket: &Bucket) -> Response {
    match read(env, key) {
        Stored::Absent => Response::Held { object: Object::new(), hint_targets: 0 },
        Stored::Found(Record { corrupt: Some(_), .. }) | Stored::Corrupt => {
            Response::Refused(Refusal::Corrupt)
        }
        Stored::Found(record) => {
            let hint_targets = hint_targets::current(env, key, bucket, &record).len() as u8;
            Response::Held { object: record.object, hint_targets }
        }
    }
}

/// Merges an object from a peer into the local record (V5). `slot` is the owner on whose behalf the
/// object is stored.
pub(crate) fn merge(
    env: &mut Env<'_>,
    key: &RecordKey,
    object: &Object,
    slot: Option<NodeId>,
) -> Merged {
    merge_into(env, key, read, object, &VersionVector::default(), slot)
}

/// Like [`merge`], into the record that `own` returns, for an object that omits the entries which
/// `base` covers.
fn merge_into(
    env: &mut Env<'_>,
    key: &RecordKey,
    own: impl FnOnce(&mut Env<'_>, &RecordKey) -> Stored,
    object: &Object,
    base: &VersionVector,
    slot: Option<NodeId>,
) -> Merged {
    let Some(bucket) = env.bucket(key) else { return Merged::UnknownBucket };
    let is_deleted = bucket.is_deleted();
    mutant!(DeletedBucketMerges, let is_deleted = false);
    if is_deleted {
        return Merged::Held;
    }

    let record = match own(env, key) {
        Stored::Absent | Stored::Corrupt => Record::default(),
        Stored::Found(record) => record,
    };
    let merged = record.object.merge_beyond(object, base, env.merge_policy(bucket));
    if !admission::has_space_for_merge(env.space, &key.key, &record.object, &merged) {
        return Merged::NoSpace;
    }

    // Even if the object is unchanged, the record may gain a hint target (H1).
    let before = OwnCopy { key, bucket, record };
    mutant!(LastDotFromMerge, return mutants::adopt_own_dot(env, &before, merged, slot));
    mutant!(NoopAddsNoHintTarget, return mutants::skip_unchanged(env, &before, merged, slot));
    mutant!(FormerOwnerStoresNoHint, return mutants::omit_hint(env, &before, merged, slot));
    store(env, &before, merged, None, slot);
    Merged::Held
}

/// Merges an object received through read repair (paper §5).
pub(crate) fn repair(env: &mut Env<'_>, key: &RecordKey, object: &Object) {
    mutant!(RepairOverwrites, return mutants::overwrite(env, key, object));
    merge(env, key, object, None);
}

/// Merges a delta from a peer. Returns `None`, without merging, if this node lacks the delta's
/// base.
pub(crate) fn merge_delta(
    env: &mut Env<'_>,
    key: &RecordKey,
    delta: &Delta,
    slot: Option<NodeId>,
) -> Option<Merged> {
    mutant!(MergeDeltaAlone, return Some(merge(env, key, &delta.object, slot)));
    let object = match read_result(env, key) {
        ReadResult::Found(own) => delta.restore(&[&own])?.object,
        ReadResult::Absent | ReadResult::Corrupt => delta.restore(&[])?.object,
    };
    Some(merge(env, key, &object, slot))
}

/// Merges a cart's change. Returns `None`, without merging, if this node's record is absent or
/// corrupt, or has not seen the change's base (V3).
pub(crate) fn merge_change(
    env: &mut Env<'_>,
    key: &RecordKey,
    change: &Change,
    slot: NodeId,
) -> Option<Merged> {
    let Stored::Found(own @ Record { corrupt: None, .. }) = read(env, key) else { return None };
    let object = change.object_for(&own.object)?;
    // A second read could find the record corrupt, and so without the base.
    Some(merge_into(env, key, |_, _| Stored::Found(own), &object, &change.base, Some(slot)))
}

/// Stores the result of a write or merge, with its hint targets. `own` is the write's dot if this
/// node coordinated it (V1), and `slot` is the owner on whose behalf a peer's write is stored.
pub(crate) fn store(
    env: &mut Env<'_>,
    before: &OwnCopy<'_>,
    object: Object,
    own: Option<Dot>,
    slot: Option<NodeId>,
) {
    let OwnCopy { key, bucket, record: before } = before;
    let hint_targets = hint_targets::after_write(env, key, bucket, before, slot);
    // A write does not repair a corrupt record, so an owner keeps the mark. A non-owner needs none.
    let corrupt = before.corrupt.filter(|_| env.owns(key, bucket));
    mutant!(WriteClearsCorruption, let corrupt = None);
    let record = Record { object, own: own.or(before.own), hint_targets, corrupt };
    invariant!(
        env.owns(key, bucket) == record.hint_targets.is_none(),
        "a write is a hint exactly if this node does not own the key (H1)"
    );
    debug_invariant!(
        env.config.clock_entries.is_some() || record.object.seen().includes(before.object.seen()),
        "a write never shrinks the vector clock (V6)"
    );

    if record != *before {
        write(env, key, &before.object, Some(record));
    }
    mutant!(HandoffAckOutlivesWrite, return);
    // This copy may count towards another quorum, so it must be handed off again (H1).
    env.hints.forget_receipts(key);
}

/// Writes a record as it is, or removes it if it is empty, and updates the Merkle trees and the
/// hint index. `before` is the object as read in this step; empty if it was absent or corrupt.
pub(crate) fn write(env: &mut Env<'_>, key: &RecordKey, before: &Object, record: Option<Record>) {
    // Repairing a corrupt record leaves it empty if the other owners have reaped the key.
    let holds_nothing = |record: &Record| {
        record.object.is_new() && record.corrupt.is_none() && record.hint_targets.is_none()
    };
    let record = record.filter(|record| !holds_nothing(record));

    let bucket = env.bucket(key);
    debug_invariant!(
        bucket.is_none_or(|bucket| env.owns(key, bucket))
            || record.as_ref().is_none_or(|record| record
                .hint_targets
                .as_ref()
                .is_some_and(|targets| targets.view == env.view.id())),
        "a non-owner writes only hints of its current view (H1)"
    );

    // Each sum is taken while its object is the stored one, so that the storage can remember it.
    let after = record.as_ref().map(|record| record.object.clone());
    let counted = bucket.filter(|of| after.as_ref() != Some(before) && env.trees.counts(key, of.n));
    let replaced = counted.map(|bucket| (bucket.n, Sum::of(env.storage, key, before)));

    hint_index::update(env, key, record.as_ref());
    env.storage.write(key.clone(), record);

    if let Some((n, before)) = replaced {
        let after = after.map_or_else(Sum::default, |after| Sum::of(env.storage, key, &after));
        env.trees.update(key, n, env.config.tree_depth, before, after);
    }
}

/// Replaces a corrupt record with a corruption mark, or removes it if this node is not an owner.
fn mark_corrupt(env: &mut Env<'_>, key: &RecordKey) -> Stored {
    let Some(bucket) = env.bucket(key) else { return Stored::Corrupt };
    mutant!(CorruptReadsAsNotfound, return Stored::Absent);
    if !env.owns(key, bucket) {
        write(env, key, &Object::new(), None);
        return Stored::Absent;
    }

    let found = env.view.id();
    let record = Record { corrupt: Some(found), ..Record::default() };
    write(env, key, &Object::new(), Some(record.clone()));

    // If the record was already being repaired, the data merged so far is lost, so the repair
    // restarts.
    env.marks.forget(key);
    env.loss_requests.forget_responses(key);
    env.marks.remember(key, env.loss_requests.awaits(key), env.config.max_marks);

    // The key's leaf still contains the digest of the lost object, so rebuild the trees.
    env.rebuild_trees(key.partition);

    env.marks.want_view();
    env.effects.push(Effect::Report(Report::Corrupt(found)));
    schedule_repair(env, env.config.repair_retry_ms);
    Stored::Found(record)
}

/// Schedules repair for a corruption mark found on disk, if this node owns the key. The mark may
/// predate a restart or a change of ownership.
fn remember_mark(env: &mut Env<'_>, key: &RecordKey) {
    let owns = env.bucket(key).is_some_and(|bucket| env.owns(key, bucket));
    if owns && !env.marks.contains(key) {
        mutant!(RestartForgetsCorruption, return);
        env.marks.remember(key, env.loss_requests.awaits(key), env.config.max_marks);
        schedule_repair(env, env.config.repair_retry_ms);
    }
}

/// Sets the timer for repairing corrupt records, unless it is already running.
pub(crate) fn schedule_repair(env: &mut Env<'_>, after_ms: u32) {
    if env.marks.arm_timer() {
        env.set_timer(Timer::Recover, after_ms);
    }
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `last-dot-from-merge`: takes this node's last dot from the merged object.
    pub(super) fn adopt_own_dot(
        env: &mut Env<'_>,
        before: &OwnCopy<'_>,
        merged: Object,
        slot: Option<NodeId>,
    ) -> Merged {
        let mut dots = merged.seen().dots().iter().rev();
        let mine = dots.find(|dot| dot.actor.incarnation == env.incarnation).copied();
        store(env, before, merged, before.record.own.or(mine), slot);
        Merged::Held
    }

    /// `noop-adds-no-hint-target`: adds no hint target if the object is unchanged.
    pub(super) fn skip_unchanged(
        env: &mut Env<'_>,
        before: &OwnCopy<'_>,
        merged: Object,
        slot: Option<NodeId>,
    ) -> Merged {
        if merged != before.record.object || before.record == Record::default() {
            store(env, before, merged, None, slot);
        }
        Merged::Held
    }

    /// `former-owner-stores-no-hint`: a former owner that is addressed as an owner creates no hint,
    /// and so drops the record.
    pub(super) fn omit_hint(
        env: &mut Env<'_>,
        before: &OwnCopy<'_>,
        merged: Object,
        slot: Option<NodeId>,
    ) -> Merged {
        if slot == Some(env.me) && !env.owns(before.key, before.bucket) {
            write(env, before.key, &before.record.object, None);
        } else {
            store(env, before, merged, None, slot);
        }
        Merged::Held
    }

    /// `repair-overwrites`: replaces the local object instead of merging.
    pub(super) fn overwrite(env: &mut Env<'_>, key: &RecordKey, object: &Object) {
        let before = match env.storage.read(key) {
            Stored::Found(before) => before.object,
            Stored::Absent | Stored::Corrupt => Object::new(),
        };
        write(env, key, &before, Some(Record { object: object.clone(), ..Record::default() }));
    }
}
