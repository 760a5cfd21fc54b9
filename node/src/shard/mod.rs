//! Shards: threads that each run one replica of the core over a subset of the partitions.
//!
//! [`pool`] starts the threads, and the [`Router`] queues requests and messages in their inboxes.
//! In each *turn* a shard waits for an event, handles up to about [`TURN_INPUTS`] queued inputs,
//! fires due timers, and then sends its messages to peers and its writes to the committer. The
//! inbox is handled before the timers, because after a stall a timer may be overdue while the
//! response that it waits for is already queued.
//!
//! Each input is one step of the replica and one atomic batch of writes. All waiting happens in
//! [`Shard::run`], and all state changes happen in [`Shard::step`].
//!
//! **Invariant:** this module never inspects a message body or decides anything about a request;
//! the core does. Only sending to the committer may block.

mod cache;
mod exchanges;
mod hints;
mod inbox;
mod key_trace;
mod listing;
mod page_queue;
pub(crate) mod pool;
mod reply;
mod router;
mod status;
mod storage;
mod timers;

use std::{
    collections::{BTreeMap, VecDeque},
    ops::ControlFlow,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    Effect, Fact, Input, KeptTrees, Message, Priority, Replica, Ticket, Timer,
    id::NodeId,
    request::{Refusal, Request, Response},
};
use tokio::sync::oneshot;

pub(crate) use self::{
    exchanges::Exchanges,
    inbox::{Inbox, InboxReceiver, Refused, ShardEvent, inbox},
    reply::Reply,
    router::Router,
    status::ShardStatus,
    storage::{ShardStorage, shard_of},
};
use self::{page_queue::PageQueue, timers::Timers};
use crate::{
    committer::{Commit, CommitSender, ShardId, Watermarks},
    load::{
        memory::{Memory, Part},
        throttle::{Foreground, Throttle},
    },
    metrics::{RequestKind, ShardMetrics},
};

/// Limit of inputs in a turn, so that their messages and writes leave soon.
const TURN_INPUTS: usize = 128;
/// Bytes of messages, or of writes, that leave at once and not at the end of the turn: each input
/// may bring forth a whole object.
const TURN_BYTES: usize = 1 << 20;

/// Destination of a shard's messages and reports. It must not block.
pub(crate) trait Outbound: Send {
    /// Queues a message for a peer until [`Outbound::flush`], or sends it at once if it is large.
    fn send(&mut self, to: NodeId, message: Message);

    /// Replies to a client, at the latest with [`Outbound::flush`].
    fn reply(&mut self, to: oneshot::Sender<Reply>, reply: Reply) {
        // The client may have gone away.
        let _ = to.send(reply);
    }

    /// Sends what this turn has queued.
    fn flush(&mut self);

    /// Reports a fact to membership.
    fn report(&mut self, fact: Fact);
}

/// Parts that a shard is made of.
pub(crate) struct Parts<O> {
    pub(crate) id: ShardId,
    /// Number of shards of the node.
    pub(crate) shards: u16,
    pub(crate) replica: Replica,
    pub(crate) storage: ShardStorage,
    pub(crate) receiver: InboxReceiver,
    pub(crate) watermarks: Arc<Watermarks>,
    pub(crate) commits: CommitSender,
    pub(crate) outbound: O,
    pub(crate) throttle: Arc<Throttle>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) status: Arc<ShardStatus>,
    pub(crate) metrics: ShardMetrics,
}

/// A shard and the state of its thread.
pub(crate) struct Shard<O> {
    parts: Parts<O>,
    timers: Timers,
    /// Clients' requests in flight, by number.
    replies: BTreeMap<u64, Waiting>,
    /// Number of the next request. Numbers are unique among all shards, for the run of the node.
    next_number: u64,
    /// Barriers that are not durable yet, in the order of their steps.
    barriers: VecDeque<Barrier>,
    /// Peers' requests for pages that are queued.
    page_queue: PageQueue,
    /// Steps of this turn, for the committer.
    commits: Vec<Commit>,
    /// Bytes of these steps.
    commit_bytes: usize,
    /// Whether the committer has stopped the node: no later step will ever be acknowledged.
    has_failed: bool,
    /// Bytes of the objects of requests in flight, as they were last counted.
    in_flight_bytes: usize,
    effects: Vec<Effect>,
    /// Number of hints handed off in the present pass.
    handed_over: u64,
    /// Start of the turn.
    now: Instant,
}

/// A client's request in flight.
struct Waiting {
    reply: oneshot::Sender<Reply>,
    kind: RequestKind,
    began: Instant,
}

