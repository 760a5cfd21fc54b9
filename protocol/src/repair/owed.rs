//! Hint targets: the owners to which a non-owner must still hand off a record (rules H1, Q3).

use alloc::vec::Vec;

use crate::{
    bucket::{Bucket, Spread},
    env::Env,
    id::NodeId,
    key::RecordKey,
    record::{Owed, Record},
    rules::Mutant,
};

/// Whom a record is owed to after this node has taken something in: nobody at an owner. Elsewhere
/// it is owed, beside those of before, to the owner whose slot the sender addressed, or to all
/// owners if there was none or if the slot was this node's own.
pub(crate) fn after<S>(
    env: &Env<'_, S>,
    key: &RecordKey,
    bucket: &Bucket,
    before: &Record,
    slot: Option<NodeId>,
) -> Option<Owed> {
    let view = env.view;
    let n = bucket.n;
    if view.owns(env.me, key.partition, n) {
        return None;
    }
    let is_new = *before == Record::default();
    let mut owners = if is_new { Vec::new() } else { elsewhere(env, key, n, before) };
    // An owner in another zone may drop its copy, and this one's zone would be left without any
    // (Q3).
    let is_settled_by_one = |owner: &NodeId| {
        bucket.spread == Spread::Node
            || view.zone(*owner) == view.zone(env.me)
            || env.mutant(Mutant::CrossZoneHintOwesOne)
    };
    let owns = |owner: &NodeId| view.owns(*owner, key.partition, n);
    match slot.filter(|owner| owns(owner) && is_settled_by_one(owner)) {
        Some(owner) => owners.push(owner),
        None => owners.extend(view.all_owners(key.partition, n)),
    }
    Owed::new(view.id(), owners)
}

/// Whom a record is owed to in the present view: nobody at an owner.
pub(crate) fn now<S>(
    env: &Env<'_, S>,
    key: &RecordKey,
    bucket: &Bucket,
    record: &Record,
) -> Vec<NodeId> {
    if env.owns(key, bucket) { Vec::new() } else { elsewhere(env, key, bucket.n, record) }
}

/// The same at a node that owns no copy. What was counted in another view reads as all owners of
/// the present one. So does a record that is owed to nobody: only an owner's is, so it is from
/// another view.
pub(crate) fn elsewhere<S>(
    env: &Env<'_, S>,
    key: &RecordKey,
    n: u8,
    record: &Record,
) -> Vec<NodeId> {
    let holds = |owed: &&Owed| owed.view == env.view.id() || env.mutant(Mutant::OwedWithoutView);
    match record.owed.as_ref().filter(holds) {
        Some(owed) => owed.owners.to_vec(),
        None => env.view.all_owners(key.partition, n).collect(),
    }
}
