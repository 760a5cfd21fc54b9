//! Forwarding: a non-owner forwards a request to an owner, once (rule F1).
//!
//! The forwarder never retransmits a register put, or coordinates it after a timeout: the put may
//! have been applied, and a second dot could resurrect a value that a later put has replaced
//! (riak_kv #1754). A timeout is therefore an unknown outcome. A refusal is definite, because the
//! put is delivered at most once.
//!
//! Reads and cart operations are idempotent and may be retried anywhere. They may also be delivered
//! twice, so the refusal of one delivery says nothing about the other.

use alloc::collections::BTreeMap;

use crate::{
    id::{NodeId, RequestId},
    key::RecordKey,
    message::Body,
    replica::{
        coordinator::{
            reply_to::{Caller, ReplyTo},
            sizes::Sizes,
        },
        env::Env,
        step::Timer,
    },
    requests::{
        request::{Access, Refusal, Request, Response},
        validate::Placement,
    },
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
    quorum: u8,
}

/// A forwarded request that this node must now coordinate itself.
pub(crate) struct TakenBack {
    pub(crate) caller: Caller,
    pub(crate) request: Request,
}

impl Forwards {
    /// Returns the number of forwarded requests that await a response.
    pub(crate) fn waiting(&self) -> usize {
        self.table.len()
    }

    /// Returns the approximate size of the forwarded values, in bytes.
    pub(crate) fn object_bytes(&self) -> usize {
        self.sizes.total()
    }

    pub(crate) fn contains(&self, id: RequestId) -> bool {
        self.table.contains_key(&id)
    }

    /// Forwards a request to the owner `to`.
    pub(crate) fn start(
        &mut self,
        env: &mut Env<'_>,
        Caller { id, reply_to }: Caller,
        to: NodeId,
        Placement { key, bucket, quorum }: Placement<'_>,
        request: Request,
    ) {
        env.set_timer(Timer::Deadline(id), request.timeout_ms_within(env.config.max_timeout_ms));
        // The owner responds only after a round trip of its own to the other owners.
        let access = Access::of(&request.operation);
        let owners = env.view.owners(key.partition, bucket.n).iter().copied();
        let expected = env.latency(to, access) + env.slowest(owners, access);
        env.set_timer(Timer::Fallback(id), env.fallback_delay_ms(expected));
        env.send(to, key.partition, Body::Forward { request: id, asked: request.clone() });
        self.sizes.set(id, request.operation.value_bytes(), env.config);
        self.table.insert(id, Forwarded { reply_to, to, key, request, quorum });
    }

    fn remove(&mut self, id: RequestId) -> Option<Forwarded> {
        self.sizes.remove(id);
        self.table.remove(&id)
    }

    /// Relays the owner's response to the client. After a node-specific refusal, may instead return
    /// the request for local coordination.
    pub(crate) fn respond(
        &mut self,
        env: &mut Env<'_>,
        from: NodeId,
        id: RequestId,
        response: Response,
    ) -> Option<TakenBack> {
        if self.table.get(&id).is_none_or(|forwarded| forwarded.to != from) {
            return None;
        }

        let Forwarded { reply_to, key, request, quorum, .. } = self.remove(id)?;
        env.cancel_timer(Timer::Fallback(id));
        env.cancel_timer(Timer::Deadline(id));

        match response {
            Response::Refused(refusal) if refusal.is_node_specific() => {
                // The request may have been delivered twice, and only the second delivery refused.
                let operation = &request.operation;
                let twice = operation.is_repeatable() && !operation.is_read();
                let reply_to = if twice { reply_to.maybe_started(quorum) } else { reply_to };
                if !env.config.fallbacks && !operation.is_read() {
                    // Only an owner may coordinate the write, so the client must try another node.
                    env.reply(reply_to, &key, response);
                    return None;
                }
                Some(TakenBack { caller: Caller { id, reply_to }, request })
            }
            // An earlier delivery of the request may have succeeded before the reap floor advanced.
            Response::Refused(Refusal::TooOld(_)) => {
                env.reply(reply_to.maybe_started(quorum), &key, response);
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

    /// Handles a forwarding timeout: returns the request for local coordination if it is
    /// idempotent.
    pub(crate) fn take_back(&mut self, env: &mut Env<'_>, id: RequestId) -> Option<TakenBack> {
        let forwarded = self.table.get(&id)?;
        env.report_silence(forwarded.to);
        let operation = &forwarded.request.operation;
        let is_repeatable = operation.is_repeatable();
        mutant!(RecoordinateOnForward, let is_repeatable = true);
        if !is_repeatable {
            return None;
        }
        if !env.config.fallbacks && !operation.is_read() {
            // This node cannot coordinate the write, so keep waiting for the owner.
            return None;
        }
        let Forwarded { reply_to, request, quorum, .. } = self.remove(id)?;
        env.cancel_timer(Timer::Deadline(id));
        let caller = Caller { id, reply_to: reply_to.maybe_started(quorum) };
        mutant!(ForwardTimeoutIsDefinite, let caller = Caller { id, reply_to });
        Some(TakenBack { caller, request })
    }

    /// Cancels a forwarded read without replying.
    pub(crate) fn abandon_read(&mut self, env: &mut Env<'_>, id: RequestId) {
        if self.table.get(&id).is_some_and(|forwarded| forwarded.request.operation.is_read()) {
            self.remove(id);
            env.cancel_timer(Timer::Fallback(id));
            env.cancel_timer(Timer::Deadline(id));
        }
    }

    /// Fails a forwarded request as unavailable when its deadline expires.
    pub(crate) fn deadline(&mut self, env: &mut Env<'_>, id: RequestId) {
        if let Some(Forwarded { reply_to, key, quorum, .. }) = self.remove(id) {
            env.cancel_timer(Timer::Fallback(id));
            let response = Response::Refused(Refusal::Unavailable { have: 0, need: quorum });
            env.reply(reply_to, &key, response);
        }
    }
}
