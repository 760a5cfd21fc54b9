//! The read path of a coordinator: queries, fallbacks and read repair (paper §4.5, §5).
//!
//! The coordinator reads its own replica and queries the other owners. If all are healthy, it
//! usually queries only as many as the quorum needs, and *defers* the rest until two responses
//! differ or one is late. For each owner that is suspected or does not respond in time, a sloppy
//! read also queries a fallback. The client gets the merge of R responses, as counted by [`Get`].
//! When the read ends, the stale owners are sent the merge of all responses.
//!
//! Replicas nearly always agree. Unless the object is small, a query therefore has the digest of
//! the coordinator's copy, and only a replica that differs sends its own (a *digest read*).

use alloc::{boxed::Box, vec::Vec};

use super::{
    Candidates, InFlight,
    timeouts::{back_off, early_read_timeout_ms, owner_wait_ms, read_timeout_ms},
};
use crate::{
    bucket::Bucket,
    id::{NodeId, RequestId},
    message::{Body, DeltaBody, ReadResult, Sender},
    replica::{
        coordinator::{
            quorum::read::{Get, Nodes},
            reply_to::Caller,
        },
        env::Env,
        own_copy,
        step::Timer,
    },
    requests::{request::Response, validate::Placement},
    versions::{
        delta::Delta,
        object::{Digest, Object},
    },
    wire_version::DIGEST_READ_VERSION,
};

impl InFlight {
    /// Reads the local replica and queries the others.
    pub(super) fn start_get(
        &mut self,
        env: &mut Env<'_>,
        Caller { id, reply_to }: Caller,
        placement: Placement<'_>,
        strict: bool,
        timeout_ms: u32,
    ) {
        let bucket = placement.bucket;
        let mut get = Get::new(placement, env.view, strict, reply_to.is_peer());
        count_own_copy(env, &mut get);
        mutant!(ReadsShareAnswers, self.gets.values().for_each(|(_, other)| get.share(other)));

        if may_defer_owners(env, id, &get, bucket.n) {
            get.defer_owners(env, bucket);
        }
        let silent = ask_missing_owners(env, id, &get);
        for owner in &silent {
            if env.is_suspected(*owner) {
                ask_fallback(env, id, &mut get, bucket, Candidates::Unsuspected);
            }
        }
        if !silent.is_empty() {
            let early_ms = early_read_timeout_ms(env, &get);
            get.has_early_timer = early_ms.is_some();
            let after_ms = early_ms.unwrap_or_else(|| read_timeout_ms(env, &get));
            env.set_timer(Timer::Fallback(id), after_ms);
        }

        // Fallbacks may complete the quorum without having the data, so owners get some time to
        // respond (Q4).
        if get.is_degraded(env, bucket) {
            get.awaits_owners = true;
            env.set_timer(Timer::OwnerWait(id), owner_wait_ms(env, &get, timeout_ms));
        }

        self.gets.insert(id, (reply_to, Box::new(get)));
        self.advance_get(env, id);
    }

    /// Counts a peer's response to a get.
    pub(crate) fn get_ok(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        id: RequestId,
        result: ReadResult,
    ) {
        if let Some((_, get)) = self.gets.get_mut(&id) {
            get.count(from.node, result, from.view);
            self.advance_get(env, id);
        }
    }

    /// Counts a peer's delta response to a get.
    pub(crate) fn get_delta_ok(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        id: RequestId,
        delta: &Delta,
    ) {
        if let Some((_, get)) = self.gets.get_mut(&id) {
            get.count_delta(from.node, delta, from.view);
            self.advance_get(env, id);
        }
    }

    /// Counts a peer's response that its replica has `digest`.
    pub(crate) fn get_equal(
        &mut self,
        env: &mut Env<'_>,
        from: Sender,
        id: RequestId,
        digest: Digest,
    ) {
        if let Some((_, get)) = self.gets.get_mut(&id) {
            get.count_equal(from.node, digest, from.view);
            self.advance_get(env, id);
        }
    }

    /// Replies to the client once a get has its quorum and need not wait for an owner (Q4), and
    /// ends the get when every queried owner has responded.
    pub(super) fn advance_get(&mut self, env: &mut Env<'_>, id: RequestId) {
        let Some((reply_to, get)) = self.gets.get_mut(&id) else { return };
        // Count the size twice: once for the replicas' objects and once for the client's response.
        self.sizes.set(id, 2 * get.bytes(), env.config);
        let Some(bucket) = env.bucket(&get.key) else { return };

        if get.needs_deferred() {
            ask_deferred_owners(env, id, get);
        }

        if !get.replied && get.has_quorum() && !get.must_wait(env, bucket) {
            get.replied = true;
            let response = get.response(env, bucket);
            env.reply(*reply_to, &get.key, response);
            cancel_owner_wait(env, id, get);
            self.replied.push_back(id);
        }

        if get.complete() && get.replied {
            self.end(env, id);
        }
        self.evict_replied(env);
    }

