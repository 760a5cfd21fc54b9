//! Tests of the request queue, in simulated time.

use cartwheel_protocol::{bucket::BucketName, id::AddId, request::Refusal};

use super::{
    shedder::{INTERVAL, MIN_BACKLOG, TARGET_DELAY},
    window::{LEASE, MIN_CHANGES, WINDOW_BYTES},
    *,
};

const TIMEOUT: Duration = Duration::from_secs(5);
const LATE: Duration = TARGET_DELAY.saturating_mul(2);
const WRITTEN: Response = Response::Written { slots: 2, nodes: 2, zones: 1 };

struct Fixture {
    queue: RequestQueue,
    now: Instant,
    /// One receiver per call. Dropping it abandons the call.
    clients: Vec<oneshot::Receiver<Reply>>,
}

impl Fixture {
    fn new() -> Self {
        let queue = RequestQueue::new(ShardId(0), 1, Arc::new(Memory::new(64 << 20, 0)));
        Self { queue, now: Instant::now() + TIMEOUT, clients: Vec::new() }
    }

    /// Returns a queue in which request 0 and others fill the lane, and the additions `ids` wait.
    fn with_waiting(ids: impl IntoIterator<Item = u128>) -> Self {
        let mut this = Self::new();
        for _ in 0..MAX_RUNNING_SHARED {
            assert!(this.admit(add([0])).is_some());
        }
        for id in ids {
            assert!(this.admit(add([id])).is_none());
        }
        this
    }

    /// Returns a queue whose window is full, and in which two additions wait for each of `carts`.
    fn with_large_carts(carts: usize) -> Self {
        let mut this = Self::new();
        let add_to = |cart, id| request(&format!("large{cart}"), add([id]).operation);
        for cart in 0..carts {
            let number = this.admit(add_to(cart, 0)).expect("its size is unknown").number;
            this.queue.record_size(number, WINDOW_BYTES, this.now);
            if cart >= MIN_CHANGES {
                this.queue.finish(number, &WRITTEN);
            }
        }
        for cart in 0..carts {
            assert!(this.admit(add_to(cart, 1)).is_none());
            assert!(this.admit(add_to(cart, 2)).is_none());
        }
        assert!(this.queue.start_due(this.now).is_none());
        this
    }

    fn admit(&mut self, request: Request) -> Option<Start> {
        self.admit_after(request, Duration::ZERO, 0)
    }

    fn admit_after(&mut self, request: Request, delay: Duration, backlog: usize) -> Option<Start> {
        let (reply, client) = oneshot::channel();
        self.clients.push(client);
        self.queue.admit(Call { request, reply, arrived: self.now - delay }, backlog, self.now)
    }

    fn serves(&mut self, delay: Duration, backlog: usize) -> bool {
        self.admit_after(request("cold", Operation::Get), delay, backlog).is_some()
    }

    /// Acknowledges a request, and returns the one that starts in its place.
    fn succeed(&mut self, number: u64) -> Start {
        self.queue.finish(number, &WRITTEN);
        self.queue.start_due(self.now).expect("a call waits")
    }
}

fn request(name: &str, operation: Operation) -> Request {
    let key = Key::new(BucketName::new("carts").expect("a name"), name.as_bytes());
    Request { key, operation, quorum: None, strict: false, timeout_ms: TIMEOUT.as_millis() as u32 }
}

fn add(ids: impl IntoIterator<Item = u128>) -> Request {
    let addition = |id| Addition { add_id: AddId(id), sku: "milk".into(), quantity: 1 };
    let add = ids.into_iter().map(addition).collect();
    request("hot", Operation::Change { cancel: [].into(), add, context: None })
}

/// Returns a change that cannot be shared, because it also cancels `count` additions.
fn replace(count: u128) -> Request {
    let cancel = (0..count).map(AddId).collect();
    let add = shareable(&add([count])).into();
    request("hot", Operation::Change { cancel, add, context: None })
}

fn ids(request: &Request) -> Vec<u128> {
    shareable(request).iter().map(|added| added.add_id.0).collect()
}

#[test]
fn backlog_after_a_stall_is_served() {
    let mut node = Fixture::new();
    let stall = Duration::from_secs(3);
    for _ in 0..2 {
        node.now += stall;
        assert!(node.serves(stall, 1_000));
        node.now += INTERVAL / 2;
        assert!(node.serves(stall, 500));
        node.queue.inbox_emptied();
    }
}

#[test]
fn standing_queue_sheds_late_requests_until_it_runs_empty() {
    let mut node = Fixture::new();
    assert!(node.serves(LATE, MIN_BACKLOG));
    node.now += INTERVAL;
    assert!(node.serves(TARGET_DELAY, MIN_BACKLOG));
    assert!(!node.serves(LATE, MIN_BACKLOG));
    assert!(node.serves(LATE, MIN_BACKLOG - 1), "the machine is slow, but lightly loaded");
    assert!(!node.serves(TIMEOUT - LATE, 0), "it would hardly finish in time");
    assert_eq!(node.queue.end_turn().len(), 2);
    node.queue.inbox_emptied();
    assert!(node.serves(LATE, MIN_BACKLOG));
}

