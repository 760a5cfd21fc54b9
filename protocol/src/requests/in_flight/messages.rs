//! Messages of requests in flight: what coordinators send to owners and fallbacks.

use alloc::vec::Vec;

use crate::{
    bucket::Bucket,
    env::Env,
    id::{NodeId, RequestId},
    message::{Body, DeltaBody},
    record::Storage,
    records,
    requests::{get::Get, put::Put},
    rules::Mutant,
    step::Timer,
    versions::delta::Delta,
};

/// Silence of an owner after which a fallback is asked, or the owner again, in milliseconds: a node
/// needs its time for a large object.
pub(super) fn patience_ms<S: Storage>(env: &Env<'_, S>, bytes: usize) -> u32 {
    let rate = u64::from(env.config.object_bytes_per_s.max(1));
    let moving_ms = u32::try_from(bytes as u64 * 1_000 / rate).unwrap_or(u32::MAX);
    env.config.fallback_after_ms.saturating_add(moving_ms)
}

/// Returns the pause after a retransmission, and doubles the next one up to the configured limit.
pub(super) fn back_off<S>(env: &Env<'_, S>, patience_ms: u32, doublings: &mut u8) -> u32 {
    let pause_ms = patience_ms.saturating_mul(2_u32.saturating_pow((*doublings).into()));
    *doublings = env.config.retransmit_doublings.min(doublings.saturating_add(1));
    pause_ms
}

/// Sends the object to the owners not known to hold it yet.
pub(super) fn send_to_missing<S: Storage>(env: &mut Env<'_, S>, id: RequestId, put: &Put) {
    for node in put.missing().filter(|node| *node != env.me).collect::<Vec<_>>() {
        send_put(env, node, node, id, put);
    }
}

/// Sends the object again to everybody who was asked to hold it and has not answered. An owner that
/// answers now sets the fallback free that stands in for it.
pub(super) fn send_again<S: Storage>(env: &mut Env<'_, S>, id: RequestId, put: &Put) {
    send_to_missing(env, id, put);
    if env.mutant(Mutant::FallbackAskedOnce) {
        return;
    }
    let replaced = put.replaced().map(|owner| (owner, owner)).collect::<Vec<_>>();
    for (owner, node) in
        replaced.into_iter().chain(put.silent_fallbacks(env.view, env.config.rules))
    {
        if node != env.me {
            send_put(env, node, owner, id, put);
        }
    }
}

/// Whether a read asks only as many owners as it needs. That takes an owner as coordinator, one
/// layout, and owners that are trusted and near: across zones the quickest answer is to count.
pub(super) fn may_spare_owners<S>(env: &Env<'_, S>, id: RequestId, get: &Get, n: u8) -> bool {
    // Drivers number requests in strides, which a remainder alone would follow.
    let drawn = (id.number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize;
    if drawn.checked_rem(env.config.read_all_one_in) == Some(0) || env.view.next().is_some() {
        return false;
    }
    let owners = env.view.owners(get.key.partition, n);
    let zone = env.view.zone(env.me);
    owners.contains(&env.me)
        && owners.iter().all(|owner| !env.is_suspected(*owner) && env.view.zone(*owner) == zone)
}

/// Asks the owners that a read has spared, and returns whether there were any. Their time to answer
/// begins now.
pub(super) fn ask_spared_owners<S: Storage>(
    env: &mut Env<'_, S>,
    id: RequestId,
    get: &mut Get,
) -> bool {
    let spared = get.take_spared();
    if !spared.is_empty() {
        spared.iter().for_each(|owner| send_get(env, *owner, id, get));
        env.set_timer(Timer::Fallback(id), patience_ms(env, get.bytes()));
    }
    !spared.is_empty()
}

/// Asks the owners that have not answered, and returns them.
pub(super) fn ask_missing_owners<S: Storage>(
    env: &mut Env<'_, S>,
    id: RequestId,
    get: &Get,
) -> Vec<NodeId> {
    let silent: Vec<NodeId> = get.missing_owners().filter(|owner| *owner != env.me).collect();
    for owner in &silent {
        send_get(env, *owner, id, get);
    }
    silent
}

/// Asks the fallbacks again that have not answered a read.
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

/// Sends the object of a put: what is new in it to an owner, which has seen the rest as a rule, and
/// all of it to a fallback.
pub(super) fn send_put<S: Storage>(
    env: &mut Env<'_, S>,
    to: NodeId,
    slot: NodeId,
    request: RequestId,
    put: &Put,
) {
    let Some(delta) = put.delta().filter(|_| to == slot) else {
        return send_whole(env, to, slot, request, put);
    };
    let key = put.key.key.clone();
    env.send(to, put.key.partition, DeltaBody::Put { request, slot, key, delta }.into());
}

/// Sends the whole object of a put.
pub(super) fn send_whole<S: Storage>(
    env: &mut Env<'_, S>,
    to: NodeId,
    slot: NodeId,
    request: RequestId,
    put: &Put,
) {
    let key = put.key.key.clone();
    let object = put.object.clone();
    env.send(to, put.key.partition, Body::Put { request, slot, key, object });
}

/// Read repair: brings stale owners, this node included, up to date with the merge of all answers.
pub(super) fn repair_stale_owners<S: Storage>(env: &mut Env<'_, S>, get: &Get, bucket: &Bucket) {
    let (merged, stale) = get.repair(env.merging(bucket));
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