    /// Ends a sloppy read's wait for its owners, so that any R responses suffice (Q4).
    pub(crate) fn end_owner_wait(&mut self, env: &mut Env<'_>, id: RequestId) {
        if let Some((_, get)) = self.gets.get_mut(&id) {
            get.awaits_owners = false;
            self.advance_get(env, id);
        }
    }

    /// Replies to the reads that have waited only for an owner whose connection has now closed.
    pub(crate) fn advance_waiting_gets(&mut self, env: &mut Env<'_>) {
        let waiting = self.gets.iter().filter(|(_, (_, get))| get.awaits_owners);
        for id in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.advance_get(env, id);
        }
    }

    /// Relays an owner's result for a sloppy read that this node forwarded and, after a timeout,
    /// coordinates itself. The owner may be late only because it waited for the others (Q4), and
    /// may reach nodes that this one cannot.
    pub(crate) fn relay_late_read(&mut self, env: &mut Env<'_>, id: RequestId, response: Response) {
        let Some((reply_to, get)) = self.gets.get(&id) else { return };
        if !get.replied && !get.is_strict() && matches!(response, Response::Found { .. }) {
            env.reply(*reply_to, &get.key, response);
            self.abandon_read(env, id);
        }
    }

    /// Cancels a read without replying.
    pub(crate) fn abandon_read(&mut self, env: &mut Env<'_>, id: RequestId) {
        if let Some((_, mut get)) = self.gets.remove(&id) {
            cancel_owner_wait(env, id, &mut get);
            self.release(env, id);
        }
    }
}

/// Counts the local replica as a response to a read.
pub(super) fn count_own_copy(env: &mut Env<'_>, get: &mut Get) {
    let result = own_copy::read_result(env, &get.key);
    if let ReadResult::Found(own) = &result
        && own.size_hint() >= env.config.digest_read_bytes
        && !gains_from_delta(env, own)
        && env.view.wire_version() >= DIGEST_READ_VERSION
    {
        get.compare_with(own, env.storage.digest(&get.key, own));
    }
    get.count(env.me, result, env.view.id());
}

/// Returns whether an object is large without its cancelled ids, which a delta never omits.
fn gains_from_delta(env: &Env<'_>, object: &Object) -> bool {
    object.size_hint() - size_of_val(object.cancelled()) >= env.config.large_object_bytes
}

