//! The coordinator: the puts and gets that this node runs for clients (paper §4.5).
//!
//! A request is forwarded to an owner (`forward.rs`), or coordinated here. A write is first applied
//! to the local copy (`coordinate.rs`). [`InFlight`] sends each request to its replicas, passes
//! their responses and timeouts to the request's [`Put`] or [`Get`] (`quorum/`), and replies when
//! the quorum is reached. It keeps the request until replication and read repair have finished.
//!
//! A request begins in [`InFlight::start`], and ends when all its replicas have responded, at its
//! deadline, or when its memory is needed. `writes.rs` and `reads.rs` have the steps between.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use crate::{
    id::{NodeId, RequestId},
    replica::{
        coordinator::{
            coordinate::Actors,
            quorum::{read::Get, write::Put},
            reply_to::{Caller, ReplyTo},
            sizes::Sizes,
        },
        env::Env,
        own_copy,
        repair::corruption::accept_loss,
        step::Timer,
    },
    requests::{
        request::{Operation, Request, Response},
        validate::Placement,
    },
};

pub mod availability;
pub(super) mod coordinate;
pub(super) mod forward;
mod invariants;
mod owners;
mod quorum;
mod reads;
mod reap;
pub(super) mod reply_to;
mod sizes;
mod timeouts;
mod writes;

/// The puts and gets that this shard is coordinating.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct InFlight {
    /// Requests are boxed, because a map moves its values whenever a neighbour comes or goes.
    puts: BTreeMap<RequestId, (ReplyTo, Box<Put>)>,
    gets: BTreeMap<RequestId, (ReplyTo, Box<Get>)>,
    /// The requests that have already replied to their client, oldest reply first.
    replied: VecDeque<RequestId>,
    /// The memory used by the requests' objects.
    sizes: Sizes,
}

impl InFlight {
    /// Returns the number of requests that have not replied yet.
    pub(crate) fn waiting(&self) -> usize {
        self.puts.len() + self.gets.len() - self.replied.len()
    }

    /// Returns the approximate size of the requests' objects, in bytes.
    pub(crate) fn object_bytes(&self) -> usize {
        self.sizes.total()
    }

    /// Returns whether the request is in flight. Used to ignore duplicates.
    pub(crate) fn contains(&self, id: RequestId) -> bool {
        self.puts.contains_key(&id) || self.gets.contains_key(&id)
    }

    /// Coordinates a valid request. A write is first applied to the local replica.
    pub(crate) fn start(
        &mut self,
        env: &mut Env<'_>,
        actors: &mut Actors,
        caller: Caller,
        placement: Placement<'_>,
        request: &Request,
    ) {
        let timeout_ms = request.timeout_ms_within(env.config.max_timeout_ms);
        let Placement { key, bucket, .. } = &placement;
        match &request.operation {
            Operation::Get => {
                env.set_timer(Timer::Deadline(caller.id), timeout_ms);
                self.start_get(env, caller, placement, request.strict, timeout_ms);
            }
            Operation::Put { .. }
            | Operation::Delete { .. }
            | Operation::Change { .. }
            | Operation::Restore { .. } => {
                match actors.coordinate(env, key, bucket, &request.operation) {
                    Ok(write) => {
                        env.set_timer(Timer::Deadline(caller.id), timeout_ms);
                        self.start_put(env, caller, placement, write, request.strict);
                    }
                    Err(refusal) => env.reply(caller.reply_to, key, Response::Refused(refusal)),
                }
            }
            Operation::GetLocal => {
                let response = own_copy::respond_locally(env, key, bucket);
                env.reply(caller.reply_to, key, response);
            }
            Operation::AcceptLoss => accept_loss::start(env, caller, placement.key, timeout_ms),
        }
    }

    /// Handles [`Timer::Fallback`]: some replicas have not responded to a request in time.
    pub(crate) fn ask_fallbacks(&mut self, env: &mut Env<'_>, id: RequestId) {
        if let Some((_, put)) = self.puts.get_mut(&id) {
            writes::handle_timeout(env, id, put);
            self.advance_put(env, id);
        } else if let Some((_, get)) = self.gets.get_mut(&id) {
            reads::handle_timeout(env, id, get);
            self.advance_get(env, id);
        }
    }

