//! The I/O of a shard in a real node.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use cartwheel_driver::{
    shard::{Dropped, Event, Io, Usage},
    storage::{ShardStorage, rows::BASES},
};
use cartwheel_protocol::{
    BarrierStatus, CopyPage, CopyQuery, Effect, Input, Message, Priority, Replica, Report,
    id::NodeId, key::RecordKey, membership::ClusterTime, queue, request::Response,
};
use tokio::sync::oneshot;

use super::{
    Call, InboxReceiver, Outbound, Reply, ReplySender, ShardEvent, ShardStatus, TimeSource,
    key_trace::KeyTrace, readers::Readers,
};
use crate::{
    committer::{Commit, CommitSender, ShardId, Watermarks},
    engine::EngineReader,
    load::{
        memory::{Memory, Part},
        throttle::{Foreground, Throttle},
    },
    metrics::ShardMetrics,
};

/// The smallest change of the memory in flight that is charged to the budget, in bytes.
const MIN_CHANGE_BYTES: usize = 64 << 10;

/// The parts of the node that a shard uses.
pub(super) struct Parts<O> {
    pub(super) id: ShardId,
    pub(super) engine: EngineReader,
    pub(super) readers: Readers,
    pub(super) receiver: InboxReceiver,
    pub(super) watermarks: Arc<Watermarks>,
    pub(super) commits: CommitSender,
    pub(super) outbound: O,
    pub(super) time: TimeSource,
    pub(super) throttle: Arc<Throttle>,
    pub(super) memory: Arc<Memory>,
    pub(super) status: Arc<ShardStatus>,
    pub(super) metrics: ShardMetrics,
    pub(super) key_trace: Option<KeyTrace>,
    /// Whether the node runs the mutant `lose-base`, which commits heads without their bases.
    pub(super) loses_bases: bool,
}

/// The state of a shard's thread, apart from the shard.
pub(super) struct NodeIo<O> {
    pub(super) parts: Parts<O>,
    /// The origin of the shard's times.
    pub(super) started: Instant,
    /// The event that woke the thread, until the shard receives it.
    pub(super) first: Option<ShardEvent>,
    /// Queued page requests of listings, backups and expiry runs.
    pub(super) scans: VecDeque<(CopyQuery, oneshot::Sender<Option<CopyPage>>)>,
    /// The requests for the state of barriers that have arrived in this turn.
    pub(super) barrier_queries: Vec<oneshot::Sender<Option<BarrierStatus>>>,
    /// Whether the committer has failed. No later write will be acknowledged.
    has_failed: bool,
    /// What is currently charged to the memory budget.
    charged: Usage,
}

impl<O> NodeIo<O> {
    pub(super) fn new(parts: Parts<O>) -> Self {
        Self {
            parts,
            started: Instant::now(),
            first: None,
            scans: VecDeque::new(),
            barrier_queries: Vec::new(),
            has_failed: false,
            charged: Usage::default(),
        }
    }
}

impl<O: Outbound> Io for NodeIo<O> {
    type Client = ReplySender;

    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn cluster_time(&mut self) -> ClusterTime {
        (self.parts.time)()
    }

    fn receive(&mut self) -> Option<Event<ReplySender>> {
        loop {
            return Some(
                match self.first.take().or_else(|| self.parts.receiver.receive_more())? {
                    ShardEvent::Request { call: Call { request, reply, arrived }, .. } => {
                        let arrived = arrived - self.started;
                        Event::Request(queue::Call { request, client: reply, arrived })
                    }
                    ShardEvent::Abandoned => Event::Abandoned,
                    ShardEvent::Messages { from, messages, at, .. } => {
                        Event::Messages { from, messages, at: at - self.started }
                    }
                    ShardEvent::Connected { node, round_trip } => {
                        Event::Connected { node, round_trip }
                    }
                    ShardEvent::View(view) => Event::View(view),
                    ShardEvent::Input(input) => Event::Input(input),
                    ShardEvent::Fetched(fetched) => self.parts.readers.release(fetched),
                    ShardEvent::Durable => {
                        Event::Durable(self.parts.watermarks.take(self.parts.id))
                    }
                    ShardEvent::Copies { query, reply } => {
                        self.scans.push_back((query, reply));
                        continue;
                    }
                    ShardEvent::BarrierStatus(reply) => {
                        self.barrier_queries.push(reply);
                        continue;
                    }
                    ShardEvent::Stop => return None,
                },
            );
        }
    }

    fn waiting_requests(&self) -> usize {
        self.parts.receiver.waiting_requests()
    }

    fn is_abandoned(&self, client: &ReplySender) -> bool {
        client.is_closed()
    }

    fn step(
        &mut self,
        replica: &mut Replica,
        storage: &mut ShardStorage,
        input: Input,
        effects: &mut Vec<Effect>,
    ) -> usize {
        let mut records = storage.over(&self.parts.engine);
        match &mut self.parts.key_trace {
            Some(trace) => replica.step(&mut trace.around(&mut records, &input), input, effects),
            None => replica.step(&mut records, input, effects),
        }
        records.read_bytes()
    }

