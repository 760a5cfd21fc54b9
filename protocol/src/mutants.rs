//! Mutants: the deliberately broken variants of the protocol that need more than one line.
//!
//! Only a build with the feature `mutants` has this file. Each function asks for its mutants
//! itself, and says by its result whether one of them has taken over.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    env::Env,
    id::{NodeId, RequestId},
    key::RecordKey,
    message::Sender,
    record::{Record, Storage, Stored},
    records::{self, OwnCopy},
    requests::put::Put,
    rules::Mutant,
    versions::{
        object::{Digest, Object},
        version::{Actor, Dot},
    },
};

/// Wrong dots: one counter for all keys of a node (V2), or one for each key that starts again where
/// the record was forgotten, or goes on after a restart (V1).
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

/// A coordinator's write of which the trees do not hear (V5).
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

/// Wrong merges: `own` comes along with the object (V1), what did not change is not owed again, and
/// what addresses a former owner is owed to nobody (H1). Returns whether the record changed.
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
        // A record that is owed to nobody and not owned here is dropped.
        records::write(env, key, &record.object, None);
        return Some(true);
    }
    None
}

/// Wrong read repair: the sent object replaces the own one (V5).
pub(crate) fn repair<S: Storage>(env: &mut Env<'_, S>, key: &RecordKey, object: &Object) -> bool {
    let overwrites = env.mutant(Mutant::RepairOverwrites);
    if overwrites {
        let before = match env.storage.read(key) {
            Stored::Found(before) => before.object,
            Stored::Absent | Stored::Damaged => Object::new(),
        };
        let record = Record { object: object.clone(), ..Record::default() };
        records::write(env, key, &before, Some(record));
    }
    overwrites
}

/// Wrong acknowledgements of hints: any of them drops the record (H1), or the first owner's does
/// (H3).
pub(crate) fn drops_hint<S: Storage>(
    env: &Env<'_, S>,
    from: Sender,
    key: &RecordKey,
    record: &Record,
    (digest, is_owner): (Digest, bool),
) -> bool {
    if env.mutant(Mutant::DeleteHintUnconditionally) {
        return true;
    }
    let n = env.bucket(key).map_or(0, |bucket| bucket.n);
    let is_in_view = from.view == env.view.id() && env.view.owns(from.node, key.partition, n);
    let first = if is_owner && is_in_view {
        env.mutant(Mutant::DropAfterFirstOwnerAcks)
    } else {
        env.mutant(Mutant::AnySettles)
    };
    first && record.object.digest(&key.key) == digest
}

/// `ack-counts-for-covered`: the other writes of the key that had seen no more than this one.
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
