//! The messages that a coordinator sends to owners and fallbacks.

use alloc::vec::Vec;
use core::time::Duration;

use smallvec::SmallVec;

use crate::{
    bucket::Bucket,
    env::Env,
    id::{NodeId, RequestId},
    latency::Access,
    message::{Body, DeltaBody},
    record::Storage,
    records,
    requests::{
        get::Get,
        put::{Put, WriteDelta},
    },
    step::Timer,
    versions::delta::Delta,
};

/// The number of response timeouts for which a sloppy read waits for its owners. At their floor
/// that is 150 ms: longer than a client's hedge delay, so that another coordinator gets its chance,
/// and short enough that a hedge and a wait together stay within the paper's 300 ms.
const OWNER_WAIT_TIMEOUTS: u32 = 3;

/// Returns the response timeout of the slowest replica that a write waits for.
pub(super) fn write_timeout_ms<S>(env: &Env<'_, S>, put: &Put) -> u32 {
    let awaited = put.missing().chain(put.fallbacks());
    response_timeout_ms(env, env.slowest(awaited, Access::Write), put.bytes())
}

/// Returns the response timeout of the slowest replica that a read waits for.
pub(super) fn read_timeout_ms<S>(env: &Env<'_, S>, get: &Get) -> u32 {
    let awaited = get.missing_owners().chain(get.silent_fallbacks());
    response_timeout_ms(env, env.slowest(awaited, Access::Read), get.bytes())
}

/// Returns how long after its start a sloppy read may wait for its owners (Q4), in milliseconds.
/// Suspected owners count here, because the wait is for them. It ends after half of the request's
/// timeout at the latest, so that the response still reaches a forwarding node and the client.
pub(super) fn owner_wait_ms<S>(env: &Env<'_, S>, get: &Get, timeout_ms: u32) -> u32 {
    let connected = get.missing_owners().filter(|owner| env.is_connected(*owner));
    let slowest = connected.map(|owner| env.latency(owner, Access::Read)).max().unwrap_or_default();
    let wait_ms =
        response_timeout_ms(env, slowest, get.bytes()).saturating_mul(OWNER_WAIT_TIMEOUTS);
    wait_ms.min(timeout_ms / 2)
}

/// Cancels the timer of a read's wait for owners, if it is running.
pub(super) fn cancel_owner_wait<S>(env: &mut Env<'_, S>, id: RequestId, get: &mut Get) {
    if core::mem::take(&mut get.awaits_owners) {
        env.cancel_timer(Timer::OwnerWait(id));
    }
}

/// Returns how long to wait for a replica before trying a fallback or retransmitting, in
/// milliseconds. The timeout grows with the object's size.
fn response_timeout_ms<S>(env: &Env<'_, S>, expected: Duration, bytes: usize) -> u32 {
    let rate = u64::from(env.config.object_bytes_per_s.max(1));
    let transfer_ms = u32::try_from(bytes as u64 * 1_000 / rate).unwrap_or(u32::MAX);
    env.fallback_delay_ms(expected).saturating_add(transfer_ms)
}

/// Returns the pause after a retransmission, and doubles the next one up to the configured limit.
pub(super) fn back_off<S>(
    env: &Env<'_, S>,
    response_timeout_ms: u32,
    backoff_exponent: &mut u8,
) -> u32 {
    let pause_ms =
        response_timeout_ms.saturating_mul(2_u32.saturating_pow((*backoff_exponent).into()));
    *backoff_exponent = env.config.retransmit_doublings.min(backoff_exponent.saturating_add(1));
    pause_ms
}

/// Sends the write to the owners that still need it.
pub(super) fn send_to_missing<S: Storage>(env: &mut Env<'_, S>, id: RequestId, put: &Put) {
    let me = env.me;
    for node in put.missing().filter(|node| *node != me) {
        send_put(env, node, node, id, put);
    }
}

/// Retransmits the write to the owners and fallbacks that have not acknowledged it. An owner's late
/// acknowledgement frees its fallback for another slot.
pub(super) fn retransmit<S: Storage>(env: &mut Env<'_, S>, id: RequestId, put: &Put) {
    send_to_missing(env, id, put);
    mutant!(FallbackAskedOnce, return);
    let replaced = put.replaced().map(|owner| (owner, owner)).collect::<Vec<_>>();
    for (owner, node) in replaced.into_iter().chain(put.silent_fallbacks(env.view)) {
        if node != env.me {
            send_put(env, node, owner, id, put);
        }
    }
}

