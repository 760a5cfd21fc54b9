//! The write path of a coordinator: replication, fallbacks and acknowledgements (paper §4.5, §4.6).
//!
//! The coordinator has applied the write to its own replica (`coordinate.rs`). It now syncs that
//! copy and sends the write to the other owners. For each owner that is suspected or does not
//! respond in time, a sloppy write also goes to a fallback, which stores it as a hint. The client
//! gets its reply when W copies are durable, as counted by [`Put`].

use alloc::{boxed::Box, vec::Vec};

use super::{
    Candidates, InFlight,
    timeouts::{back_off, write_timeout_ms},
};
use crate::{
    bucket::{Bucket, Spread},
    id::{NodeId, RequestId},
    key::RecordKey,
    message::{Body, DeltaBody, ReadResult, Sender},
    replica::{
        coordinator::{
            coordinate::Coordinated,
            quorum::write::{Put, WriteDelta},
            reply_to::Caller,
        },
        env::Env,
        own_copy::{self, Merged},
        step::{Effect, SyncToken, Timer},
    },
    requests::validate::Placement,
    ring::view::ViewId,
    versions::{delta::Delta, object::Object},
};

impl InFlight {
    /// Replicates a write that this node has applied to its own replica.
    pub(super) fn start_put(
        &mut self,
        env: &mut Env<'_>,
        Caller { id, reply_to }: Caller,
        placement: Placement<'_>,
        write: Coordinated,
        strict: bool,
    ) {
        let bucket = placement.bucket;
        let mut put = Put::new(placement, write.object, env.view, strict);
        put.delta = write.delta;
        sync_own_copy(env, id, &put);
        mutant!(AckBeforeSync, mutants::skip_sync(env, &mut put));
        mutant!(AckNoopBeforeSync, mutants::skip_sync_of_retry(env, &mut put));

        // A suspected owner is still sent the write, but its fallback is asked without waiting for
        // a timeout.
        send_to_missing(env, id, &put);
        let suspected: Vec<NodeId> =
            put.open_slots().filter(|owner| env.is_suspected(*owner)).collect();
        for owner in suspected {
            ask_fallback(env, id, &mut put, bucket, owner, Candidates::Unsuspected);
        }
        if put.open_slots().next().is_some() {
            env.set_timer(Timer::Fallback(id), write_timeout_ms(env, &put));
        }

        self.puts.insert(id, (reply_to, Box::new(put)));
        self.advance_put(env, id);
    }

    /// Counts the coordinator's own copy after its fsync, unless the put has since restarted in
    /// another view.
    pub(crate) fn own_copy_synced(&mut self, env: &mut Env<'_>, id: RequestId, view: ViewId) {
        let Some((_, put)) = self.puts.get_mut(&id) else { return };
        if put.view == view {
            put.count_own_copy(env.me, env.view);
            self.advance_put(env, id);
        }
    }

    /// Counts a peer's acknowledgement of a put for the slot of the owner `slot`.
    pub(crate) fn put_ok(&mut self, env: &mut Env<'_>, from: Sender, id: RequestId, slot: NodeId) {
        mutant!(AckCountsForOtherWrites, mutants::count_for_covered(self, env, from, id, slot));
        if let Some((_, put)) = self.puts.get_mut(&id) {
            put.count(from, slot, env.view);
            self.advance_put(env, id);
        }
    }

    /// Replies to the client once a put has its quorum. Replication continues after the reply, and
    /// the put ends when every slot is filled (paper §4.5).
    pub(super) fn advance_put(&mut self, env: &mut Env<'_>, id: RequestId) {
        let Some((reply_to, put)) = self.puts.get_mut(&id) else { return };
        self.sizes.set(id, put.bytes(), env.config);

        if !put.replied && put.has_quorum(env.view) {
            put.replied = true;
            let response = put.response(env.me, env.view);
            env.reply(*reply_to, &put.key, response);
            self.replied.push_back(id);
        }

        if put.complete() && put.replied {
            self.end(env, id);
        }
        self.evict_replied(env);
    }

    /// Sends the whole object to an owner that lacks the base of a write's delta, and from now on
    /// to everyone. The fallback timer restarts, because that takes another round trip.
    ///
    /// If the write has ended, the owner gets the stored object as a read repair. Otherwise a slow
    /// owner would refuse one change after another.
    pub(crate) fn resend_whole_object(
        &mut self,
        env: &mut Env<'_>,
        from: NodeId,
        id: RequestId,
        slot: NodeId,
        key: RecordKey,
    ) {
        if let Some((_, put)) = self.puts.get_mut(&id) {
            put.delta = None;
            send_put(env, from, slot, id, put);
            if put.open_slots().any(|owner| owner == from) {
                env.set_timer(Timer::Fallback(id), write_timeout_ms(env, put));
            }
        } else if env.bucket(&key).is_some_and(|of| env.view.owns(from, key.partition, of.n))
            && let ReadResult::Found(object) = own_copy::read_result(env, &key)
        {
            env.send(from, key.partition, Body::Repair { key: key.key, object });
        }
    }