#[test]
fn shared_change_omits_abandoned_and_expired_calls_and_has_the_latest_deadline() {
    let mut node = Fixture::with_waiting([1, 2]);
    node.clients.pop();
    node.admit(Request { timeout_ms: 10, ..add([3]) });
    node.admit(Request { timeout_ms: 20, ..add([4]) });
    node.now += Duration::from_millis(10);
    assert!(node.queue.start_due(node.now).is_none());
    let shared = node.succeed(0);
    assert_eq!(shared.request, Request { timeout_ms: 4_990, ..add([1, 4]) });
    assert_eq!(node.queue.end_turn().len(), 1);
}

#[test]
fn shared_change_stays_within_the_limit_on_additions() {
    let mut node = Fixture::with_waiting([0]);
    node.admit(add(1..MAX_ADDITIONS as u128));
    node.admit(add([7_000]));
    assert_eq!(ids(&node.succeed(0).request).len(), MAX_ADDITIONS);
    assert_eq!(ids(&node.succeed(1).request), [7_000]);
}

#[test]
fn shared_change_with_an_unknown_outcome_is_not_repeated() {
    let mut node = Fixture::with_waiting([1, 2]);
    let shared = node.succeed(0);
    let unknown = Response::Refused(Refusal::Unavailable { have: 1, need: 2 });
    assert_eq!(node.queue.finish(shared.number, &unknown).len(), 2);
    assert_eq!(node.queue.next_due(node.now), None);
}

#[test]
fn full_lane_refuses_only_its_own_requests() {
    let mut node = Fixture::with_waiting(0..=MAX_WAITING as u128);
    assert_eq!(node.queue.end_turn().len(), 1);
    for other in [
        request("cold", add([1]).operation),
        request("hot", Operation::Get),
        Request { strict: true, ..add([1]) },
        Request { quorum: Some(3), ..add([1]) },
        replace(1),
    ] {
        assert_eq!(node.admit(other.clone()).map(|start| start.request), Some(other));
    }
}

#[test]
fn crowd_on_a_full_cart_gets_one_step_per_turn() {
    let mut node = Fixture::new();
    let first = node.admit(add([1])).expect("it starts");
    assert_eq!(node.queue.finish(first.number, &Response::Refused(Refusal::CartFull(1))).len(), 1);
    assert!(node.admit(add([2])).is_none());
    assert!(node.queue.start_due(node.now).is_none());
    assert!(node.queue.end_turn().is_empty());
    assert!(node.queue.start_due(node.now).is_some());
}

#[test]
fn large_carts_take_turns_and_small_ones_do_not_wait() {
    let mut node = Fixture::with_large_carts(10);
    assert!(node.admit(add([1])).is_some());
    let next = node.succeed(0);
    assert_eq!(ids(&next.request), [1, 2]);
    node.queue.record_size(next.number, WINDOW_BYTES, node.now);
    assert!(node.queue.start_due(node.now).is_none());
    assert_eq!(node.queue.next_due(node.now), Some(node.now + LEASE));
    assert!(node.queue.start_due(node.now + LEASE).is_some(), "stuck changes stop counting");
}

#[test]
fn standing_queue_of_large_carts_is_shed() {
    let mut node = Fixture::with_large_carts(2 * MIN_BACKLOG);
    node.now += LATE;
    node.succeed(0);
    assert!(node.queue.end_turn().is_empty());
    node.now += INTERVAL;
    node.succeed(1);
    assert!(node.queue.parked.len() < MIN_BACKLOG);
    assert!(!node.queue.end_turn().is_empty());
}

#[test]
fn stuck_requests_do_not_block_their_key() {
    let mut node = Fixture::with_waiting([1, 2]);
    node.now += MAX_PAUSE;
    assert_eq!(node.queue.next_due(node.now), Some(node.now));
    assert_eq!(ids(&node.queue.start_due(node.now).expect("it is due").request), [1, 2]);
}

#[test]
fn hot_keys_together_leave_memory_for_others() {
    let mut node = Fixture::new();
    let large = replace(2_000).operation;
    for number in 0..8 * MAX_WAITING {
        node.admit(request(&format!("hot{}", number % 8), large.clone()));
    }
    assert!(node.queue.memory.has_room());
}

#[test]
fn crowd_on_a_large_object_is_shed_alone() {
    let mut node = Fixture::new();
    for _ in 0..MAX_WAITING {
        if let Some(start) = node.admit(replace(2_000)) {
            node.queue.record_size(start.number, 2 * MAX_RUNNING_BYTES, node.now);
        }
    }
    assert_eq!(node.queue.running.len(), MIN_RUNNING);
    assert!(!node.queue.end_turn().is_empty());
    node.now += LATE;
    assert_eq!(node.succeed(0).request.operation, replace(2_000).operation);
    assert!(node.queue.end_turn().is_empty());
    node.now += INTERVAL;
    node.succeed(1);
    assert!(!node.queue.end_turn().is_empty());
    assert!(node.serves(LATE, MIN_BACKLOG));
}

#[test]
fn ended_and_abandoned_requests_leave_nothing_behind() {
    let mut node = Fixture::with_waiting([1, 2]);
    let read = node.admit(request("hot", Operation::Get)).expect("it starts");
    node.clients.clear();
    assert_eq!(node.queue.abandon_reads(), [read.number]);
    for number in 0..read.number {
        node.queue.finish(number, &WRITTEN);
    }
    assert!(node.queue.start_due(node.now).is_none());
    assert!(node.queue.lanes.is_empty() && node.queue.due.is_empty());
    assert_eq!(node.queue.memory.part(Part::InFlight).in_use(), 0);
}