/// A barrier that the core has asked for.
struct Barrier {
    /// Step that must be durable.
    step: u64,
    ticket: Ticket,
    /// Arrival of the message that is acknowledged after the barrier, if a client waits for that.
    since: Option<Instant>,
}

impl<O: Outbound> Shard<O> {
    pub(crate) fn new(parts: Parts<O>) -> Self {
        Self {
            next_number: u64::from(parts.id.0),
            parts,
            timers: Timers::default(),
            replies: BTreeMap::new(),
            barriers: VecDeque::new(),
            page_queue: PageQueue::default(),
            commits: Vec::new(),
            commit_bytes: 0,
            has_failed: false,
            in_flight_bytes: 0,
            effects: Vec::new(),
            handed_over: 0,
            now: Instant::now(),
        }
    }

    /// Runs until the shard is told to stop, and returns its trees.
    pub(crate) fn run(mut self) -> KeptTrees {
        loop {
            self.now = Instant::now();
            let until = self.timers.next().into_iter().chain(self.page_queue.next()).min();
            let Ok(first) = self.parts.receiver.receive(self.now, until) else { break };
            self.now = Instant::now();
            if self.run_turn(first) == ControlFlow::Break(()) {
                break;
            }
        }
        self.parts.replica.into_trees()
    }

    /// Processes queued events and due timers, then sends what follows from them.
    fn run_turn(&mut self, first: Option<ShardEvent>) -> ControlFlow<()> {
        let mut inputs = 0;
        let flow = self.handle_queued(first, &mut inputs);
        if flow == ControlFlow::Continue(()) {
            inputs += self.fire_due() + self.serve_page();
        }
        if self.end_turn(inputs) == ControlFlow::Break(()) { ControlFlow::Break(()) } else { flow }
    }

    /// Processes the queued events of a turn, and counts their steps.
    fn handle_queued(
        &mut self,
        mut first: Option<ShardEvent>,
        inputs: &mut usize,
    ) -> ControlFlow<()> {
        while *inputs < TURN_INPUTS
            && let Some(event) = first.take().or_else(|| self.parts.receiver.receive_more())
        {
            let Some(steps) = self.handle(event) else { return ControlFlow::Break(()) };
            *inputs += steps;
        }
        ControlFlow::Continue(())
    }

    /// Fires the timers that are due, unless an earlier one of them has cancelled or reset them. A
    /// timer that one of them sets to "now" fires in the next turn.
    fn fire_due(&mut self) -> usize {
        let mut steps = 0;
        for due in self.timers.due(self.now) {
            if let Some(timer) = self.timers.take(due) {
                self.step(Input::Timeout(timer));
                steps += 1;
            }
        }
        steps
    }

    /// Processes an event. Returns its number of steps, or `None` if the shard must stop.
    fn handle(&mut self, event: ShardEvent) -> Option<usize> {
        if self.has_ended() {
            return None;
        }
        match event {
            ShardEvent::Request { request, reply, .. } => {
                self.request(request, reply);
                Some(1)
            }
            ShardEvent::Abandoned => Some(self.abandon_reads()),
            ShardEvent::Messages { from, messages, at, .. } => {
                let count = messages.len();
                for message in messages {
                    if self.has_ended() {
                        return None;
                    }
                    self.message(from, message, at);
                }
                Some(count)
            }
            ShardEvent::View(view) => {
                self.step(Input::View(view));
                Some(1)
            }
            ShardEvent::Input(input) => {
                self.step(input);
                Some(1)
            }
            ShardEvent::Copies { query, reply } => {
                let page = self.parts.replica.copies(&self.parts.storage, &query);
                // Whoever asked may have gone away.
                let _ = reply.send(page);
                Some(1)
            }
            // The client has had its quorum from other nodes, or has given up.
            ShardEvent::List { reply, .. } if reply.is_closed() => Some(1),
            ShardEvent::List { query, reply } => {
                let storage = &mut self.parts.storage;
                let page = storage.view().map(|view| (view, storage.list(&query)));
                // The client may have gone away meanwhile.
                let _ = reply.send(page);
                Some(1)
            }
            ShardEvent::Durable => Some(self.return_tickets()),
            ShardEvent::Stop => None,
        }
    }

    /// Whether nothing is to be processed any more, however much is queued.
    fn has_ended(&self) -> bool {
        self.has_failed || self.parts.receiver.has_stopped()
    }

