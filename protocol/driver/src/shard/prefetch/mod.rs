//! Prefetch: while reads from disk are slow, a shard reads records on other threads before it runs
//! the steps that need them, as TigerBeetle does.
//!
//! A request or a peer's message whose record is not in memory waits here until the record is in
//! the cache. The shard meanwhile handles all other inputs. The core notices nothing: a step still
//! reads from the engine if a prefetch has failed, and so it alone deals with errors (W1).
//!
//! **Detection.** On Linux, a read's duration counts only if its thread has slept. A busy core also
//! makes reads slow, but more threads would only add to its load.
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

#[path = "../../../../../node/src/shard/readers.rs"]
mod readers;

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{Message, format, id::NodeId, key::RecordKey, queue::Shedder, view::View};

pub(crate) use self::readers::{Fetched, Readers};
use super::{Call, ShardStorage, pool::MAX_QUEUED_REQUESTS};
use crate::{
    config::NodeConfig,
    load::memory::{Memory, Part, Reservation},
};

/// Maximum number of concurrent reads per shard.
const MAX_READS: usize = 32;
/// The mean duration of a read at which prefetching starts. It stops at half of that. Handing a
/// read to another thread costs the shard about a tenth of it.
const SLOW_READ: Duration = Duration::from_micros(100);
/// The number of reads over which [`RecentReads`] averages.
const AVERAGED_READS: u32 = 64;
/// The longest duration that a read counts with. One or two stalled reads do not make the disk seem
/// slow.
const MAX_SAMPLE: Duration = Duration::from_micros(2_500);
/// The time that reading a byte may take without the disk, for copies and checksums.
const NANOS_PER_BYTE: u64 = 2;

/// An input whose step may read one record.
pub(super) enum Arrival {
    /// A client's request.
    Request(Call),
    /// A peer's message, with its arrival time.
    Message { from: NodeId, message: Message, at: Instant },
}

/// What a shard must do with an input that it has offered to the [`Prefetcher`].
pub(super) enum Offered {
    /// Process it now.
    Ready(Arrival),
    /// Nothing: [`Prefetcher::start_reads`] or [`Prefetcher::finish`] returns it later.
    Waiting,
    /// Refuse or drop it.
    Shed(Arrival),
}

/// The duration and size of a shard's recent reads from the engine.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecentReads {
    mean: Duration,
    is_slow: bool,
    /// The size of the largest value, which decays with later reads.
    max_bytes: usize,
}

/// The inputs of one shard that wait for their records.
pub(crate) struct Prefetcher {
    me: NodeId,
    view: Option<Arc<View>>,
    readers: Readers,
    memory: Arc<Memory>,
    /// The memory that the values of concurrent reads should stay within, in bytes.
    max_read_bytes: usize,
    /// The inputs of each key that is being read or queued, in arrival order.
    waiting: HashMap<RecordKey, Vec<(Arrival, Reservation)>>,
    /// The number of inputs in `waiting`.
    count: usize,
    /// The limit on `count`.
    capacity: usize,
    /// The keys that wait for a thread.
    queue: VecDeque<RecordKey>,
    shedder: Shedder,
    /// The origin of the shedder's times.
    started: Instant,
}

impl RecentReads {
    /// Adds a read of a value of `bytes`.
    pub(super) fn with(self, took: Duration, bytes: usize) -> Self {
        let waited = took.saturating_sub(Duration::from_nanos(NANOS_PER_BYTE * bytes as u64));
        let mean = (self.mean * (AVERAGED_READS - 1) + waited.min(MAX_SAMPLE)) / AVERAGED_READS;
        let is_slow = mean >= if self.is_slow { SLOW_READ / 2 } else { SLOW_READ };
        let max_bytes = bytes.max(self.max_bytes - self.max_bytes / AVERAGED_READS as usize);
        Self { mean, is_slow, max_bytes }
    }
}

impl Prefetcher {
    /// Creates the prefetcher of one of the shards of the node `me`.
    pub(crate) fn new(
        me: NodeId,
        config: &NodeConfig,
        readers: Readers,
        memory: Arc<Memory>,
    ) -> Self {
        Self {
            me,
            view: None,
            readers,
            max_read_bytes: memory.waiting_limit() / 4 / usize::from(config.shards),
            memory,
            waiting: HashMap::new(),
            count: 0,
            capacity: MAX_QUEUED_REQUESTS + config.message_queue,
            queue: VecDeque::new(),
            shedder: Shedder::default(),
            started: Instant::now(),
        }
    }

