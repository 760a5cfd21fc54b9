//! Tests of the prefetcher, whose reads the test performs.

use cartwheel_protocol::{
    bucket::BucketName,
    id::AddId,
    key::Key,
    object::Addition,
    record::{Record, Storage, Stored},
    request::{Operation, Refusal, Request, Response},
    view::ViewId,
};

use super::*;
use crate::shard::{
    Dropped,
    tests::{Node, messages_of, node, view},
};

const TIMEOUT_MS: u32 = 5_000;
const MAX_READS: usize = 32;

/// A shard that has found reads to be slow.
struct Fixture(Node);

fn key(name: usize) -> RecordKey {
    view(1).place(Key::new(BucketName::new("carts").expect("a name"), name.to_be_bytes()))
}

impl Fixture {
    fn new() -> Self {
        let node = node(1, &view(1));
        assert_eq!(node.shard.limits.max_reads, MAX_READS);
        (0..64).for_each(|_| node.shard.storage.note_read(Duration::from_secs(1), 0));
        Self(node)
    }

    fn prefetcher(&self) -> &Prefetcher<u64> {
        &self.0.shard.prefetcher
    }

    fn offer_arrival(&mut self, arrival: Arrival<u64>) -> Offered<u64> {
        self.0.shard.prefetcher.offer(arrival, &mut self.0.shard.storage)
    }

    /// Offers a get, whose timeout also serves as the number of its client.
    fn offer(&mut self, key: &RecordKey, timeout_ms: u32) -> Offered<u64> {
        let key = key.key.clone();
        let operation = Operation::Get;
        let request = Request { key, operation, quorum: None, strict: false, timeout_ms };
        let call = Call { request, client: timeout_ms.into(), arrived: self.0.io.now };
        self.offer_arrival(Arrival::Request(call))
    }

    /// Offers gets for the keys `0..keys`, and starts to read them.
    fn fill(&mut self, keys: usize, timeout_ms: u32) {
        assert!(
            (0..keys).all(|name| matches!(self.offer(&key(name), timeout_ms), Offered::Waiting))
        );
        assert!(self.start_reads().is_empty());
    }

    fn start_reads(&mut self) -> Vec<Arrival<u64>> {
        let Node { shard, io, .. } = &mut self.0;
        let now = io.now;
        shard.prefetcher.start_reads(io, &mut shard.storage, now)
    }

    /// Performs the oldest read that has started, on a slow disk.
    fn read(&mut self) -> (RecordKey, Option<Box<Loaded>>) {
        let key = self.0.io.prefetches.pop_front().expect("a read has started");
        let read = Loaded::read(&self.0.io.engine, &key).expect("a read");
        self.0.shard.storage.note_read(Duration::from_secs(1), 0);
        (key, Some(Box::new(read)))
    }

    fn finish(&mut self, (key, read): (RecordKey, Option<Box<Loaded>>)) -> Vec<Arrival<u64>> {
        self.0.shard.prefetcher.finish(key, read, &mut self.0.shard.storage)
    }

    /// Ends one read after `ms`, starts the next, and returns the inputs that this sheds.
    fn shed_after(&mut self, ms: u64) -> Vec<Arrival<u64>> {
        self.0.advance(Duration::from_millis(ms));
        let read = self.read();
        assert!(!self.finish(read).is_empty());
        self.start_reads()
    }
}

#[test]
fn inputs_for_one_key_keep_their_order_and_a_late_read_does_not_undo_a_write() {
    let mut shard = Fixture::new();
    shard.fill(1, 1);
    let stale = shard.read();
    let record = Record { corrupt: Some(ViewId::of_layout(1)), ..Record::default() };
    let engine = shard.0.io.engine.clone();
    shard.0.shard.storage.over(&engine).write(key(0), Some(record.clone()));
    assert!(matches!(shard.offer(&key(0), 2), Offered::Waiting), "although it is in memory");

    let clients = shard.finish(stale).into_iter().map(|arrival| match arrival {
        Arrival::Request(call) => call.client,
        Arrival::Message { .. } => unreachable!("none was offered"),
    });
    assert_eq!(Vec::from_iter(clients), [1, 2]);
    assert_eq!(shard.0.shard.storage.over(&engine).read(&key(0)), Stored::Found(record));
}