    fn request(&mut self, request: Request, reply: oneshot::Sender<Reply>) {
        if request.operation.is_read() && reply.is_closed() {
            return;
        }
        if !self.parts.memory.has_room() {
            // The requests before it have taken what was free when it was queued.
            let refused = Response::Refused(Refusal::Overloaded);
            let kind = RequestKind::of(&request.operation);
            self.parts.metrics.answered(kind, &refused, Duration::ZERO);
            return self.parts.outbound.reply(reply, refused.into());
        }
        let number = self.next_number;
        self.next_number += u64::from(self.parts.shards);
        let kind = RequestKind::of(&request.operation);
        self.replies.insert(number, Waiting { reply, kind, began: self.now });
        self.step(Input::Request { number, request });
    }

    /// Ends the reads for whose replies nobody waits any more. A write goes on.
    fn abandon_reads(&mut self) -> usize {
        let is_abandoned = |(number, waiting): (&u64, &Waiting)| {
            (waiting.kind.is_read() && waiting.reply.is_closed()).then_some(*number)
        };
        let abandoned: Vec<u64> = self.replies.iter().filter_map(is_abandoned).collect();
        for number in &abandoned {
            self.replies.remove(number);
            self.step(Input::Abandon { number: *number });
        }
        abandoned.len()
    }

    /// Processes a peer's message that arrived `at` this time. A request for a page is queued.
    fn message(&mut self, from: NodeId, message: Message, at: Instant) {
        match message.priority() {
            Priority::Page => {
                if !self.page_queue.push(from, message) {
                    self.parts.metrics.dropped_page();
                }
            }
            Priority::Background => self.step(Input::Message { from, message }),
            Priority::Request => self.step_since(Input::Message { from, message }, Some(at)),
        }
    }

    /// Answers one queued request for a page, if it is due. There is one a turn, so that clients'
    /// requests come in between.
    fn serve_page(&mut self) -> usize {
        let Some((from, message)) = self.page_queue.take(self.now) else { return 0 };
        self.step(Input::Message { from, message });
        self.page_queue.pause(self.now + self.parts.throttle.page_pause());
        1
    }

    /// Returns to the core the tickets of all steps that are durable now.
    fn return_tickets(&mut self) -> usize {
        let durable = self.parts.watermarks.take(self.parts.id);
        self.parts.storage.trim(durable);
        let mut steps = 0;
        while self.barriers.front().is_some_and(|barrier| barrier.step <= durable) {
            let Some(Barrier { ticket, since, .. }) = self.barriers.pop_front() else { break };
            if let Some(since) = since {
                self.parts.throttle.observe(Foreground::Copy, self.now.duration_since(since));
            }
            self.step(Input::Synced(ticket));
            steps += 1;
        }
        steps
    }

    fn step(&mut self, input: Input) {
        self.step_since(input, None);
    }

    /// One input: one step of the core, and one batch. `since` is the arrival of a message that a
    /// client's request waits for.
    fn step_since(&mut self, input: Input, since: Option<Instant>) {
        let hands_off = matches!(input, Input::Timeout(Timer::Handoff));
        let mut effects = std::mem::take(&mut self.effects);
        self.parts.storage.begin_step(&input);
        self.parts.replica.step(&mut self.parts.storage, input, &mut effects);
        if hands_off {
            self.count_hints(&effects);
        }
        let mut barrier = false;
        for effect in effects.drain(..) {
            match effect {
                Effect::Reply { number, response } => self.reply(number, response),
                Effect::Send { to, message } => self.parts.outbound.send(to, message),
                Effect::Sync(ticket) => {
                    barrier = true;
                    self.barriers.push_back(Barrier {
                        step: self.parts.storage.step(),
                        ticket,
                        since,
                    });
                }
                Effect::SetTimer { timer, after_ms, yields } => {
                    let after_ms = if yields {
                        self.parts.throttle.scale_pause_ms(after_ms)
                    } else {
                        after_ms
                    };
                    self.timers.set(self.now, timer, after_ms);
                }
                Effect::CancelTimer(timer) => self.timers.cancel(timer),
                Effect::Report(fact) => self.report(fact),
            }
        }
        self.effects = effects;
        let wrote = self.parts.storage.wrote();
        if !wrote.is_empty() {
            self.parts.status.exchanges.wrote(wrote.iter().copied());
        }
        if barrier || !wrote.is_empty() {
            let commit = self.parts.storage.end_step();
            self.commit_bytes += commit.bytes();
            self.commits.push(commit);
        }
        if self.commit_bytes >= TURN_BYTES {
            self.send_commits();
        }
        self.count_in_flight();
    }

