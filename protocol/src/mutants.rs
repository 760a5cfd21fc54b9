//! Mutants: the deliberately broken variants of the protocol that need more than one line.
//!
//! This module is compiled only with the `mutants` feature. Most functions check whether their
//! mutants are enabled, and their result tells the caller whether to skip the correct code.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    env::Env,
    id::{NodeId, RequestId},
    key::RecordKey,
    record::{Record, Storage, Stored},
    records::{self, OwnCopy},
    requests::put::Put,
    rules::Mutant,
    versions::{
        object::Object,
        version::{Actor, Dot},
    },
};

/// Allocates a dot incorrectly: from a node-wide counter (V2), or from a per-key counter that
/// resets when the record is dropped or continues after a restart (V1).
pub(crate) fn next_dot<S>(env: &Env<'_, S>, opened: &mut u64, own: Option<Dot>) -> Option<Dot> {
    let actor = Actor { incarnation: env.incarnation, n: 0 };
    if env.mutant(Mutant::NodeWideCounter) {
        *opened += 1;
        return Some(Dot { actor, counter: *opened });
    }
    if env.mutant(Mutant::CounterPerKey) {
        return Some(Dot { actor, counter: own.map_or(0, |own| own.counter) + 1 });
    }
    let extended = own.filter(|_| env.mutant(Mutant::ExtendAfterRestart));
    extended.map(|own| Dot { actor: own.actor, counter: own.counter + 1 })
}

/// Stores a coordinator's write without updating the Merkle trees (V5).
pub(crate) fn store_beside_trees<S: Storage>(
    env: &mut Env<'_, S>,
    before: &OwnCopy<'_>,
    object: Object,
    own: Option<Dot>,
) {
    let trees = env.trees.clone();
    records::store(env, before, object, own, None);
    *env.trees = trees;
}

/// Merges incorrectly: derives `own` from the merged object (V1), adds no hint target if the object
/// is unchanged, or creates no hint at a former owner (H1). Returns whether the record changed, or
/// `None` if no mutant applies.
pub(crate) fn merge<S: Storage>(
    env: &mut Env<'_, S>,
    before: &OwnCopy<'_>,
    merged: &Object,
    slot: Option<NodeId>,
) -> Option<bool> {
    let OwnCopy { key, bucket, record } = before;
    if env.mutant(Mutant::ExtendOwnFromMerge) {
        let mut dots = merged.seen().dots().iter().rev();
        let mine = dots.find(|dot| dot.actor.incarnation == env.incarnation).copied();
        return Some(records::store(env, before, merged.clone(), record.own.or(mine), slot));
    }
    let is_unchanged = *merged == record.object && *record != Record::default();
    if is_unchanged && env.mutant(Mutant::OwedLeftWhenUnchanged) {
        return Some(false);
    }
    let is_former_owner = slot == Some(env.me) && !env.owns(key, bucket);
    if is_former_owner && env.mutant(Mutant::OwnerAddressOwesNobody) {
        // A non-owner drops a record that has no hint targets.
        records::write(env, key, &record.object, None);
        return Some(true);
    }
    None
}

/// Makes read repair overwrite the local object (V5). Returns whether the mutant is enabled.
pub(crate) fn repair<S: Storage>(env: &mut Env<'_, S>, key: &RecordKey, object: &Object) -> bool {
    let overwrites = env.mutant(Mutant::RepairOverwrites);
    if overwrites {
        let before = match env.storage.read(key) {
            Stored::Found(before) => before.object,
            Stored::Absent | Stored::Corrupt => Object::new(),
        };
        let record = Record { object: object.clone(), ..Record::default() };
        records::write(env, key, &before, Some(record));
    }
    overwrites
}

/// Drops a hint instead of handing it off: at a removed node (H3), or if one of its targets is
/// suspected (H2). Returns whether it did.
pub(crate) fn discards_hint<S: Storage>(
    env: &mut Env<'_, S>,
    key: &RecordKey,
    record: &Record,
    targets: &[NodeId],
) -> bool {
    let discards = (env.mutant(Mutant::RemovedNodeDiscards) && !env.view.is_member(env.me))
        || (env.mutant(Mutant::ExpireHints) && targets.iter().any(|to| env.is_suspected(*to)));
    if discards {
        records::write(env, key, &record.object, None);
    }
    discards
}

/// For `ack-counts-for-covered`: returns the key's other in-flight writes whose version vectors
/// this write covers.
pub(crate) fn covered_writes<S, R>(
    env: &Env<'_, S>,
    puts: &BTreeMap<RequestId, (R, Put)>,
    id: RequestId,
) -> Vec<RequestId> {
    let Some((_, held)) = puts.get(&id).filter(|_| env.mutant(Mutant::AckCountsForCovered)) else {
        return Vec::new();
    };
    let is_held = |put: &Put| put.key == held.key && held.object.seen().includes(put.object.seen());
    let others = puts.iter().filter(|(other, (_, put))| **other != id && is_held(put));
    others.map(|(other, _)| *other).collect()
}
