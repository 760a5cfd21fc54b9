//! Prefetch: while reads from disk are slow, a shard has records read in the background before it
//! runs the steps that need them, as TigerBeetle does.
//!
//! A request or a peer's message whose record is not in memory waits here until the record is in
//! the cache. The shard meanwhile handles all other inputs. The core notices nothing: a step still
//! reads from the engine if a prefetch has failed, and so it alone deals with errors (W1).
//!
//! **Order.** Inputs for one key keep their order, so that an owner does not see a gap between the
//! changes of a cart. Everything else may overtake them, including views, barriers and reap rounds.
//! That is safe, because the protocol lets the network delay any message, and checks its fences in
//! the step. A request has not started while it waits, and its deadline counts from its arrival.
//!
//! **Limits.** A waiting input counts against the memory budget as if it were still in the inbox.
//! As many inputs may wait as the inbox holds. When a key's turn comes, rule O1 applies to its
//! requests and to peers' reads, and the key is not read if that sheds all of its inputs.
//!
//! Background work, which scans or names many keys, still reads on the shard's thread. It does so
//! one page at a time, and the throttle lengthens its pauses when requests become slow.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use cartwheel_protocol::{
    Message, format,
    id::NodeId,
    key::RecordKey,
    queue::{Call, Shedder},
    view::View,
};

use super::{Io, Usage};
use crate::{
    Limits,
    storage::{Loaded, ShardStorage},
};

/// An input whose step may read one record.
#[derive(Clone, Debug)]
pub(super) enum Arrival<C> {
    /// A client's request.
    Request(Call<C>),
    /// A peer's message, with its arrival time.
    Message { from: NodeId, message: Message, at: Duration },
}

/// What a shard must do with an input that it has offered to the [`Prefetcher`].
pub(super) enum Offered<C> {
    /// Process it now.
    Ready(Arrival<C>),
    /// Nothing: [`Prefetcher::start_reads`] or [`Prefetcher::finish`] returns it later.
    Waiting,
    /// Refuse or drop it.
    Shed(Arrival<C>),
}

/// The inputs of one shard that wait for their records.
#[derive(Clone, Debug)]
pub(super) struct Prefetcher<C> {
    me: NodeId,
    view: Option<Arc<View>>,
    limits: Limits,
    /// The inputs of each key that is being read or queued, in arrival order.
    waiting: HashMap<RecordKey, Vec<Arrival<C>>>,
    /// The number of inputs in `waiting`.
    count: usize,
    /// The memory of those inputs.
    usage: Usage,
    /// The keys whose reads have not started.
    queue: VecDeque<RecordKey>,
    shedder: Shedder,
}

impl<C> Arrival<C> {
    /// Returns whether the input's step would read its `key` from the engine.
    fn reads_engine(&self, key: &RecordKey, storage: &ShardStorage) -> bool {
        if let Self::Message { message, .. } = self
            && message.expected_digest().is_some_and(|digest| storage.has_digest(key, digest))
        {
            return false;
        }
        !storage.is_in_memory(key)
    }

    /// Returns the part of `usage` that counts this input, and the input's size.
    fn share_of<'a>(&self, usage: &'a mut Usage) -> (&'a mut usize, usize) {
        match self {
            Self::Request(call) => (&mut usage.requests, format::request_size_hint(&call.request)),
            Self::Message { message, .. } => {
                (&mut usage.messages, format::message_size_hint(message))
            }
        }
    }
}

impl<C> Prefetcher<C> {
    /// Creates the prefetcher of one of the shards of the node `me`.
    pub(super) fn new(me: NodeId, limits: Limits) -> Self {
        Self {
            me,
            view: None,
            limits,
            waiting: HashMap::new(),
            count: 0,
            usage: Usage::default(),
            queue: VecDeque::new(),
            shedder: Shedder::default(),
        }
    }

    /// Sets the view, which tells the requests that read here from those that are forwarded.
    pub(super) fn adopt(&mut self, view: &Arc<View>) {
        self.view = Some(view.clone());
    }

    /// Returns the memory of the waiting inputs.
    pub(super) fn usage(&self) -> Usage {
        self.usage
    }

    /// Returns whether reads are slow, or inputs still wait.
    pub(super) fn is_active(&self, storage: &ShardStorage) -> bool {
        storage.recent_reads().is_slow || !self.waiting.is_empty()
    }