    /// Handles [`Timer::Deadline`]: ends a request. Replies to the client if that has not happened
    /// yet, and performs read repair with the responses so far.
    pub(crate) fn deadline(&mut self, env: &mut Env<'_>, id: RequestId) {
        self.sizes.remove(id);
        if let Some((reply_to, put)) = self.puts.remove(&id) {
            env.cancel_timer(Timer::Fallback(id));
            if put.replied {
                self.forget_reply(id);
            } else {
                let response = put.response(env.me, env.view);
                env.reply(reply_to, &put.key, response);
            }
        }
        if let Some((reply_to, mut get)) = self.gets.remove(&id) {
            env.cancel_timer(Timer::Fallback(id));
            if get.replied {
                self.forget_reply(id);
            }
            if let Some(bucket) = env.bucket(&get.key) {
                if !get.replied {
                    let response = get.response(env, bucket);
                    env.reply(reply_to, &get.key, response);
                }
                reads::repair_stale_owners(env, &get, bucket);
            }
            reads::cancel_owner_wait(env, id, &mut get);
        }
    }

    /// Continues in a new view. Strict requests restart (L2), and sloppy ones do if their owners
    /// are outdated (L4).
    pub(crate) fn adopt(&mut self, env: &mut Env<'_>) {
        let mut restarted = Vec::new();
        for (id, (_, put)) in &mut self.puts {
            let Some(bucket) = env.bucket(&put.key) else { continue };
            if !put.replied && put.must_restart(env.view, bucket) {
                writes::restart(env, *id, put, bucket);
                writes::send_to_missing(env, *id, put);
                restarted.push((*id, timeouts::write_timeout_ms(env, put)));
            }
        }

        for (id, (_, get)) in &mut self.gets {
            let Some(bucket) = env.bucket(&get.key) else { continue };
            if !get.replied && get.must_restart(env.view, bucket.n) {
                get.restart(env.view, bucket.n);
                reads::count_own_copy(env, get);
                reads::ask_missing_owners(env, *id, get);
                restarted.push((*id, timeouts::read_timeout_ms(env, get)));
            }
        }

        // Advancing a request may remove it from its table, so that follows the iteration.
        for (id, timeout_ms) in restarted {
            env.set_timer(Timer::Fallback(id), timeout_ms);
            self.advance_put(env, id);
            self.advance_get(env, id);
        }
    }

    /// Ends requests that have already replied, oldest first, while there are more than
    /// `max_replied` or more than half of the memory budget is in use.
    fn evict_replied(&mut self, env: &mut Env<'_>) {
        while (self.replied.len() > env.config.max_replied
            || self.sizes.total() > env.config.max_object_bytes / 2)
            && let Some(oldest) = self.replied.front().copied()
        {
            self.end(env, oldest);
        }
    }

    /// Ends a request that has already replied. For a get, this performs read repair.
    fn end(&mut self, env: &mut Env<'_>, id: RequestId) {
        self.puts.remove(&id);
        if let Some((_, get)) = self.gets.remove(&id)
            && let Some(bucket) = env.bucket(&get.key)
        {
            reads::repair_stale_owners(env, &get, bucket);
        }
        self.release(env, id);
    }

    /// Releases the memory budget and the timers of a request that has left the table.
    fn release(&mut self, env: &mut Env<'_>, id: RequestId) {
        self.sizes.remove(id);
        self.forget_reply(id);
        env.cancel_timer(Timer::Fallback(id));
        env.cancel_timer(Timer::Deadline(id));
    }

    /// Removes a request from the `replied` queue. It is usually among the newest or the oldest, so
    /// the search runs from both ends.
    fn forget_reply(&mut self, id: RequestId) {
        let count = self.replied.len();
        let is_at = |at: &usize| self.replied[*at] == id;
        let both = |near: usize| [count - 1 - near, near].into_iter().find(is_at);
        if let Some(at) = (0..count.div_ceil(2)).find_map(both) {
            self.replied.remove(at);
        }
    }
}

/// The nodes that a request may choose as its next fallback.
#[derive(Clone, Copy)]
enum Candidates {
    /// Only unsuspected nodes: the request has just begun, and the owner may still respond.
    Unsuspected,
    /// A suspected node too, if there is no other: the owner has timed out.
    Any,
}

impl Candidates {
    /// Returns the first unsuspected node of `free`, or else its first node if any may be chosen.
    fn first(
        self,
        env: &Env<'_>,
        mut free: impl Iterator<Item = NodeId> + Clone,
    ) -> Option<NodeId> {
        let unsuspected = free.clone().find(|node| !env.is_suspected(*node));
        match self {
            Self::Unsuspected => unsuspected,
            Self::Any => unsuspected.or_else(|| free.next()),
        }
    }
}
