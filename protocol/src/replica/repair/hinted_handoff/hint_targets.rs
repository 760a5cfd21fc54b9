//! Hint targets: the owners to which a non-owner must still hand off a record (rules H1, Q3).

use alloc::vec::Vec;

use crate::{
    bucket::{Bucket, Spread},
    id::NodeId,
    key::RecordKey,
    record::{HintTargets, Record},
    replica::env::Env,
};

/// Returns a record's hint targets after a local write, or `None` at an owner. A non-owner keeps
/// the previous targets and adds `slot`, the owner that it stands in for. It adds all owners if
/// `slot` is absent, is not an owner, or is in another zone of a bucket that spreads over zones.
pub(crate) fn after_write(
    env: &Env<'_>,
    key: &RecordKey,
    bucket: &Bucket,
    before: &Record,
    slot: Option<NodeId>,
) -> Option<HintTargets> {
    let view = env.view;
    let n = bucket.n;
    if view.owns(env.me, key.partition, n) {
        return None;
    }

    let is_new = *before == Record::default();
    let mut owners = if is_new { Vec::new() } else { at_non_owner(env, key, n, before) };

    // If only an owner in another zone were the target, handoff could leave this zone without a
    // copy (Q3).
    let is_settled_by_one = |owner: &NodeId| {
        mutant!(CrossZoneHintTargetsOne, return true);
        bucket.spread == Spread::Node || view.zone(*owner) == view.zone(env.me)
    };
    if let Some(owner) = slot
        && view.owns(owner, key.partition, n)
        && is_settled_by_one(&owner)
    {
        owners.push(owner);
    } else {
        owners.extend(view.all_owners(key.partition, n));
    }
    HintTargets::new(view.id(), owners)
}

/// Returns a record's hint targets in the current view. An owner's record has none.
pub(crate) fn current(
    env: &Env<'_>,
    key: &RecordKey,
    bucket: &Bucket,
    record: &Record,
) -> Vec<NodeId> {
    if env.owns(key, bucket) { Vec::new() } else { at_non_owner(env, key, bucket.n, record) }
}

/// Returns the hint targets of a record that this node does not own. Targets set in another view
/// expand to all current owners. So do missing targets, which mean that this node stored the record
/// as an owner in an earlier view.
pub(crate) fn at_non_owner(env: &Env<'_>, key: &RecordKey, n: u8, record: &Record) -> Vec<NodeId> {
    let is_current = |targets: &&HintTargets| {
        mutant!(HintTargetsOutliveView, return true);
        targets.view == env.view.id()
    };
    match record.hint_targets.as_ref().filter(is_current) {
        Some(targets) => targets.owners.to_vec(),
        None => env.view.all_owners(key.partition, n).collect(),
    }
}