#[test]
fn backlog_of_a_blocked_disk_is_bounded_and_counts_as_memory() {
    let mut shard = Fixture::new();
    let keys = 2 * MAX_READS;
    shard.fill(keys, TIMEOUT_MS);
    assert_eq!(shard.0.io.prefetches.len(), MAX_READS);
    let first = key(0);
    let capacity = shard.prefetcher().limits.max_waiting_inputs;
    let more = (0..capacity).filter(|_| matches!(shard.offer(&first, 1), Offered::Waiting));
    assert_eq!(keys + more.count(), capacity);
    shard.0.turn();
    assert!(shard.0.io.usage.requests > 100 * capacity);

    assert!((0..keys).all(|_| shard.shed_after(0).is_empty()));
    assert_eq!((shard.prefetcher().count, shard.prefetcher().usage), (0, Usage::default()));
    assert!(matches!(shard.offer(&first, 1), Offered::Ready(_)), "its absence is cached");
}

#[test]
fn only_a_standing_queue_sheds_and_a_short_one_after_half_the_timeout() {
    let mut shard = Fixture::new();
    shard.fill(MAX_READS + 100, TIMEOUT_MS);
    assert_eq!(shard.shed_after(400).len(), 0, "a stall");
    assert_eq!(shard.shed_after(499).len(), 0);
    assert_eq!(shard.shed_after(1).len(), 98 - 64);
    assert_eq!(shard.shed_after(1_600).len(), 0);
    assert_eq!(shard.shed_after(1).len(), 62);
}

#[test]
fn standing_queue_sheds_the_reads_of_peers_but_not_their_writes() {
    let mut shard = Fixture::new();
    shard.fill(MAX_READS + 1, TIMEOUT_MS);
    let add = [Addition::new(AddId(1), "milk", 1)].into();
    let change = Operation::Change { cancel: [].into(), add, context: None };
    for (name, operation) in [("read", Operation::Get), ("written", change)] {
        let message = messages_of(name, operation).remove(0);
        let arrival = Arrival::Message { from: NodeId(2), message, at: shard.0.io.now };
        assert!(matches!(shard.offer_arrival(arrival), Offered::Waiting));
    }
    (100..200).for_each(|name| drop(shard.offer(&key(name), TIMEOUT_MS)));
    assert_eq!(shard.shed_after(101).len(), 0);
    let shed = shard.shed_after(500);
    let [Arrival::Message { message, .. }] = &shed[..] else { panic!("{} are shed", shed.len()) };
    assert_eq!(message.key().map(|key| &*key.name), Some(&b"read"[..]));
}

#[test]
fn key_is_not_read_for_expired_and_abandoned_requests() {
    let mut shard = Fixture::new();
    shard.offer(&key(0), TIMEOUT_MS);
    shard.0.io.abandoned.insert(TIMEOUT_MS.into());
    shard.offer(&key(0), 1);
    shard.0.advance(Duration::from_millis(1));
    assert_eq!(shard.start_reads().len(), 2);
    assert_eq!((shard.prefetcher().count, shard.0.io.prefetches.len()), (0, 0));
}

#[test]
fn shed_request_is_refused_and_shed_message_is_counted() {
    let mut shard = Fixture::new();
    assert!(shard.0.shard.is_prefetching());
    shard.offer(&key(0), 1);
    shard.0.advance(Duration::from_millis(1));
    shard.0.turn();
    assert_eq!(shard.0.take_response(1), Some(Response::Refused(Refusal::Overloaded)));

    shard.0.shard.prefetcher.limits.max_waiting_inputs = 0;
    shard.0.deliver(NodeId(2), messages_of("read", Operation::Get).remove(0));
    shard.0.turn();
    assert_eq!(shard.0.io.dropped, [Dropped::Message]);
}
