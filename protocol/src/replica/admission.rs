//! Admission: which peer messages a replica handles, and which writes its disk has space for.

use crate::{
    bucket::{Bucket, SYSTEM_BUCKET},
    key::{Key, Partition, RecordKey},
    limits::MAX_KEY,
    message::{Body, Sender},
    replica::{env::Env, step::FreeSpace},
    requests::request::{Operation, Refusal, Request, Response},
    versions::object::Object,
};

/// Returns whether to handle a message in this view. Notifies the sender if it should retry at
/// another node or in a newer view.
pub(crate) fn admit(env: &mut Env<'_>, from: Sender, partition: Partition, body: &Body) -> bool {
    let is_wrong = |key: &Key| !belongs_to(env, partition, key);
    if partition.0 >= env.view.partitions().count() || body.key().is_some_and(is_wrong) {
        // The peer is faulty. Storing this record would put it where no read can find it.
        return false;
    }

    if !env.view.is_member(env.me) && !body.is_response() {
        // This node is not a member. Refuse forwarded requests explicitly, so that they are retried
        // elsewhere.
        if let Body::Forward { request, .. } = body {
            let response = Response::Refused(Refusal::NotReady);
            env.send(from.node, partition, Body::ForwardOk { request: *request, response });
        }
        return false;
    }

    // Reject data from a sender that has not joined yet or whose disk was declared lost.
    let is_forwarding = matches!(body, Body::Forward { .. } | Body::ForwardOk { .. });
    if !env.view.lists(from.node) && !is_forwarding {
        return false;
    }

    // A peer in an older view must not take a purged record for "not found" (T1).
    let is_deleted = body.key().is_some_and(|key| env.view.is_deleted(&key.bucket));
    mutant!(DeletedBucketServes, let is_deleted = false);
    if is_deleted && !is_forwarding {
        env.send(from.node, partition, Body::Outdated);
        return false;
    }

    if env.view.is_fenced(from.view) && body.carries_object() {
        mutant!(ReapWithoutFence, return true);
        // The object predates a reap round and could resurrect deleted data (T1).
        env.send(from.node, partition, Body::Outdated);
        return false;
    }
    true
}

/// Returns whether to compare or merge one of a peer's offers, as [`admit`] does for a message
/// about a single key.
pub(crate) fn accepts_offer(env: &Env<'_>, key: &RecordKey) -> bool {
    let is_served = |bucket: &Bucket| {
        mutant!(DeletedBucketServes, return true);
        !bucket.is_deleted()
    };
    belongs_to(env, key.partition, &key.key) && env.bucket(key).is_some_and(is_served)
}

fn belongs_to(env: &Env<'_>, partition: Partition, key: &Key) -> bool {
    key.name.len() <= MAX_KEY && env.view.partitions().of(key) == partition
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{bucket::BucketName, id::PutId};

    #[test]
    fn full_disk_accepts_puts_only_to_the_system_bucket() {
        let accepts = |bucket| {
            let key = Key::new(BucketName::new(bucket).expect("a valid name"), *b"k");
            let value = [1].into();
            let operation = Operation::Put { context: None, put_id: PutId(1), time_us: 0, value };
            let request = Request { key, operation, quorum: None, strict: true, timeout_ms: 1 };
            has_space_for_request(FreeSpace::Critical, &request)
        };
        assert!(accepts(SYSTEM_BUCKET));
        assert!(!accepts("default"));
    }
}