    /// Counts a handoff acknowledgement for every in-flight write that the handed-off object
    /// includes. Otherwise a reap round could end those writes before the owner's `PutOk` arrives.
    pub(crate) fn count_handoff_ack(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        key: &RecordKey,
        held: &Object,
    ) {
        let is_included = |put: &Put| put.key == *key && includes(env, held, put);
        let included = self.puts.iter().filter(|(_, (_, put))| is_included(put));
        for id in included.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.put_ok(env, from, id, from.node);
        }
    }
}

/// Requests an fsync, after which the coordinator's own copy counts. This is needed even if the
/// write changed nothing, because an earlier attempt may not be durable yet (D1).
fn sync_own_copy(env: &mut Env<'_>, id: RequestId, put: &Put) {
    env.effects.push(Effect::Sync(SyncToken::Coordinated(id, put.view)));
}

/// Sends the write to the owners that still need it.
pub(super) fn send_to_missing(env: &mut Env<'_>, id: RequestId, put: &Put) {
    let me = env.me;
    for node in put.missing().filter(|node| *node != me) {
        send_put(env, node, node, id, put);
    }
}

/// Sends a write to one replica. An owner gets the write's delta if it has one, because it usually
/// has the base. A fallback always gets the whole object.
fn send_put(env: &mut Env<'_>, to: NodeId, slot: NodeId, request: RequestId, put: &Put) {
    let key = put.key.key.clone();
    let body = match &put.delta {
        Some(WriteDelta::Change(change)) if to == slot => {
            DeltaBody::Change { request, slot, key, change: change.clone() }.into()
        }
        Some(WriteDelta::Unseen(seen)) if to == slot => {
            DeltaBody::Put { request, slot, key, delta: Delta::new(&put.object, seen) }.into()
        }
        Some(_) | None => Body::Put { request, slot, key, object: put.object.clone() },
    };
    env.send(to, put.key.partition, body);
}

/// Tries another fallback for each slot that still needs one. If none is left, retransmits the
/// write with exponential backoff, in case a message was lost.
pub(super) fn handle_timeout(env: &mut Env<'_>, id: RequestId, put: &mut Put) {
    let Some(bucket) = env.bucket(&put.key) else { return };
    // Retry the own copy if the disk was full. A former member does not, because it may have
    // reported that it holds no data (H3).
    if put.lacks_own_copy && !put.replied && env.view.is_member(env.me) {
        merge_again(env, id, put, bucket);
    }

    let mut has_new_fallback = false;
    for owner in put.slots_needing_fallback(env.view) {
        if owner != env.me && !put.acked_in_other_view(owner) {
            env.report_silence(owner);
        }
        // The coordinator's own slot needs a fallback only if its disk is full.
        if owner != env.me || put.lacks_own_copy {
            has_new_fallback |= ask_fallback(env, id, put, bucket, owner, Candidates::Any);
        }
    }

    let timeout_ms = write_timeout_ms(env, put);
    if has_new_fallback {
        return env.set_timer(Timer::Fallback(id), timeout_ms);
    }

    let pause_ms = back_off(env, timeout_ms, &mut put.backoff_exponent);
    if !put.replied {
        // This also retries the owners that acknowledged a strict write in another view (L2).
        retransmit(env, id, put);
        env.set_timer(Timer::Fallback(id), pause_ms);
    }
}

/// Sends the write to the next fallback for `owner`, and returns whether there was one. The
/// fallback may be the coordinator itself.
fn ask_fallback(
    env: &mut Env<'_>,
    id: RequestId,
    put: &mut Put,
    bucket: &Bucket,
    owner: NodeId,
    candidates: Candidates,
) -> bool {
    if put.is_strict() || !env.config.fallbacks {
        return false;
    }

    let fallbacks = env.fallbacks(put.key.partition, bucket.n);
    let free = || fallbacks.iter().copied().filter(|node| put.is_free(*node, owner));
    // If replicas are spread over zones, prefer a fallback in the unresponsive owner's zone (Q3).
    let is_near = |node: &NodeId| {
        bucket.spread == Spread::Zone && env.view.zone(*node) == env.view.zone(owner)
    };
    let near = Candidates::Unsuspected.first(env, free().filter(is_near));
    let Some(node) = near.or_else(|| candidates.first(env, free())) else { return false };

    put.add_fallback(owner, node);
    if node != env.me {
        send_put(env, node, owner, id, put);
    } else if put.is_durable_here() {
        put.count_own_copy(env.me, env.view);
    }
    true
}

