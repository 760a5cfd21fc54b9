//! Message admission: filters the peer messages that a replica handles.

use crate::{
    env::Env,
    key::{Key, Partition},
    message::{Body, Sender},
    record::Storage,
    requests::{
        limits::MAX_KEY,
        request::{Refusal, Response},
    },
    rules::Mutant,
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
