//! Forwarding: a node that owns no copy of a key passes the request on to an owner, once (rule F1).
//!
//! A register put that was forwarded is neither resent nor coordinated again by the forwarder: it
//! may have been carried out, and a second dot of the same put could bring back what a later put
//! has replaced (riak_kv #1754). After a silence its outcome is unknown. A refusal before anything
//! was started is definite: the put is delivered once. Reads and cart operations may be carried out
//! anywhere any number of times; they may also be delivered twice, so a refusal of one says nothing
//! of the outcome of the other.

use alloc::collections::BTreeMap;

use crate::{
    env::Env,
    id::{NodeId, RequestId},
    key::RecordKey,
    message::Body,
    record::Storage,
    requests::{
        reply_to::{Caller, ReplyTo},
        request::{Refusal, Request, Response},
        sizes::Sizes,
        validate::Placement,
    },
    rules::Mutant,
    step::Timer,
};

/// The requests that other nodes coordinate for this node's clients.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Forwards {
    table: BTreeMap<RequestId, Forwarded>,
    sizes: Sizes,
}

#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct Forwarded {
    reply_to: ReplyTo,
    to: NodeId,
    key: RecordKey,
    request: Request,
    need: u8,
}

/// A request that this node is to coordinate itself after all.
pub(crate) struct TakenBack {
    pub(crate) caller: Caller,
    pub(crate) request: Request,
}

impl Forwards {
    /// The number of requests that wait for another node.
    pub(crate) fn waiting(&self) -> usize {
        self.table.len()
    }

    /// About how many bytes they take.
    pub(crate) fn object_bytes(&self) -> usize {
        self.sizes.total()
    }

    pub(crate) fn contains(&self, id: RequestId) -> bool {
        self.table.contains_key(&id)
    }

    /// Passes a request on to an owner.
    pub(crate) fn start<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        Caller { id, reply_to }: Caller,
        to: NodeId,
        Placement { key, need, .. }: Placement<'_>,
        request: Request,
    ) {
        env.set_timer(Timer::Deadline(id), request.timeout_ms.min(env.config.max_timeout_ms));
        env.set_timer(Timer::Fallback(id), env.config.fallback_after_ms);
        env.send(to, key.partition, Body::Forward { request: id, asked: request.clone() });
        self.sizes.set(id, request.operation.value_bytes(), env.config);
        self.table.insert(id, Forwarded { reply_to, to, key, request, need });
    }

    fn remove(&mut self, id: RequestId) -> Option<Forwarded> {
        self.sizes.remove(id);
        self.table.remove(&id)
    }

    /// Passes the response on to the client, unless the other node has definitely started nothing.
    pub(crate) fn respond<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        from: NodeId,
        id: RequestId,
        response: Response,
    ) -> Option<TakenBack> {
        if self.table.get(&id).is_none_or(|forwarded| forwarded.to != from) {
            return None;
        }
        let Forwarded { reply_to, key, request, need, .. } = self.remove(id)?;
        env.cancel_timer(Timer::Fallback(id));
        env.cancel_timer(Timer::Deadline(id));
        match response {
            Response::Refused(refusal) if refusal.is_node_specific() => {
                // The network may have delivered the request twice, and this be the answer to the
                // later one.
                let operation = &request.operation;
                let twice = operation.is_repeatable() && !operation.is_read();
                let reply_to = if twice { reply_to.maybe_started(need) } else { reply_to };
                if !env.config.fallbacks && !operation.is_read() {
                    // Only an owner may carry it out: the client finds another.
                    env.reply(reply_to, &key, response);
                    return None;
                }
                Some(TakenBack { caller: Caller { id, reply_to }, request })
            }
            // Here too it may be the answer to the later one: before the floor rose the request was
            // valid.
            Response::Refused(Refusal::TooOld(_)) => {
                env.reply(reply_to.maybe_started(need), &key, response);
                None
            }
            Response::Found { .. }
            | Response::Held { .. }
            | Response::Written { .. }
            | Response::Refused(_) => {
                env.reply(reply_to, &key, response);
                None
            }
        }
    }

    /// Takes a request back after a silence of the other node, if it may be carried out twice.
    pub(crate) fn take_back<S: Storage>(
        &mut self,
        env: &mut Env<'_, S>,
        id: RequestId,
    ) -> Option<TakenBack> {
        let forwarded = self.table.get(&id)?;
        env.report_silence(forwarded.to);
        let operation = &forwarded.request.operation;
        if !operation.is_repeatable() && !env.mutant(Mutant::RecoordinateOnForward) {
            return None;
        }
        if !env.config.fallbacks && !operation.is_read() {
            // This node would only refuse it: the owner may still answer.
            return None;
        }
        let Forwarded { reply_to, request, need, .. } = self.remove(id)?;
        env.cancel_timer(Timer::Deadline(id));
        let is_as_new = env.mutant(Mutant::TakenBackIsAsNew);
        let reply_to = if is_as_new { reply_to } else { reply_to.maybe_started(need) };
        Some(TakenBack { caller: Caller { id, reply_to }, request })
    }

    /// Ends a read without a reply: nobody waits for it any more.
    pub(crate) fn abandon_read<S: Storage>(&mut self, env: &mut Env<'_, S>, id: RequestId) {
        if self.table.get(&id).is_some_and(|forwarded| forwarded.request.operation.is_read()) {
            self.remove(id);
            env.cancel_timer(Timer::Fallback(id));
            env.cancel_timer(Timer::Deadline(id));
        }
    }

    /// Ends a request whose client waits no longer.
    pub(crate) fn deadline<S: Storage>(&mut self, env: &mut Env<'_, S>, id: RequestId) {
        if let Some(Forwarded { reply_to, key, need, .. }) = self.remove(id) {
            env.cancel_timer(Timer::Fallback(id));
            let response = Response::Refused(Refusal::Unavailable { have: 0, need });
            env.reply(reply_to, &key, response);
        }
    }
}
