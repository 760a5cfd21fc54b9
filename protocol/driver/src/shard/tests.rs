//! Tests that drive shards one turn at a time with a simulated clock.

use std::sync::Arc;

use cartwheel_protocol::{
    Report,
    bucket::{Bucket, BucketName},
    format,
    id::{AddId, PutId, Zone},
    key::{Key, Partition, Partitions},
    object::Addition,
    record::{Storage, Stored},
    request::{Operation, Request},
    ring::{Command as LayoutCommand, Layout, Member},
    view::{Change, View},
    wire_version::BASE_VERSION,
};

use super::*;
use crate::{
    engine::{Reader, testing::TestEngine},
    storage::{engine_key, rows::BASES},
};

/// A delay long enough for all of a request's timers to expire.
const STALL: Duration = Duration::from_secs(60);

fn member(id: u64) -> Member {
    Member {
        id: NodeId(id),
        name: format!("n{id}").into(),
        address: "nowhere:1".into(),
        zone: Zone("z1".into()),
        weight: 1,
    }
}

pub(super) fn view(nodes: u64) -> Arc<View> {
    let partitions = Partitions::new(16).expect("a power of two");
    let layout = Layout::form((1..=nodes).map(member), partitions, Bucket::built_in());
    Arc::new(View::new(Arc::new(layout.expect("a layout"))))
}

pub(super) type Node = ManualShard<TestEngine>;

pub(super) fn node(id: u64, view: &Arc<View>) -> Node {
    ManualShard::new(NodeId(id), TestEngine::default(), view)
}

impl Node {
    fn request(&mut self, request: Request) -> u64 {
        let client = self.queue(request);
        self.turn();
        client
    }

    /// Makes all writes durable, and tells the shard.
    pub(super) fn sync(&mut self) {
        while self.commit(TestEngine::commit).expect("a commit") {
            self.turn();
        }
    }

    fn sent(&mut self) -> Vec<(NodeId, Message)> {
        std::iter::from_fn(|| self.take_message()).collect()
    }
}

fn request(bucket: &str, name: &str, operation: Operation) -> Request {
    let bucket = BucketName::new(bucket).expect("a name");
    let key = Key::new(bucket, name.as_bytes());
    Request { key, operation, quorum: None, strict: false, timeout_ms: 5_000 }
}

/// Returns the messages that the coordinator of a request for a cart sends to the other owners.
pub(super) fn messages_of(cart: &str, operation: Operation) -> Vec<Message> {
    let mut node = node(2, &view(3));
    node.request(request("carts", cart, operation));
    node.sync();
    node.sent().into_iter().map(|(_, message)| message).collect()
}

#[test]
fn queued_responses_are_handled_before_overdue_timers() {
    let view = view(3);
    let mut nodes: Vec<Node> = (1..=3).map(|id| node(id, &view)).collect();
    let put_id = PutId(7);
    let operation =
        Operation::Put { context: None, put_id, time_us: 0, value: b"v".as_slice().into() };
    let client = nodes[0].request(request("default", "k", operation));
    nodes[0].sync();
    let copies = nodes[0].sent();
    assert_eq!(copies.len(), 2, "one to each of the other owners");
    for (to, copy) in copies {
        let owner = &mut nodes[to.0 as usize - 1];
        owner.deliver(NodeId(1), copy);
        owner.turn();
        owner.sync();
        for (back, response) in owner.sent() {
            assert_eq!(back, NodeId(1));
            nodes[0].deliver(to, response);
        }
    }
    nodes[0].take_reports();
    assert!(nodes[0].take_response(client).is_none(), "the responses are still queued");
    nodes[0].advance(STALL);
    nodes[0].turn();
    let response = nodes[0].take_response(client).expect("an answer");
    assert!(matches!(response, Response::Written { slots: 2.., .. }), "{response}");
    let silent = |report: &Report| matches!(report, Report::Silent(_));
    assert!(!nodes[0].take_reports().iter().any(silent), "no peer timed out");
}