    /// Sets the view, which tells the requests that read here from those that are forwarded.
    pub(super) fn adopt(&mut self, view: &Arc<View>) {
        self.view = Some(view.clone());
    }

    /// Decides whether an input must wait for its record, and if so queues the key.
    pub(super) fn offer(&mut self, arrival: Arrival, storage: &mut ShardStorage) -> Offered {
        let is_slow = storage.recent_reads().is_slow;
        if !is_slow && self.waiting.is_empty() {
            self.readers.stop();
            return Offered::Ready(arrival);
        }

        let Some(key) = self.key_of(&arrival) else { return Offered::Ready(arrival) };
        // An input must not overtake those that already wait for the same key.
        let is_new = !self.waiting.contains_key(&key);
        if is_new && (!is_slow || storage.is_in_memory(&key)) {
            return Offered::Ready(arrival);
        }
        if self.count >= self.capacity {
            return Offered::Shed(arrival);
        }

        if is_new {
            storage.begin_prefetch(key.clone());
            self.queue.push_back(key.clone());
        }

        let memory = match &arrival {
            Arrival::Request(call) => {
                self.memory.hold(Part::Requests, format::request_size_hint(&call.request))
            }
            Arrival::Message { message, .. } => {
                self.memory.hold(Part::Messages, format::message_size_hint(message))
            }
        };
        self.count += 1;
        self.waiting.entry(key).or_insert_with(|| Vec::with_capacity(1)).push((arrival, memory));
        Offered::Waiting
    }

    /// Caches the result of a read, and returns the inputs that have waited for it. The shard must
    /// process them before it offers another.
    pub(super) fn finish(
        &mut self,
        fetched: Fetched,
        storage: &mut ShardStorage,
    ) -> impl ExactSizeIterator<Item = Arrival> + use<> {
        self.readers.release(&fetched);
        let waiting = self.waiting.remove(&fetched.key).expect("a read has waiting inputs");
        self.count -= waiting.len();
        storage.finish_prefetch(fetched.key, fetched.read);
        waiting.into_iter().map(|(arrival, _)| arrival)
    }

    /// Returns the key of the record that an input's step is likely to read.
    fn key_of(&self, arrival: &Arrival) -> Option<RecordKey> {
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

    /// Hands queued keys to the threads, and returns the inputs that are shed instead. A read
    /// counts until the shard has taken its result, so that results do not pile up in the inbox of
    /// a blocked shard.
    pub(super) fn start_reads(&mut self, storage: &mut ShardStorage, now: Instant) -> Vec<Arrival> {
        let affordable = self.max_read_bytes / storage.recent_reads().max_bytes.max(1);
        let mut shed = Vec::new();
        while self.readers.running() < affordable.clamp(1, MAX_READS)
            && let Some(key) = self.queue.pop_front()
        {
            let mut waiting = self.waiting.remove(&key).expect("a queued key has waiting inputs");
            let late = waiting.extract_if(.., |(arrival, _)| self.sheds(arrival, now));
            shed.extend(late.map(|(arrival, _)| arrival));
            if waiting.is_empty() {
                storage.finish_prefetch(key, None);
            } else {
                self.waiting.insert(key.clone(), waiting);
                self.readers.read(key);
            }
        }
        if self.queue.is_empty() {
            self.shedder.reset();
        }
        self.count -= shed.len();
        shed
    }

    /// Returns whether to shed an input whose key leaves the queue. A peer's write is kept, because
    /// its coordinator has performed it already.
    fn sheds(&mut self, arrival: &Arrival, now: Instant) -> bool {
        let (delay, timeout) = match arrival {
            Arrival::Request(call) if call.reply.is_closed() => return true,
            Arrival::Request(call) => {
                (now - call.arrived, Duration::from_millis(call.request.timeout_ms.into()))
            }
            Arrival::Message { message, at, .. } if message.is_read() => (now - *at, Duration::MAX),
            Arrival::Message { .. } => return false,
        };
        self.shedder.sheds_after(delay, timeout, self.queue.len(), now - self.started)
            || delay >= timeout
    }
}

#[cfg(test)]
mod tests;