/// Retransmits the write to the owners and fallbacks that have not acknowledged it. An owner's late
/// acknowledgement frees its fallback for another slot.
pub(super) fn retransmit(env: &mut Env<'_>, id: RequestId, put: &Put) {
    send_to_missing(env, id, put);
    mutant!(FallbackAskedOnce, return);
    let replaced = put.replaced_owners().map(|owner| (owner, owner)).collect::<Vec<_>>();
    for (owner, node) in replaced.into_iter().chain(put.silent_fallbacks(env.view)) {
        if node != env.me {
            send_put(env, node, owner, id, put);
        }
    }
}

/// Discards a write's acknowledgements in a new view, and stores the coordinator's own copy again.
pub(super) fn restart(env: &mut Env<'_>, id: RequestId, put: &mut Put, bucket: &Bucket) {
    mutant!(LocalAckOutlivesView, if mutants::keep_own_copy(env, put, bucket) => return);
    put.restart(env.view, bucket);
    merge_again(env, id, put, bucket);
}

/// Merges the write into the local replica again, as every other owner does after a view change.
/// The record may since have been corrupted and repaired from replicas that never saw the write
/// (W1). A strict write skips this at a non-owner, whose copy does not count.
fn merge_again(env: &mut Env<'_>, id: RequestId, put: &mut Put, bucket: &Bucket) {
    put.lacks_own_copy = false;
    if put.is_strict() && !env.owns(&put.key, bucket) {
        return;
    }
    match own_copy::merge(env, &put.key, &put.object, None) {
        Merged::Held => {
            sync_own_copy(env, id, put);
            mutant!(AckBeforeSync, mutants::skip_sync(env, put));
        }
        Merged::NoSpace => put.lacks_own_copy = true,
        Merged::UnknownBucket => {}
    }
}

/// Whether a copy of the put's key includes the put's object.
pub(super) fn includes(env: &Env<'_>, copy: &Object, put: &Put) -> bool {
    let merged = |bucket| copy.merge(&put.object, env.merge_policy(bucket));
    env.bucket(&put.key).is_some_and(|bucket| merged(bucket) == *copy)
}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `ack-before-sync`: withdraws the fsync that was just requested, and counts the own copy.
    pub(super) fn skip_sync(env: &mut Env<'_>, put: &mut Put) {
        env.effects.pop();
        put.count_own_copy(env.me, env.view);
    }

    /// `ack-noop-before-sync`: skips the fsync of a cart operation that changed nothing, and so
    /// took no dot.
    pub(super) fn skip_sync_of_retry(env: &mut Env<'_>, put: &mut Put) {
        if matches!(&put.delta, Some(WriteDelta::Change(of)) if of.written.seen().is_empty()) {
            skip_sync(env, put);
        }
    }

    /// `local-ack-outlives-view`: restarts a write whose own copy is durable without merging it
    /// again. Returns whether it did.
    pub(super) fn keep_own_copy(env: &Env<'_>, put: &mut Put, bucket: &Bucket) -> bool {
        let is_durable = put.is_durable_here();
        if is_durable {
            put.restart(env.view, bucket);
            put.count_own_copy(env.me, env.view);
        }
        is_durable
    }

    /// `ack-counts-for-other-writes`: also counts an acknowledgement for the key's other writes
    /// whose vector clocks this write covers.
    pub(super) fn count_for_covered(
        in_flight: &mut InFlight,
        env: &mut Env<'_>,
        from: Sender,
        id: RequestId,
        slot: NodeId,
    ) {
        let Some((_, held)) = in_flight.puts.get(&id) else { return };
        let is_covered =
            |put: &Put| put.key == held.key && held.object.seen().includes(put.object.seen());
        let puts = in_flight.puts.iter();
        let covered = puts.filter(|(other, (_, put))| **other != id && is_covered(put));
        for other in covered.map(|(other, _)| *other).collect::<Vec<_>>() {
            if let Some((_, put)) = in_flight.puts.get_mut(&other) {
                put.count(from, slot, env.view);
                in_flight.advance_put(env, other);
            }
        }
    }
}