#[test]
fn equal_replica_of_an_uncached_cart_with_many_removals_is_neither_read_nor_sent() {
    let view = view(3);
    let mut nodes: Vec<Node> = (1..=3).map(|id| node(id, &view)).collect();
    let key = view.place(request("carts", "k", Operation::Get).key);
    let limits = Limits { cache_bytes: 1 << 10, ..Limits::default() };
    for owner in &mut nodes[1..] {
        owner.shard.storage = ShardStorage::new(ShardId(0), 1, &limits);
    }
    let mut exchange = |operation| {
        let client = nodes[0].request(request("carts", "k", operation));
        nodes[0].sync();
        let mut response_bytes = 0;
        for (to, message) in nodes[0].sent() {
            let owner = &mut nodes[to.0 as usize - 1];
            if message.is_read() {
                // A read of the engine would now wait for a prefetch, which never ends.
                (0..64).for_each(|_| owner.shard.storage.note_read(STALL, 0));
                owner.io.engine.set(&engine_key(&key), Some("unreadable".into()));
            }
            owner.deliver(NodeId(1), message);
            owner.turn();
            owner.sync();
            for (_, response) in owner.sent() {
                response_bytes += format::encode_message(&response).len();
                nodes[0].deliver(to, response);
            }
        }
        nodes[0].turn();
        (nodes[0].take_response(client).expect("a response"), response_bytes)
    };

    for first in [0, 2_000, 4_000] {
        let cancel: Vec<_> = (first..first + 2_000).map(AddId).collect();
        exchange(Operation::change(&cancel, &[]));
    }
    let (response, bytes) = exchange(Operation::Get);
    let Response::Found { object, owners: 2.., .. } = response else { panic!("{response}") };
    assert_eq!(object.cancelled().len(), 6_000);
    assert!(bytes < 200, "{bytes} bytes");
}

#[test]
fn timer_reset_earlier_in_the_turn_does_not_fire() {
    let view = view(5);
    let layout = view.layout();
    let bucket = BucketName::new("carts").expect("a name");
    let is_foreign = |name: &String| {
        let key = view.place(Key::new(bucket.clone(), name.as_bytes()));
        !layout.owns(NodeId(1), key.partition, 3)
    };
    let name = (0..).map(|number| format!("k{number}")).find(is_foreign).expect("a foreign key");
    let mut node = node(1, &view);
    let add = [Addition::new(AddId(1), "milk", 1)].into();
    let operation = Operation::Change { cancel: [].into(), add, context: None };
    let client = node.request(request("carts", &name, operation));
    assert_eq!(node.sent().len(), 1, "it is forwarded");
    // Both timers expire. The first switches to local coordination and resets the second.
    node.advance(STALL);
    node.turn();
    assert!(node.sent().len() > 1, "it is coordinated here");
    assert!(node.take_response(client).is_none(), "the deadline was reset");
    node.advance(STALL);
    node.turn();
    let response = node.take_response(client).expect("the deadline has passed");
    assert!(matches!(response, Response::Refused(_)), "{response}");
}

/// Returns the view in which n2 joins the single node n1.
fn joint_view() -> Arc<View> {
    let before = view(1);
    let next = before.layout().step(&[LayoutCommand::Join(member(2))], false);
    let next = Arc::new(next.expect("it may join"));
    Arc::new(before.joint(1, next, Change::default(), before.reaped()))
}

#[test]
fn page_requests_are_throttled_and_client_requests_are_not() {
    let mut nodes = [1, 2].map(|id| node(id, &joint_view()));
    let requests: Vec<Message> = nodes[1].sent().into_iter().map(|(_, message)| message).collect();
    assert!(
        requests.len() > 2 && requests.iter().all(|message| message.priority() == Priority::Page)
    );
    let source = &mut nodes[0];
    source.sent();
    for message in requests.iter().chain(&requests) {
        source.deliver(NodeId(2), message.clone());
    }
    source.io.page_pause = Duration::from_millis(10);
    source.turn();
    assert_eq!(source.sent().len(), 1, "one a turn");
    source.turn();
    assert_eq!(source.sent().len(), 0, "the next must wait");
    let client = source.request(request("default", "k", Operation::GetLocal));
    assert!(source.take_response(client).is_some());
    let mut served = 1;
    while let Some(next) = source.shard.page_queue.next() {
        source.io.now = next;
        source.turn();
        served += source.sent().len();
    }
    assert_eq!(served, requests.len(), "each page is served once");
}

