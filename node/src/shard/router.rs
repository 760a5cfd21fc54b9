//! Router: sends clients' requests and peers' messages to the shard of their partition.
//!
//! The router never blocks on a full inbox. Client requests are then refused as overloaded, without
//! effect, and peer messages are dropped, which the protocol treats as message loss.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    BarrierStatus, CopyPage, CopyQuery, Input, Message, PassScope,
    id::NodeId,
    key::{Partition, Partitions},
    limits::MAX_KEY,
    request::{Operation, Refusal, Request, Response},
    shard_of,
    view::View,
};
use cartwheel_rpc::copies::CopyError;
use metrics::{Counter, counter};
use tokio::sync::oneshot;

use super::{Call, Inbox, Refused, Reply, ShardEvent};
use crate::{
    load::{
        memory::Memory,
        throttle::{Foreground, Throttle},
    },
    metrics::dropped,
    sync::Drain,
    system::clock::WallClock,
};

/// The timeout for reading a record that a backup has found corrupt.
const LOCAL_READ_MS: u32 = 1_000;

/// A guard that tells the shard to cancel a read if it is dropped before the reply arrives.
struct CancelOnDrop<'a>(Option<&'a Inbox>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(inbox) = self.0 {
            // A stopped shard has no reads to cancel.
            let _: Result<(), Refused> = inbox.notify(ShardEvent::Abandoned);
        }
    }
}

/// Dispatches events to the inboxes of the node's shards.
pub(crate) struct Router {
    inboxes: Vec<Inbox>,
    /// The partition count. It is set by the first view and never changes.
    partitions: OnceLock<Partitions>,
    throttle: Arc<Throttle>,
    memory: Arc<Memory>,
    clock: WallClock,
    /// Requests in flight.
    drain: Drain,
    /// Number of requests refused as overloaded, here or by a shard.
    overloaded: AtomicU64,
    received: Counter,
    dropped_requests: Counter,
    dropped_messages: Counter,
}

impl Router {
    pub(crate) fn new(
        inboxes: Vec<Inbox>,
        throttle: Arc<Throttle>,
        memory: Arc<Memory>,
        clock: WallClock,
    ) -> Self {
        Self {
            inboxes,
            throttle,
            memory,
            partitions: OnceLock::new(),
            clock,
            drain: Drain::new(),
            overloaded: AtomicU64::new(0),
            received: counter!("cartwheel_messages_received_total"),
            dropped_requests: dropped("requests"),
            dropped_messages: dropped("messages"),
        }
    }

    /// Returns the node's memory budget.
    pub(crate) fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Sends a client request to its shard and waits for the reply. Dropping the future cancels a
    /// read, and a write that has not started.
    pub(crate) async fn request(&self, request: Request) -> Reply {
        let reply = self.dispatch(request).await;
        if matches!(reply.response, Response::Refused(Refusal::Overloaded)) {
            self.overloaded.fetch_add(1, Ordering::Relaxed);
        }
        reply
    }

    /// Returns the number of requests that were refused as overloaded.
    pub(crate) fn overloaded(&self) -> u64 {
        self.overloaded.load(Ordering::Relaxed)
    }

    async fn dispatch(&self, request: Request) -> Reply {
        let refused = |refusal| Reply::from(Response::Refused(refusal));
        let Some(_request) = self.drain.enter() else {
            return refused(Refusal::NotReady);
        };
        // Requests cannot be routed before the first view.
        let Some(partitions) = self.partitions.get() else {
            return refused(Refusal::NotReady);
        };
        if !self.memory.has_room() {
            self.dropped_requests.increment(1);
            return refused(Refusal::Overloaded);
        }

        let partition = partitions.of(&request.key);
        let arrived = Instant::now();
        let is_read = request.operation.is_read();
        let (reply, receiver) = oneshot::channel();
        match self.inbox(partition).request(Call { request, reply, arrived }) {
            Ok(()) => {}
            Err(Refused::Full) => {
                self.dropped_requests.increment(1);
                return refused(Refusal::Overloaded);
            }
            Err(Refused::Stopped) => return refused(Refusal::NotReady),
        }

        // The outcome is unknown if the shard stops before it replies.
        let mut waiting = CancelOnDrop(is_read.then(|| self.inbox(partition)));
        let unknown = || refused(Refusal::Unavailable { have: 0, need: 1 });
        let reply = receiver.await.unwrap_or_else(|_| unknown());
        waiting.0 = None;

        // Definite refusals are fast under any load, so they would skew the latency samples.
        if !matches!(&reply.response, Response::Refused(refusal) if refusal.is_definite()) {
            let kind = if is_read { Foreground::Read } else { Foreground::Write };
            self.throttle.observe(kind, arrived.elapsed());
        }
        reply
    }

    /// Reads a page of a partition's local records, for a backup or a listing.
    pub(crate) async fn copies(&self, query: CopyQuery) -> Result<CopyPage, CopyError> {
        let partitions = self.partitions.get().ok_or(CopyError::NoView)?;
        if query.partition.0 >= partitions.count() {
            let last = partitions.count() - 1;
            let why = format!("there is no partition {}; the last is q{last}", query.partition);
            return Err(CopyError::Invalid(why));
        }
        if query.after.as_ref().is_some_and(|key| key.name.len() > MAX_KEY) {
            return Err(CopyError::Invalid(format!("a key has at most {MAX_KEY} bytes")));
        }

        let is_backup = query.with_values;
        let (reply, receiver) = oneshot::channel();
        let queued = self.inbox(query.partition).notify(ShardEvent::Copies { query, reply });
        queued.map_err(|_: Refused| CopyError::Busy)?;
        let page = receiver.await.map_err(|_| CopyError::Busy)?.ok_or(CopyError::NoView)?;
        if is_backup {
            self.start_repairs(&page).await?;
        }
        Ok(page)
    }

