//! Admission: which peer messages a replica handles, and which writes its disk has space for.

use crate::{
    bucket::SYSTEM_BUCKET,
    env::Env,
    key::{Key, Partition},
    message::{Body, Sender},
    record::Storage,
    requests::{
        limits::MAX_KEY,
        request::{Operation, Refusal, Request, Response},
    },
    rules::Mutant,
    step::FreeSpace,
    versions::object::Object,
};

/// Decides whether a message is handled in this view, and answers those that must look elsewhere.
pub(crate) fn admit<S: Storage>(
    env: &mut Env<'_, S>,
    from: Sender,
    partition: Partition,
    body: &Body,
) -> bool {
    let is_misplaced = |key: &Key| env.view.partitions().of(key) != partition;
    let is_wrong = |key: &Key| key.name.len() > MAX_KEY || is_misplaced(key);
    if partition.0 >= env.view.partitions().count() || body.key().is_some_and(is_wrong) {
        // A peer's fault. Taken in here, the record would stand where no reader looks for it.
        return false;
    }
    if !env.view.is_member(env.me) && !body.is_answer() {
        // This node counts nowhere any more, or not yet. A forwarder is told, and goes elsewhere.
        if let Body::Forward { request, .. } = body {
            let response = Response::Refused(Refusal::NotReady);
            env.send(from.node, partition, Body::ForwardOk { request: *request, response });
        }
        return false;
    }
    // The sender is no member yet, or its disk was given up: what it holds is refused.
    let is_forwarding = matches!(body, Body::Forward { .. } | Body::ForwardOk { .. });
    if !env.view.lists(from.node) && !is_forwarding {
        return false;
    }
    let is_older = env.view.is_fenced(from.view) && body.brings_object();
    if is_older && !env.mutant(Mutant::ReapTakesOlderObjects) {
        // The object may be what a reap round has made certain is nowhere (T1).
        env.send(from.node, partition, Body::Outdated);
        return false;
    }
    true
}

/// Returns whether this node may coordinate a request at this level of free space (H2).
pub(crate) fn has_space_for_request(space: FreeSpace, request: &Request) -> bool {
    let adds_data = match &request.operation {
        Operation::Put { .. } | Operation::Restore { .. } => true,
        Operation::Change { add, .. } => !add.is_empty(),
        Operation::Get | Operation::GetLocal | Operation::Delete { .. } | Operation::AcceptLoss => {
            false
        }
    };
    space == FreeSpace::Ample || !adds_data || is_system(&request.key)
}

/// Returns whether a merge may replace the object `own` by `merged` at this level of free space
/// (H2). A merge that brings no new entry only deletes or cancels, even if it leaves a tombstone.
pub(crate) fn has_space_for_merge(
    space: FreeSpace,
    key: &Key,
    own: &Object,
    merged: &Object,
) -> bool {
    space != FreeSpace::Critical
        || is_system(key)
        || merged.size_hint() < own.size_hint()
        || merged.entries().iter().all(|(dot, _)| own.entry(*dot).is_some())
}

fn is_system(key: &Key) -> bool {
    key.bucket.as_str() == SYSTEM_BUCKET
}