/// Returns whether a read may initially query only a quorum of owners. The coordinator must be an
/// owner, the view must not be joint, and all owners must be unsuspected. Owners in other zones
/// must have been measured; until then all are queried, so that the fastest responses count.
pub(super) fn may_defer_owners<S>(env: &Env<'_, S>, id: RequestId, get: &Get, n: u8) -> bool {
    // Hash the request number: drivers allocate numbers in strides, which would bias a plain
    // modulo.
    let hash = (id.number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize;
    if hash.checked_rem(env.config.read_all_one_in) == Some(0) || env.view.next().is_some() {
        return false;
    }
    let owners = env.view.owners(get.key.partition, n);
    let zone = env.view.zone(env.me);
    let has_distance =
        |owner: &NodeId| env.latencies.contains_key(owner) || env.view.zone(*owner) == zone;
    owners.contains(&env.me)
        && owners.iter().all(|owner| !env.is_suspected(*owner) && has_distance(owner))
}

/// Queries a read's deferred owners and restarts the fallback timer for them. Returns whether there
/// were any.
pub(super) fn ask_deferred_owners<S: Storage>(
    env: &mut Env<'_, S>,
    id: RequestId,
    get: &mut Get,
) -> bool {
    let deferred = get.take_deferred();
    if !deferred.is_empty() {
        deferred.iter().for_each(|owner| send_get(env, *owner, id, get));
        env.set_timer(Timer::Fallback(id), read_timeout_ms(env, get));
    }
    !deferred.is_empty()
}

/// Queries the owners that have not responded, and returns them.
pub(super) fn ask_missing_owners<S: Storage>(
    env: &mut Env<'_, S>,
    id: RequestId,
    get: &Get,
) -> SmallVec<[NodeId; 4]> {
    let silent: SmallVec<_> = get.missing_owners().filter(|owner| *owner != env.me).collect();
    for owner in &silent {
        send_get(env, *owner, id, get);
    }
    silent
}

/// Retransmits a read to the fallbacks that have not responded.
pub(super) fn ask_silent_fallbacks<S: Storage>(env: &mut Env<'_, S>, id: RequestId, get: &Get) {
    for fallback in get.silent_fallbacks() {
        if fallback != env.me {
            send_get(env, fallback, id, get);
        }
    }
}

pub(super) fn send_get<S: Storage>(env: &mut Env<'_, S>, to: NodeId, id: RequestId, get: &Get) {
    let request = id;
    let key = get.key.key.clone();
    let body = if get.bytes() >= env.config.large_object_bytes {
        DeltaBody::Get { request, key, seen: get.seen() }.into()
    } else {
        Body::Get { request, key }
    };
    env.send(to, get.key.partition, body);
}

/// Sends a write to one replica. An owner gets the write's delta if it has one, because it usually
/// has the base. A fallback always gets the whole object.
pub(super) fn send_put<S: Storage>(
    env: &mut Env<'_, S>,
    to: NodeId,
    slot: NodeId,
    request: RequestId,
    put: &Put,
) {
    let key = put.key.key.clone();
    let body = match put.delta.as_ref().filter(|_| to == slot) {
        Some(WriteDelta::Change(change)) => {
            DeltaBody::Change { request, slot, key, change: change.clone() }.into()
        }
        Some(WriteDelta::Unseen(seen)) => {
            DeltaBody::Put { request, slot, key, delta: Delta::new(&put.object, seen) }.into()
        }
        None => Body::Put { request, slot, key, object: put.object.clone() },
    };
    env.send(to, put.key.partition, body);
}

/// Read repair: updates the stale owners, including this node, with the merge of all responses.
pub(super) fn repair_stale_owners<S: Storage>(env: &mut Env<'_, S>, get: &Get, bucket: &Bucket) {
    let (merged, stale) = get.repair(env.merge_policy(bucket));
    for owner in stale {
        if owner == env.me {
            // A former owner may already have reported that it is drained (H3).
            if env.owns(&get.key, bucket) {
                records::merge(env, &get.key, &merged, None);
            }
        } else {
            let key = get.key.key.clone();
            let is_large = merged.size_hint() >= env.config.large_object_bytes;
            let body = match get.seen_by(owner).filter(|_| is_large) {
                Some(seen) => DeltaBody::Repair { key, delta: Delta::new(&merged, seen) }.into(),
                None => Body::Repair { key, object: merged.clone() },
            };
            env.send(owner, get.key.partition, body);
        }
    }
}
