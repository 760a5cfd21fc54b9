//! Tests of the prefetcher, on an engine whose reads the test blocks.

use std::sync::{RwLock, mpsc};

use bytes::Bytes;
use cartwheel_protocol::{
    bucket::BucketName,
    id::AddId,
    key::Key,
    object::Addition,
    record::{Record, Storage, Stored},
    request::{Operation, Request},
    view::ViewId,
};
use metrics::Counter;
use tokio::sync::oneshot;

use super::*;
use crate::{
    committer::{Overlay, ShardId, Watermarks, commit_round},
    engine::{Engine, EngineError, Layer, MemoryEngine},
    shard::{
        InboxReceiver, Reply, ShardEvent, inbox,
        tests::{messages_of, view},
    },
};

const TIMEOUT_MS: u32 = 5_000;

/// An engine whose reads block while the test holds the lock.
#[derive(Default)]
struct Blocking(MemoryEngine, RwLock<()>);

impl Layer for Blocking {
    fn below(&self) -> &dyn Engine {
        &self.0
    }

    fn read(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        // Poisoning only means that the test has failed already.
        drop(self.1.read());
        self.0.read(key)
    }
}

/// A prefetcher whose shard has found reads to be slow.
struct Fixture {
    prefetcher: Prefetcher,
    storage: ShardStorage,
    receiver: InboxReceiver,
    clients: Vec<oneshot::Receiver<Reply>>,
    now: Instant,
}

fn key(name: usize) -> RecordKey {
    view(1).place(Key::new(BucketName::new("carts").expect("a name"), name.to_be_bytes()))
}

impl Fixture {
    fn new(engine: &Arc<Blocking>) -> Self {
        let config = NodeConfig { message_queue: 1_000, ..NodeConfig::default() };
        let memory = Arc::new(Memory::from_config(&config));
        let (inbox, receiver) = inbox(1, 1, &memory);
        let readers = Readers::new(engine.clone(), inbox);
        let mut prefetcher = Prefetcher::new(NodeId(1), &config, readers, memory);
        prefetcher.adopt(&view(1));
        let overlay = Overlay::new(engine.clone(), ShardId(0));
        let storage = ShardStorage::new(overlay, ShardId(0), 1, Counter::noop());
        (0..AVERAGED_READS).for_each(|_| storage.note_read(MAX_SAMPLE, 0));
        let storage = storage.with_cache(1 << 20);
        Self { prefetcher, storage, receiver, clients: Vec::new(), now: Instant::now() }
    }

    /// Offers a get.
    fn offer(&mut self, key: &RecordKey, timeout_ms: u32) -> Offered {
        let key = key.key.clone();
        let operation = Operation::Get;
        let request = Request { key, operation, quorum: None, strict: false, timeout_ms };
        let (reply, client) = oneshot::channel();
        self.clients.push(client);
        let call = Call { request, reply, arrived: self.now };
        self.prefetcher.offer(Arrival::Request(call), &mut self.storage)
    }

    /// Offers gets for the keys `0..keys`, and starts to read them.
    fn fill(&mut self, keys: usize, timeout_ms: u32) {
        assert!(
            (0..keys).all(|name| matches!(self.offer(&key(name), timeout_ms), Offered::Waiting))
        );
        assert!(self.start_reads().is_empty());
    }

    fn start_reads(&mut self) -> Vec<Arrival> {
        self.prefetcher.start_reads(&mut self.storage, self.now)
    }

    /// Ends one read after `ms`, starts the next, and returns the inputs that this sheds.
    fn shed_after(&mut self, ms: u64) -> Vec<Arrival> {
        self.now += Duration::from_millis(ms);
        assert_ne!(self.prefetcher.finish(self.fetched(), &mut self.storage).len(), 0);
        self.start_reads()
    }

    fn fetched(&self) -> Fetched {
        let now = Instant::now();
        match self.receiver.receive(now, Some(now + Duration::from_secs(20))) {
            Ok(Some(ShardEvent::Fetched(fetched))) => fetched,
            Ok(Some(_) | None) | Err(_) => panic!("no read has finished"),
        }
    }
}

#[test]
fn inputs_for_one_key_keep_their_order_and_a_late_read_does_not_undo_a_write() {
    let engine = Arc::new(Blocking::default());
    let mut shard = Fixture::new(&engine);
    shard.fill(1, 1);
    let stale = shard.fetched();
    let record = Record { corrupt: Some(ViewId::of_layout(1)), ..Record::default() };
    shard.storage.write(key(0), Some(record.clone()));
    assert!(matches!(shard.offer(&key(0), 2), Offered::Waiting), "although it is in memory");
    shard.storage.end_step();
    let commits = Vec::from_iter(shard.storage.take_commit());
    commit_round(&*engine, &Watermarks::new(1, Box::new(|_, _| {})), commits).expect("memory");
    shard.storage.trim(1);
    // The cache may evict the new record before the old one arrives.
    shard.storage = shard.storage.with_cache(1 << 20);
    let labels = shard.prefetcher.finish(stale, &mut shard.storage).map(|arrival| match arrival {
        Arrival::Request(call) => call.request.timeout_ms,
        Arrival::Message { .. } => unreachable!("none was offered"),
    });
    assert_eq!(Vec::from_iter(labels), [1, 2]);
    assert_eq!(shard.storage.read(&key(0)), Stored::Found(record));
}