/// Returns whether a read may initially query only a quorum of owners. The coordinator must be an
/// owner, the view must not be joint, and all owners must be unsuspected. Owners in other zones
/// must have been measured; until then all are queried, so that the fastest responses count.
fn may_defer_owners(env: &Env<'_>, id: RequestId, get: &Get, n: u8) -> bool {
    // A sample of the reads queries all owners, so that read repair reaches each of them. Drivers
    // allocate request numbers in strides, which would bias a plain modulo.
    let hash = (id.number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize;
    let is_sampled = hash.checked_rem(env.config.read_all_one_in) == Some(0);
    if is_sampled || env.view.next().is_some() {
        return false;
    }
    let owners = env.view.owners(get.key.partition, n);
    let zone = env.view.zone(env.me);
    let has_distance =
        |owner: &NodeId| env.latencies.contains_key(owner) || env.view.zone(*owner) == zone;
    owners.contains(&env.me)
        && owners.iter().all(|owner| !env.is_suspected(*owner) && has_distance(owner))
}

/// Queries the owners that have not responded, and returns them.
pub(super) fn ask_missing_owners(env: &mut Env<'_>, id: RequestId, get: &Get) -> Nodes {
    let silent: Nodes = get.missing_owners().filter(|owner| *owner != env.me).collect();
    for owner in &silent {
        send_get(env, *owner, id, get);
    }
    silent
}

/// Queries a read's deferred owners and restarts the fallback timer for them. Returns whether there
/// were any.
fn ask_deferred_owners(env: &mut Env<'_>, id: RequestId, get: &mut Get) -> bool {
    let deferred = get.take_deferred();
    if !deferred.is_empty() {
        deferred.iter().for_each(|owner| send_get(env, *owner, id, get));
        env.set_timer(Timer::Fallback(id), read_timeout_ms(env, get));
    }
    !deferred.is_empty()
}

/// Queries one replica. For a large object, it asks only for what the responses so far lack.
fn send_get(env: &mut Env<'_>, to: NodeId, id: RequestId, get: &Get) {
    let request = id;
    let key = get.key.key.clone();
    let body = if get.objects().any(|object| gains_from_delta(env, object)) {
        DeltaBody::Get { request, key, seen: get.seen() }.into()
    } else if let Some(digest) = get.digest() {
        DeltaBody::GetIfDifferent { request, key, digest }.into()
    } else {
        Body::Get { request, key }
    };
    env.send(to, get.key.partition, body);
}

/// Queries the deferred owners, or else a fallback for each unresponsive owner. If no fallback is
/// left, retransmits the read with exponential backoff, in case a message was lost.
pub(super) fn handle_timeout(env: &mut Env<'_>, id: RequestId, get: &mut Get) {
    let Some(bucket) = env.bucket(&get.key) else { return };
    let silent: Vec<NodeId> = get.missing_owners().collect();
    let is_early = get.has_early_timer;
    let has_asked_deferred = ask_deferred_owners(env, id, get);
    if is_early {
        // The silent owners still have time, so nobody is suspected and no fallback is queried.
        return;
    }

    let mut has_new_fallback = false;
    for owner in silent {
        if !get.may_have_responded(env.view.id()) {
            env.report_silence(owner);
        }
        // A get that has its quorum queries no more fallbacks, so its message count is independent
        // of the cluster size.
        if !has_asked_deferred && !get.has_quorum() {
            has_new_fallback |= ask_fallback(env, id, get, bucket, Candidates::Any);
        }
    }

    let mut pause_ms = read_timeout_ms(env, get);
    let mut awaits_response = has_new_fallback;
    if !get.replied && !has_asked_deferred {
        if !has_new_fallback {
            pause_ms = back_off(env, pause_ms, &mut get.backoff_exponent);
            let has_silent_fallback = get.silent_fallbacks().next().is_some();
            mutant!(ReadAsksFallbackOnce, let has_silent_fallback = false);
            if has_silent_fallback {
                ask_silent_fallbacks(env, id, get);
                awaits_response = true;
            }
        }
        // An owner's response may have been discarded because of a view mismatch (L2) or a reap
        // round (T1).
        awaits_response |= !ask_missing_owners(env, id, get).is_empty();
    }

    if awaits_response {
        env.set_timer(Timer::Fallback(id), pause_ms);
    }
}

/// Queries the next fallback in place of an unresponsive owner, and returns whether there was one.
fn ask_fallback(
    env: &mut Env<'_>,
    id: RequestId,
    get: &mut Get,
    bucket: &Bucket,
    candidates: Candidates,
) -> bool {
    // A fallback's "not found" proves nothing, so a strict read must not count it (Q2).
    let is_strict = get.is_strict();
    mutant!(FallbackNotfoundCounts, let is_strict = false);
    if is_strict || !env.config.fallbacks {
        return false;
    }

    let fallbacks = env.fallbacks(get.key.partition, bucket.n);
    let free = fallbacks.iter().copied().filter(|node| !get.fallbacks().contains(node));
    let Some(node) = candidates.first(env, free) else { return false };

    get.add_fallback(node);
    if node == env.me {
        count_own_copy(env, get);
    } else {
        send_get(env, node, id, get);
    }
    true
}

/// Retransmits a read to the fallbacks that have not responded.
pub(super) fn ask_silent_fallbacks(env: &mut Env<'_>, id: RequestId, get: &Get) {
    for fallback in get.silent_fallbacks() {
        if fallback != env.me {
            send_get(env, fallback, id, get);
        }
    }
}

/// Cancels the timer of a read's wait for owners, if it is running.
pub(super) fn cancel_owner_wait(env: &mut Env<'_>, id: RequestId, get: &mut Get) {
    if core::mem::take(&mut get.awaits_owners) {
        env.cancel_timer(Timer::OwnerWait(id));
    }
}

/// Read repair: updates the stale owners, including this node, with the merge of all responses.
pub(super) fn repair_stale_owners(env: &mut Env<'_>, get: &Get, bucket: &Bucket) {
    if !env.config.read_repair {
        return;
    }
    let (merged, stale) = get.merged_and_stale_owners(env.merge_policy(bucket));
    for owner in stale {
        if owner == env.me {
            // A former owner may have reported that it holds no data, and must store no more (H3).
            if env.owns(&get.key, bucket) {
                own_copy::merge(env, &get.key, &merged, None);
            }
        } else {
            let key = get.key.key.clone();
            let is_large = merged.size_hint() >= env.config.large_object_bytes;
            let body = if is_large && let Some(seen) = get.seen_by(owner) {
                DeltaBody::Repair { key, delta: Delta::new(&merged, seen) }.into()
            } else {
                Body::Repair { key, object: merged.clone() }
            };
            env.send(owner, get.key.partition, body);
        }
    }
}