    fn send(&mut self, to: NodeId, message: Message) {
        let status = &self.parts.status;
        let sent = match message.priority() {
            Priority::Request => &status.request_messages,
            Priority::Page | Priority::Background => &status.background_messages,
        };
        sent.fetch_add(1, Ordering::Relaxed);
        self.parts.outbound.send(to, message);
    }

    fn reply(&mut self, call: queue::Call<ReplySender>, response: Response) {
        let counted = Reply::counted(response, &self.parts.memory);
        let took = self.now().saturating_sub(call.arrived);
        self.parts.metrics.record_response(call.request.operation.kind(), &counted.response, took);
        self.parts.outbound.reply(call.client, counted);
    }

    fn report(&mut self, replica: &Replica, report: Report) {
        let Parts { metrics, status, outbound, .. } = &mut self.parts;
        match report {
            Report::Compared { tree, outcome, .. } => {
                metrics.compared(outcome);
                status.exchanges.ended(tree, outcome, Instant::now());
            }
            Report::Adopted(_) => {
                status.exchanges.adopted(replica.exchanges(), replica.trees_left());
                status.publish_hints(replica);
                outbound.report(report);
            }
            Report::Responded(_)
            | Report::Silent(_)
            | Report::Newer(_)
            | Report::CaughtUp(_)
            | Report::Drained(_)
            | Report::ComparedAll(_)
            | Report::Corrupt(_)
            | Report::Reap { .. } => outbound.report(report),
            Report::Reaped(freed) => {
                metrics.reaped(&freed);
                status.freed.add(&freed);
            }
            Report::ReapEnded { .. } => {
                status.reap_permille.store(0, Ordering::Relaxed);
                outbound.report(report);
            }
            // Reap verdicts are counted by the shard that started the round.
            Report::Judged { .. } => {}
        }
    }

    /// Sends the commit first, so that the local fsync overlaps with the socket writes. If the
    /// committer's queue is full, the messages do not wait for it.
    fn flush(&mut self, mut commit: Option<Commit>) {
        if let Some(commit) = &mut commit
            && self.parts.loses_bases
        {
            commit.writes.retain(|write| write.key[0] != BASES);
        }
        let unsent = commit.and_then(|commit| self.parts.commits.try_send(commit));
        self.parts.outbound.flush();
        if let Some(commit) = unsent {
            self.has_failed |= self.parts.commits.send(commit).is_err();
        }
    }

    fn prefetch(&mut self, key: RecordKey) {
        self.parts.readers.read(key);
    }

    fn end_step(&mut self, replica: &Replica) {
        self.parts.status.exchanges.set_equal(replica.equal_exchanges());
    }

    fn must_stop(&self) -> bool {
        self.has_failed || self.parts.receiver.has_stopped()
    }

    fn note_dropped(&mut self, what: Dropped) {
        match what {
            Dropped::Message => self.parts.metrics.dropped_message(),
            Dropped::Page => self.parts.metrics.dropped_page(),
        }
    }

    fn note_copy_latency(&mut self, took: Duration) {
        self.parts.throttle.observe(Foreground::Copy, took);
    }

    fn note_usage(&mut self, usage: Usage) {
        charge(&self.parts.memory, &mut self.charged, usage);
    }

    fn has_room(&self) -> bool {
        self.parts.memory.has_room()
    }

    fn free_bytes(&self) -> usize {
        self.parts.memory.free_in_flight()
    }

    fn throttle_ms(&mut self, after_ms: u32) -> u32 {
        self.parts.throttle.scale_pause_ms(after_ms)
    }

    fn page_pause(&mut self) -> Duration {
        self.parts.throttle.page_pause()
    }
}

/// Adjusts what a shard has `charged` to the node's memory budget to its `usage`.
fn charge(memory: &Memory, charged: &mut Usage, usage: Usage) {
    for (part, charged, bytes, min_change) in [
        (Part::InFlight, &mut charged.in_flight, usage.in_flight, MIN_CHANGE_BYTES),
        (Part::Requests, &mut charged.requests, usage.requests, 1),
        (Part::Messages, &mut charged.messages, usage.messages, 1),
    ] {
        if bytes.abs_diff(*charged) >= min_change {
            let part = memory.part(part);
            part.add(bytes.saturating_sub(*charged));
            part.leave(charged.saturating_sub(bytes));
            *charged = bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_usage_counts_against_the_budget_until_it_ends() {
        const BUDGET: usize = 500 << 20;
        let memory = Memory::new(BUDGET, 100 << 20);
        let mut charged = Usage::default();
        for usage in [
            Usage { in_flight: BUDGET, ..charged },
            Usage { requests: BUDGET, ..charged },
            Usage { messages: BUDGET, ..charged },
        ] {
            charge(&memory, &mut charged, usage);
            assert!(!memory.has_room(), "{usage:?}");
            charge(&memory, &mut charged, Usage::default());
            assert!(memory.has_room(), "{usage:?}");
        }
    }
}