    /// Counts the objects of requests in flight, unless little has changed.
    fn count_in_flight(&mut self) {
        const LITTLE: usize = 64 << 10;
        let before = self.in_flight_bytes;
        let now = self.parts.replica.object_bytes();
        if now.abs_diff(before) >= LITTLE {
            let part = self.parts.memory.part(Part::InFlight);
            part.add(now);
            part.leave(before);
            self.in_flight_bytes = now;
        }
    }

    /// Sends messages first, so that peers work while the disk does.
    fn send_commits(&mut self) {
        self.parts.outbound.flush();
        self.commit_bytes = 0;
        for commit in self.commits.drain(..) {
            if self.parts.commits.send(commit).is_err() {
                self.has_failed = true;
                return;
            }
        }
    }

    fn report(&mut self, fact: Fact) {
        match fact {
            Fact::Compared { tree, with, outcome } => {
                self.parts.metrics.compared(outcome);
                self.parts.status.exchanges.ended((tree, with), outcome, self.now);
            }
            Fact::Adopted(_) => {
                let replica = &self.parts.replica;
                self.parts.status.exchanges.adopted(replica.exchanges(), replica.trees_left());
                self.parts.outbound.report(fact);
            }
            Fact::Answered(_)
            | Fact::Silent(_)
            | Fact::Newer(_)
            | Fact::CaughtUp(_)
            | Fact::Drained(_)
            | Fact::ComparedAll(_)
            | Fact::Damaged(_)
            | Fact::Reap { .. } => self.parts.outbound.report(fact),
            Fact::Reaped(freed) => {
                self.parts.metrics.reaped(&freed);
                self.parts.status.freed.add(&freed);
            }
            Fact::ReapEnded { .. } => {
                self.parts.status.reaps_at.store(0, Ordering::Relaxed);
                self.parts.outbound.report(fact);
            }
            // Verdicts are counted by the shard that began the round.
            Fact::Judged { .. } => {}
        }
    }

    /// Counts the hints that a handoff step has sent, and the pass if it ends. Such a step sends
    /// nothing but hints.
    fn count_hints(&mut self, effects: &[Effect]) {
        let is_hint = |effect: &&Effect| matches!(effect, Effect::Send { .. });
        self.handed_over += effects.iter().filter(is_hint).count() as u64;
        // Within a pass the timer yields to requests, and after it not.
        let ends_pass = |effect: &Effect| {
            matches!(effect, Effect::SetTimer { timer: Timer::Handoff, yields: false, .. })
        };
        if effects.iter().any(ends_pass) {
            self.parts.storage.end_handoff_pass();
            let status = &self.parts.status;
            status.handed_over.store(std::mem::take(&mut self.handed_over), Ordering::Relaxed);
            status.hints.store(self.parts.storage.hints(), Ordering::Relaxed);
            // Released after the count, so that whoever sees the new pass sees its hints too.
            status.passes.fetch_add(1, Ordering::Release);
        }
    }

    fn reply(&mut self, number: u64, response: Response) {
        let Some(Waiting { reply, kind, began }) = self.replies.remove(&number) else {
            unreachable!(
                "the core replies once to each request, and request {number} has its reply"
            );
        };
        self.parts.metrics.answered(kind, &response, began.elapsed());
        self.parts.outbound.reply(reply, Reply::counted(response, &self.parts.memory));
    }

    /// Ends the turn: sends what it has brought forth.
    fn end_turn(&mut self, inputs: usize) -> ControlFlow<()> {
        self.send_commits();
        if self.has_failed {
            return ControlFlow::Break(());
        }
        self.parts.metrics.turn(inputs);
        let status = &self.parts.status;
        status.pending.store(self.parts.replica.pending(), Ordering::Relaxed);
        status.catching_up.store(self.parts.replica.catching_up(), Ordering::Relaxed);
        status.exchanges.building(self.parts.replica.trees_left());
        if let Some(permille) = self.parts.replica.reaped_permille() {
            status.reaps_at.store(permille, Ordering::Relaxed);
        }
        status.hints.store(self.parts.storage.hints(), Ordering::Relaxed);
        status.unrepaired.store(self.parts.replica.unrepaired(), Ordering::Relaxed);
        let looks = self.parts.replica.is_looking_for_damage();
        status.looks_for_damage.store(looks, Ordering::Relaxed);
        status.unsynced.store(self.barriers.len(), Ordering::Relaxed);
        status.clock_entries.store(self.parts.storage.clock_entries(), Ordering::Relaxed);
        status.step.store(self.parts.storage.step() - 1, Ordering::Relaxed);
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests;