    /// Decides whether an input must wait for its record, and if so queues the key.
    pub(super) fn offer(&mut self, arrival: Arrival<C>, storage: &mut ShardStorage) -> Offered<C> {
        if !self.is_active(storage) {
            return Offered::Ready(arrival);
        }

        let Some(key) = self.key_of(&arrival) else { return Offered::Ready(arrival) };
        // An input must not overtake those that already wait for the same key.
        let is_new = !self.waiting.contains_key(&key);
        if is_new && (!storage.recent_reads().is_slow || !arrival.reads_engine(&key, storage)) {
            return Offered::Ready(arrival);
        }
        if self.count >= self.limits.max_waiting_inputs {
            return Offered::Shed(arrival);
        }

        if is_new {
            storage.begin_prefetch(key.clone());
            self.queue.push_back(key.clone());
        }
        let (used, bytes) = arrival.share_of(&mut self.usage);
        *used += bytes;
        self.count += 1;
        self.waiting.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(arrival);
        Offered::Waiting
    }

    /// Starts as many queued reads as may run, and returns the inputs that are shed instead. A read
    /// counts until the shard has taken its result, so that results do not pile up in the inbox of
    /// a blocked shard.
    pub(super) fn start_reads(
        &mut self,
        io: &mut impl Io<Client = C>,
        storage: &mut ShardStorage,
        now: Duration,
    ) -> Vec<Arrival<C>> {
        let affordable = self.limits.max_read_bytes / storage.recent_reads().max_bytes.max(1);
        let mut shed = Vec::new();
        while self.running() < affordable.clamp(1, self.limits.max_reads)
            && let Some(key) = self.queue.pop_front()
        {
            let mut waiting = self.waiting.remove(&key).expect("a queued key has waiting inputs");
            shed.extend(waiting.extract_if(.., |arrival| self.sheds(io, arrival, now)));
            if waiting.is_empty() {
                storage.finish_prefetch(key, None);
            } else {
                self.waiting.insert(key.clone(), waiting);
                io.prefetch(key);
            }
        }
        if self.queue.is_empty() {
            self.shedder.reset();
        }
        self.release(&shed);
        shed
    }

    /// Caches the result of a read, and returns the inputs that have waited for it. The shard must
    /// process them before it offers another.
    pub(super) fn finish(
        &mut self,
        key: RecordKey,
        read: Option<Box<Loaded>>,
        storage: &mut ShardStorage,
    ) -> Vec<Arrival<C>> {
        let waiting = self.waiting.remove(&key).expect("a read has waiting inputs");
        self.release(&waiting);
        storage.finish_prefetch(key, read);
        waiting
    }

    /// Returns the number of reads that have started and not finished.
    fn running(&self) -> usize {
        self.waiting.len() - self.queue.len()
    }

    /// Stops counting inputs that no longer wait.
    fn release(&mut self, arrivals: &[Arrival<C>]) {
        self.count -= arrivals.len();
        for arrival in arrivals {
            let (used, bytes) = arrival.share_of(&mut self.usage);
            *used -= bytes;
        }
    }

    /// Returns the key of the record that an input's step is likely to read.
    fn key_of(&self, arrival: &Arrival<C>) -> Option<RecordKey> {
        match arrival {
            Arrival::Request(call) => {
                let view = self.view.as_ref()?;
                let key = view.place(call.request.key.clone());
                view.owns(self.me, key.partition, view.bucket(&key.key.bucket)?.n).then_some(key)
            }
            Arrival::Message { message, .. } => {
                Some(RecordKey { partition: message.partition(), key: message.key()?.clone() })
            }
        }
    }

    /// Returns whether to shed an input whose key leaves the queue. A peer's write is kept, because
    /// its coordinator has performed it already.
    fn sheds(&mut self, io: &impl Io<Client = C>, arrival: &Arrival<C>, now: Duration) -> bool {
        let (arrived, timeout) = match arrival {
            Arrival::Request(call) if io.is_abandoned(&call.client) => return true,
            Arrival::Request(call) => {
                (call.arrived, Duration::from_millis(call.request.timeout_ms.into()))
            }
            Arrival::Message { message, at, .. } if message.is_read() => (*at, Duration::MAX),
            Arrival::Message { .. } => return false,
        };
        let delay = now.saturating_sub(arrived);
        self.shedder.sheds_after(delay, timeout, self.queue.len(), now) || delay >= timeout
    }
}

#[cfg(test)]
mod tests;