#[test]
fn backlog_of_a_blocked_disk_is_bounded_like_the_inbox_and_counts_as_memory() {
    let engine = Arc::new(Blocking::default());
    let mut shard = Fixture::new(&engine);
    let blocked = engine.1.write();
    let keys = 2 * MAX_READS;
    shard.fill(keys, TIMEOUT_MS);
    assert_eq!(shard.prefetcher.readers.running(), MAX_READS);
    let first = key(0);
    let capacity = MAX_QUEUED_REQUESTS + 1_000;
    let more = (0..capacity).filter(|_| matches!(shard.offer(&first, 1), Offered::Waiting));
    assert_eq!(keys + more.count(), capacity);
    let requests = shard.prefetcher.memory.part(Part::Requests).clone();
    assert!(requests.in_use() > 100 * capacity);
    drop(blocked);
    assert!((0..keys).all(|_| shard.shed_after(0).is_empty()));
    assert_eq!((shard.prefetcher.count, requests.in_use()), (0, 0));
    assert!(matches!(shard.offer(&first, 1), Offered::Ready(_)), "its absence is cached");
}

#[test]
fn only_a_standing_queue_sheds_and_a_short_one_after_half_the_timeout() {
    let mut shard = Fixture::new(&Arc::default());
    shard.fill(MAX_READS + 100, TIMEOUT_MS);
    assert_eq!(shard.shed_after(400).len(), 0, "a stall");
    assert_eq!(shard.shed_after(499).len(), 0);
    assert_eq!(shard.shed_after(1).len(), 98 - 64);
    assert_eq!(shard.shed_after(1_600).len(), 0);
    assert_eq!(shard.shed_after(1).len(), 62);
}

#[test]
fn standing_queue_sheds_the_reads_of_peers_but_not_their_writes() {
    let mut shard = Fixture::new(&Arc::default());
    shard.fill(MAX_READS + 1, TIMEOUT_MS);
    let add = [Addition::new(AddId(1), "milk", 1)].into();
    let change = Operation::Change { cancel: [].into(), add, context: None };
    for (name, operation) in [("read", Operation::Get), ("written", change)] {
        let message = messages_of(name, operation).remove(0);
        let arrival = Arrival::Message { from: NodeId(2), message, at: shard.now };
        assert!(matches!(shard.prefetcher.offer(arrival, &mut shard.storage), Offered::Waiting));
    }
    (100..200).for_each(|name| drop(shard.offer(&key(name), TIMEOUT_MS)));
    assert_eq!(shard.shed_after(101).len(), 0);
    let shed = shard.shed_after(500);
    let [Arrival::Message { message, .. }] = &shed[..] else { panic!("{} are shed", shed.len()) };
    assert_eq!(message.key().map(|key| &*key.name), Some(&b"read"[..]));
}

#[test]
fn key_is_not_read_for_expired_and_abandoned_requests() {
    let mut shard = Fixture::new(&Arc::default());
    shard.offer(&key(0), TIMEOUT_MS);
    shard.clients.clear();
    shard.offer(&key(0), 1);
    shard.now += Duration::from_millis(1);
    assert_eq!(shard.start_reads().len(), 2);
    assert_eq!((shard.prefetcher.count, shard.prefetcher.readers.running()), (0, 0));
}

#[test]
fn panic_does_not_wait_for_a_hung_read() {
    let engine = Arc::new(Blocking::default());
    let mut shard = Fixture::new(&engine);
    let _blocked = engine.1.write();
    shard.fill(1, TIMEOUT_MS);
    let (unwinding, unwound) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        let _dropped_in_order = (shard, unwinding);
        panic!("the store cannot be read");
    });
    let ended = unwound.recv_timeout(Duration::from_secs(20));
    assert_eq!(ended, Err(mpsc::RecvTimeoutError::Disconnected), "the shard still waits");
}

#[test]
fn only_repeated_waiting_for_the_disk_is_slow() {
    let after = |reads: RecentReads, count, took_us, bytes| {
        (0..count).fold(reads, |reads, _| reads.with(Duration::from_micros(took_us), bytes))
    };
    let fast = after(RecentReads::default(), 500, 10, 100);
    assert!(!after(fast, 2, 1_000_000, 100).is_slow, "preemptions");
    assert!(!after(fast, 500, 1_000, 1 << 20).is_slow, "large values");
    let slow = after(fast, 4, 2_000, 100);
    assert!(slow.is_slow);
    assert!(!after(slow, 100, 10, 100).is_slow);
}