fn add(id: u128, quantity: u32) -> Request {
    let add = [Addition::new(AddId(id), "milk", quantity)].into();
    request("carts", "k", Operation::Change { cancel: [].into(), add, context: None })
}

#[test]
fn expired_and_abandoned_writes_are_not_started() {
    let mut node = node(1, &view(3));
    let expired = node.queue(Request { timeout_ms: 1, ..add(1, 1) });
    let abandoned = node.queue(add(2, 1));
    node.io.abandoned.insert(abandoned);
    node.advance(Duration::from_millis(1));
    node.turn();
    let response = node.take_response(expired).expect("a reply");
    assert_eq!(response, Response::Refused(Refusal::Overloaded));
    assert_eq!(node.replica().pending(), 0);
}

#[test]
fn deadline_counts_from_arrival() {
    let mut node = node(1, &view(3));
    let client = node.queue(add(1, 1));
    node.advance(Duration::from_secs(4));
    node.turn();
    assert!(node.take_response(client).is_none(), "it has one second left");
    node.advance(Duration::from_secs(1));
    node.turn();
    let response = node.take_response(client).expect("a reply");
    assert!(matches!(response, Response::Refused(Refusal::Unavailable { .. })), "{response}");
}

#[test]
fn waiting_additions_share_changes_and_keep_their_own_results() {
    const INVALID: u128 = 23;
    let mut node = node(1, &view(3));
    let addition = |id| Request { quorum: Some(1), ..add(id, u32::from(id != INVALID)) };
    let replies: Vec<_> = (1..=60).map(|id| (id, node.queue(addition(id)))).collect();
    node.turn();
    while node.shard.requests.next_due(node.io.now).is_some() {
        node.turn();
        node.sync();
    }
    for (id, client) in replies {
        let expected = match id {
            INVALID => Response::Refused(Refusal::Quantity(0)),
            _ => Response::Written { slots: 1, nodes: 1, zones: 1 },
        };
        assert_eq!(node.take_response(client).expect("a reply"), expected);
    }
    let changes = node.sent().iter().filter(|(to, _)| *to == NodeId(2)).count();
    assert!(changes < 15, "{changes} changes were replicated");
    let client = node.request(request("carts", "k", Operation::GetLocal));
    let response = node.take_response(client).expect("a reply");
    let Response::Held { object, .. } = &response else { panic!("{response}") };
    assert_eq!(object.additions().len(), 59);
}

#[test]
fn records_of_one_step_reach_the_committer_together() {
    let joint = joint_view();
    let mut source = node(1, &view(1));
    let additions =
        (0..).map(|number| request("carts", &format!("k{number}"), add(1, 1).operation));
    let neighbours = additions.filter(|it| joint.partitions().of(&it.key) == Partition(0));
    for addition in neighbours.take(3) {
        source.request(Request { quorum: Some(1), ..addition });
    }
    source.adopt(&joint);

    // The joiner catches up on all three carts with one page.
    let mut joiner = node(2, &joint);
    let mut requests = joiner.sent().into_iter().map(|(_, message)| message);
    let request = requests.find(|message| message.partition() == Partition(0));
    source.deliver(NodeId(2), request.expect("a page request"));
    source.turn();
    source.sync();
    source.sent().into_iter().for_each(|(_, page)| joiner.deliver(NodeId(1), page));
    joiner.turn();

    let sizes = joiner.io.commits.iter().map(|commit| commit.writes.len());
    assert_eq!(Vec::from_iter(sizes.filter(|size| *size > 0)), [3]);
}

