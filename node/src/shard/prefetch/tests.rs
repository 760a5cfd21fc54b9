//! Tests of the prefetcher, on an engine whose reads the test blocks.

use std::sync::RwLock;

use bytes::Bytes;
use cartwheel_protocol::{
    bucket::BucketName,
    key::Key,
    record::{Record, Storage, Stored},
    request::{Operation, Request},
    view::ViewId,
};
use metrics::Counter;
use tokio::sync::oneshot;

use super::*;
use crate::{
    committer::{Overlay, ShardId, Watermarks, commit_round},
    config::NodeConfig,
    engine::{Engine, EngineError, Layer, MemoryEngine},
    shard::{InboxReceiver, ShardEvent, inbox, tests::view},
};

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
    now: Instant,
}

fn key(name: usize) -> RecordKey {
    view(1).place(Key::new(BucketName::new("carts").expect("a name"), name.to_be_bytes()))
}

impl Fixture {
    fn new(engine: &Arc<Blocking>) -> Self {
        let memory = Arc::new(Memory::from_config(&NodeConfig::default()));
        let (inbox, receiver) = inbox(1, 1, &memory);
        let readers = Readers::new(engine.clone(), inbox);
        let mut prefetcher = Prefetcher::new(NodeId(1), 1, readers, memory);
        prefetcher.adopt(&view(1));
        let overlay = Overlay::new(engine.clone(), ShardId(0));
        let storage = ShardStorage::new(overlay, ShardId(0), 1, Counter::noop());
        (0..AVERAGED_READS).for_each(|_| storage.note_read(MAX_SAMPLE, None));
        Self { prefetcher, storage: storage.with_cache(1 << 20), receiver, now: Instant::now() }
    }

    /// Offers a get, whose timeout serves as its `label`.
    fn offer(&mut self, key: &RecordKey, label: u32) -> Offered {
        let key = key.key.clone();
        let operation = Operation::Get;
        let request = Request { key, operation, quorum: None, strict: false, timeout_ms: label };
        let call = Call { request, reply: oneshot::channel().0, arrived: self.now };
        self.prefetcher.offer(Arrival::Request(call), &mut self.storage, self.now)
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
    assert!(matches!(shard.offer(&key(0), 1), Offered::Waiting));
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
fn backlog_of_a_blocked_disk_is_bounded_and_counts_as_memory() {
    let engine = Arc::new(Blocking::default());
    let mut shard = Fixture::new(&engine);
    let blocked = engine.1.write();
    let keys = MAX_READS + MIN_BACKLOG;
    assert!((0..keys).all(|name| matches!(shard.offer(&key(name), 1), Offered::Waiting)));
    assert_eq!(shard.prefetcher.readers.running(), MAX_READS);
    shard.now += 2 * MAX_DELAY;
    assert!(matches!(shard.offer(&key(keys), 1), Offered::Shed(_)));
    let first = key(0);
    let more = (0..2 * MAX_WAITING).filter(|_| matches!(shard.offer(&first, 1), Offered::Waiting));
    assert_eq!(keys + more.count(), MAX_WAITING);
    let requests = shard.prefetcher.memory.part(Part::Requests).clone();
    assert!(requests.in_use() > 100 * MAX_WAITING);
    drop(blocked);
    let released =
        (0..keys).map(|_| shard.prefetcher.finish(shard.fetched(), &mut shard.storage).count());
    assert_eq!(released.sum::<usize>(), MAX_WAITING);
    assert_eq!(requests.in_use(), 0);
    assert!(matches!(shard.offer(&first, 1), Offered::Ready(_)), "its absence is cached");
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