    /// Reads the corrupt records of a page, which starts their repair (W1). A scan changes nothing.
    async fn start_repairs(&self, page: &CopyPage) -> Result<(), CopyError> {
        for key in &page.corrupt {
            // Only a record that already awaits repair has a copy in the page.
            if page.copies.iter().any(|(copied, _)| copied == key) {
                continue;
            }
            let read = Request {
                key: key.clone(),
                operation: Operation::GetLocal,
                quorum: None,
                strict: false,
                timeout_ms: LOCAL_READ_MS,
            };
            if let Response::Refused(refusal) = self.request(read).await.response
                && ![Refusal::Corrupt, Refusal::UnknownBucket].contains(&refusal)
            {
                return Err(CopyError::Busy);
            }
        }
        Ok(())
    }

    /// Requests a barrier pass of every shard, if a scope is given, and then returns their
    /// statuses. Returns `None` if a shard has stopped or has no view.
    pub(crate) async fn barrier(&self, request: Option<PassScope>) -> Option<Vec<BarrierStatus>> {
        if let Some(scope) = request {
            self.broadcast(&Input::Barrier(scope));
        }
        let mut statuses = Vec::new();
        for inbox in &self.inboxes {
            let (reply, receiver) = oneshot::channel();
            inbox.notify(ShardEvent::BarrierStatus(reply)).ok()?;
            statuses.push(receiver.await.ok()??);
        }
        Some(statuses)
    }

    /// Routes a peer's messages to their shards, preserving the order within each shard. Returns
    /// false if any were dropped.
    pub(crate) fn deliver(&self, from: NodeId, messages: Vec<Message>) -> bool {
        self.received.increment(messages.len() as u64);
        if self.inboxes.len() == 1 {
            return self.deliver_to(0, from, messages);
        }
        let mut by_shard: Vec<Vec<Message>> = self.inboxes.iter().map(|_| Vec::new()).collect();
        for message in messages {
            by_shard[self.shard(message.partition())].push(message);
        }
        let mut accepted_all = true;
        for (shard, messages) in by_shard.into_iter().enumerate() {
            if !messages.is_empty() {
                accepted_all &= self.deliver_to(shard, from, messages);
            }
        }
        accepted_all
    }

    /// Sends an input, such as a suspicion or a change in free disk space, to every shard.
    pub(crate) fn broadcast(&self, input: &Input) {
        self.notify_all(|| ShardEvent::Input(input.clone()));
    }

    /// Reports the round trip of the handshake with a peer to every shard.
    pub(crate) fn connected(&self, node: NodeId, round_trip: Duration) {
        self.notify_all(|| ShardEvent::Connected { node, round_trip });
    }

    /// Sends an input to one shard.
    pub(crate) fn send(&self, shard: u16, input: Input) {
        if let Some(inbox) = self.inboxes.get(usize::from(shard)) {
            // The shard may have stopped already.
            let _: Result<(), Refused> = inbox.notify(ShardEvent::Input(input));
        }
    }

    /// Gives every shard a new view.
    pub(crate) fn adopt(&self, view: &Arc<View>) {
        self.partitions.get_or_init(|| view.partitions());
        self.notify_all(|| ShardEvent::View(view.clone()));
    }

    /// Stops every shard. Queued events are discarded.
    pub(crate) fn stop(&self) {
        self.notify_all(|| ShardEvent::Stop);
    }

    /// Starts refusing client requests. Peer messages are still accepted.
    pub(crate) fn drain(&self) {
        self.drain.begin();
    }

    /// Number of requests in flight.
    pub(crate) fn in_flight(&self) -> usize {
        self.drain.in_flight()
    }

    /// Number of requests and of messages that are queued for the shards.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        let sum = |(a, b): (usize, usize), (c, d): (usize, usize)| (a + c, b + d);
        self.inboxes.iter().map(Inbox::waiting).fold((0, 0), sum)
    }

    fn deliver_to(&self, shard: usize, from: NodeId, messages: Vec<Message>) -> bool {
        let count = messages.len() as u64;
        let accepted = self.inboxes[shard].messages(from, messages).is_ok();
        if !accepted {
            self.dropped_messages.increment(count);
        }
        accepted
    }

    fn notify_all(&self, event: impl Fn() -> ShardEvent) {
        for inbox in &self.inboxes {
            // The shard may have stopped already.
            let _: Result<(), Refused> = inbox.notify(event());
        }
    }

    fn inbox(&self, partition: Partition) -> &Inbox {
        &self.inboxes[self.shard(partition)]
    }

    fn shard(&self, partition: Partition) -> usize {
        usize::from(shard_of(partition, self.inboxes.len() as u16))
    }

    /// The node's wall clock.
    pub(crate) fn clock(&self) -> WallClock {
        self.clock
    }
}