impl Node {
    /// Adds enough items to the cart of [`add`] to give it two rows, and commits them.
    fn fill_cart(&mut self) {
        for id in 1..=60 {
            self.request(Request { quorum: Some(1), ..add(id, 1) });
            self.sync();
        }
    }

    /// Returns the number of bases among the uncommitted writes.
    fn written_bases(&self) -> usize {
        let writes = self.io.commits.iter().flat_map(|commit| &commit.writes);
        writes.filter(|write| write.key[0] == BASES).count()
    }
}

#[test]
fn large_cart_gets_two_rows_only_once_the_view_allows_it() {
    let old = View::new(view(1).layout().clone()).with_wire_version(BASE_VERSION);
    let mut node = node(1, &Arc::new(old));
    node.fill_cart();
    let bases = node.io.engine.scan(&[BASES], None, 1).expect("a scan");
    assert_eq!(bases, []);

    node.adopt(&Arc::new(view(1).bumped(NodeId(1))));
    node.request(Request { quorum: Some(1), ..add(61, 1) });
    assert_eq!(node.written_bases(), 1);
}

/// The sender of a page may drop its copy, so the receiver must not rely on an old base (rule R1).
#[test]
fn page_rewrites_the_base_of_a_cached_cart_and_a_client_does_not() {
    let mut source = node(1, &view(1));
    source.fill_cart();
    let mut joiner = node(2, &view(1));
    let key = view(1).place(add(1, 1).key);
    let Stored::Found(record) = source.shard.storage.over(&source.io.engine).read(&key) else {
        panic!("the cart was written")
    };
    joiner.shard.storage.over(&joiner.io.engine).write(key.clone(), Some(record));
    joiner.shard.storage.end_step();
    joiner.turn();
    joiner.sync();

    source.request(Request { quorum: Some(1), ..add(61, 1) });
    assert_eq!(source.written_bases(), 0);
    source.sync();

    source.adopt(&joint_view());
    joiner.adopt(&joint_view());
    let mut bases = 0;
    for _ in 0..100 {
        joiner.sent().into_iter().for_each(|(_, request)| source.deliver(NodeId(2), request));
        source.turn();
        source.sync();
        source.sent().into_iter().for_each(|(_, page)| joiner.deliver(NodeId(1), page));
        joiner.turn();
        bases += joiner.written_bases();
        joiner.sync();
    }
    assert_eq!(bases, 1);
}

#[test]
fn stopping_shard_leaves_the_rest_of_a_batch() {
    let mut node = node(1, &view(3));
    let messages = ["a", "b"].map(|cart| messages_of(cart, Operation::Get).remove(0)).into();
    node.io.inbox.push_back(Event::Messages { from: NodeId(2), messages, at: Duration::ZERO });
    node.io.steps_left = 1;
    node.turn();
    assert_eq!(node.sent().len(), 1);
    assert_eq!(node.shard.into_replica().id(), NodeId(1));
}

#[test]
fn request_is_refused_without_memory_and_otherwise_waits_for_its_fsync() {
    let mut node = node(1, &view(1));
    node.sync();
    node.io.has_room = false;
    let client = node.request(Request { quorum: Some(1), ..add(1, 1) });
    assert_eq!(node.take_response(client), Some(Response::Refused(Refusal::Overloaded)));
    assert_eq!((node.shard.unsynced(), node.shard.storage().clock_entries()), (0, 0));

    node.io.has_room = true;
    node.request(Request { quorum: Some(1), ..add(1, 1) });
    assert_eq!((node.shard.unsynced(), node.shard.storage().clock_entries()), (1, 1));
    node.sync();
    assert_eq!(node.shard.unsynced(), 0);
}

#[test]
fn full_page_queue_counts_what_it_drops() {
    let (_, request) = node(2, &joint_view()).sent().remove(0);
    let mut source = node(1, &joint_view());
    source.shard.page_queue.pause(STALL);
    (0..257).for_each(|peer| source.deliver(NodeId(100 + peer), request.clone()));
    while !source.io.inbox.is_empty() {
        source.turn();
    }
    assert_eq!(source.io.dropped, [Dropped::Page]);
}
