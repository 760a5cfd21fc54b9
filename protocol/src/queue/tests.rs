//! Tests of the request queue, in simulated time.

use alloc::format;

use super::{
    lane::{MAX_PAUSE, MIN_RUNNING},
    shedder::{INTERVAL, MIN_BACKLOG, TARGET_DELAY},
    window::{LEASE, MEMORY_PER_WINDOW, MIN_CHANGES},
    *,
};
use crate::{bucket::BucketName, id::ClusterId, key::Key, limits::MAX_ADDITIONS};

const TIMEOUT: Duration = Duration::from_secs(5);
const LATE: Duration = TARGET_DELAY.saturating_mul(2);
const WRITTEN: Response = Response::Written { slots: 2, nodes: 2, zones: 1 };

struct Fixture {
    /// The queue. Its clients are numbered from 1, in the order of their calls.
    queue: RequestQueue<usize>,
    config: Arc<Config>,
    now: Duration,
    clients: usize,
    abandoned: Vec<usize>,
    memory_bytes: usize,
}

impl Fixture {
    fn new() -> Self {
        let config = Arc::new(Config::new(ClusterId(1)));
        let queue = RequestQueue::new(config.clone(), 0, 1);
        let memory_bytes = 16 << 20;
        Self { queue, config, now: TIMEOUT, clients: 0, abandoned: Vec::new(), memory_bytes }
    }

    /// Returns a queue in which request 1 and others fill the lane, and the additions `ids` wait.
    fn with_waiting(ids: impl IntoIterator<Item = u128>) -> Self {
        let mut this = Self::new();
        for _ in 0..this.config.max_running_shared {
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
            this.queue.record_size(number, this.config.window_bytes, this.now);
            if cart >= MIN_CHANGES {
                this.finish(number, WRITTEN);
            }
        }
        for cart in 0..carts {
            assert!(this.admit(add_to(cart, 1)).is_none());
            assert!(this.admit(add_to(cart, 2)).is_none());
        }
        assert!(this.start_due().is_none());
        this
    }

    fn admit(&mut self, request: Request) -> Option<Start> {
        self.admit_after(request, Duration::ZERO, 0)
    }

    fn admit_after(&mut self, request: Request, delay: Duration, backlog: usize) -> Option<Start> {
        self.clients += 1;
        let call = Call { request, client: self.clients, arrived: self.now - delay };
        let free_bytes = self.memory_bytes.saturating_sub(self.queue.waiting_bytes());
        self.queue.admit(call, Load { backlog, free_bytes }, self.now, |_| false)
    }

    fn start_due(&mut self) -> Option<Start> {
        self.queue.start_due(self.now, |client| self.abandoned.contains(client))
    }

    /// Ends a request, and returns the number of calls that are answered.
    fn finish(&mut self, number: u64, response: Response) -> usize {
        self.queue.finish(number, response, Duration::ZERO).count()
    }

    /// Ends the turn, and returns the number of calls that were shed.
    fn end_turn(&mut self) -> usize {
        self.queue.end_turn().count()
    }

    fn serves(&mut self, delay: Duration, backlog: usize) -> bool {
        self.admit_after(request("cold", Operation::Get), delay, backlog).is_some()
    }

    /// Acknowledges a request, and returns the one that starts in its place.
    fn succeed(&mut self, number: u64) -> Start {
        self.finish(number, WRITTEN);
        self.start_due().expect("a call waits")
    }
}

fn request(name: &str, operation: Operation) -> Request {
    let key = Key::new(BucketName::new("carts").expect("a name"), name.as_bytes());
    Request { key, operation, quorum: None, strict: false, timeout_ms: TIMEOUT.as_millis() as u32 }
}

fn add(ids: impl IntoIterator<Item = u128>) -> Request {
    let addition = |id| Addition::new(AddId(id), "milk", 1);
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
    assert_eq!(node.end_turn(), 2);
    node.queue.inbox_emptied();
    assert!(node.serves(LATE, MIN_BACKLOG));
}

#[test]
fn shared_change_omits_abandoned_and_expired_calls_and_has_the_latest_deadline() {
    let mut node = Fixture::with_waiting([1, 2]);
    node.abandoned.push(node.clients);
    node.admit(Request { timeout_ms: 10, ..add([3]) });
    node.admit(Request { timeout_ms: 20, ..add([4]) });
    node.now += Duration::from_millis(10);
    assert!(node.start_due().is_none());
    let shared = node.succeed(1);
    assert_eq!(shared.request, Request { timeout_ms: 4_990, ..add([1, 4]) });
    assert_eq!(node.end_turn(), 1);
}

#[test]
fn shared_change_stays_within_the_limit_on_additions() {
    let mut node = Fixture::with_waiting([0]);
    node.admit(add(1..MAX_ADDITIONS as u128));
    node.admit(add([7_000]));
    assert_eq!(ids(&node.succeed(1).request).len(), MAX_ADDITIONS);
    assert_eq!(ids(&node.succeed(2).request), [7_000]);
}

#[test]
fn shared_change_with_an_unknown_outcome_is_not_repeated() {
    let mut node = Fixture::with_waiting([1, 2]);
    let shared = node.succeed(1);
    let unknown = Response::Refused(Refusal::Unavailable { have: 1, need: 2 });
    assert_eq!(node.finish(shared.number, unknown), 2);
    assert_eq!(node.queue.next_due(node.now), None);
}

#[test]
fn full_lane_refuses_only_its_own_requests() {
    let mut node = Fixture::with_waiting([]);
    for id in 0..=node.config.max_waiting {
        node.admit(add([id as u128]));
    }
    assert_eq!(node.end_turn(), 1);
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
fn burst_on_a_full_cart_gets_one_step_per_turn() {
    let mut node = Fixture::new();
    let first = node.admit(add([1])).expect("it starts");
    assert_eq!(node.finish(first.number, Response::Refused(Refusal::CartFull(1))), 1);
    assert!(node.admit(add([2])).is_none());
    assert!(node.start_due().is_none());
    assert_eq!(node.end_turn(), 0);
    assert!(node.start_due().is_some());
}

#[test]
fn large_carts_take_turns_and_small_ones_do_not_wait() {
    let mut node = Fixture::with_large_carts(10);
    assert!(node.admit(add([1])).is_some());
    let next = node.succeed(1);
    assert_eq!(ids(&next.request), [1, 2]);
    node.queue.record_size(next.number, node.config.window_bytes, node.now);
    assert!(node.start_due().is_none());
    assert_eq!(node.queue.next_due(node.now), Some(node.now + LEASE));
    node.now += LEASE;
    assert!(node.start_due().is_some(), "stuck changes stop counting");
}

#[test]
fn reads_and_strict_changes_of_a_large_cart_do_not_wait_for_the_window() {
    let mut node = Fixture::with_large_carts(10);
    assert!(node.admit(request("large9", Operation::Get)).is_some());
    let strict = Request { strict: true, ..request("large9", add([3]).operation) };
    assert!(node.admit(strict).is_some());
}

#[test]
fn calls_of_a_split_change_count_as_waiting_again() {
    let mut node = Fixture::with_waiting([1, 2]);
    let bytes = node.queue.waiting_bytes();
    let shared = node.succeed(1);
    assert_eq!(node.queue.waiting_bytes(), 0);
    assert_eq!(node.finish(shared.number, Response::Refused(Refusal::CartFull(1))), 0);
    assert_eq!(node.queue.waiting_bytes(), bytes);
}

#[test]
fn window_grows_with_distance_within_its_memory() {
    let ms = Duration::from_millis;
    let base = Config::new(ClusterId(1));
    let little_memory = 2 * base.window_bytes * MEMORY_PER_WINDOW;
    let cart_bytes = base.window_bytes / 4;
    for (round_trip, max_object_bytes, changes) in [
        (ms(1), base.max_object_bytes, 4),
        (ms(80), base.max_object_bytes, 32),
        (ms(80), little_memory, 8),
    ] {
        let mut window = Window::new(Arc::new(Config { max_object_bytes, ..base.clone() }));
        let lane = LaneId::of(&add([1]));
        let now = Duration::ZERO;
        for number in 0..64 {
            window.enter(number, &lane, cart_bytes, now);
            window.leave(number, &lane, Some(round_trip));
        }
        let mut number = 64;
        let mut fill = |now| {
            let first = number;
            while !window.must_park(&lane, now) {
                window.enter(number, &lane, cart_bytes, now);
                number += 1;
            }
            number - first
        };
        assert_eq!(fill(now), changes, "a round trip of {round_trip:?}");
        assert_eq!(fill(now + LEASE), 4, "the group has stalled");
    }
}

#[test]
fn quorums_and_buckets_take_turns_together_unless_one_is_stalled() {
    let large = request("large9", add([3]).operation);
    let key = Key::new(BucketName::new("lists").expect("a name"), *b"large9");
    for other in [Request { quorum: Some(2), ..large.clone() }, Request { key, ..large }] {
        let mut node = Fixture::with_large_carts(30);
        node.queue.window.enter(0, &LaneId::of(&other), 0, node.now);
        node.queue.window.leave(0, &LaneId::of(&other), Some(Duration::ZERO));
        assert!(node.admit(other.clone()).is_none(), "the full window is shared");
        assert!(node.start_due().is_none());
        // No change succeeds, so the first group stalls, and fills a window again.
        for _ in 0..3 {
            node.end_turn();
            node.now += LEASE;
            while let Some(start) = node.start_due() {
                if start.request.key == other.key && start.request.quorum == other.quorum {
                    node.finish(start.number, WRITTEN);
                } else {
                    node.queue.record_size(start.number, node.config.window_bytes, node.now);
                }
            }
        }
        assert_eq!(node.queue.next_due(node.now), Some(node.now + LEASE));
        assert!(node.admit(other).is_some());
    }
}

#[test]
fn unreachable_quorums_leave_pending_requests_for_others() {
    let mut node = Fixture::new();
    for strict in [false, true] {
        for cart in 0..node.config.max_pending {
            let small = request(&format!("small{cart}"), add([1]).operation);
            node.admit(Request { quorum: Some(3), strict, ..small });
        }
    }
    assert!(node.end_turn() > 0);
    assert_eq!(node.queue.running.len(), node.config.max_pending / 16 * 15);
    assert!(node.admit(add([1])).is_some());
    assert!(node.serves(Duration::ZERO, 0));
}

#[test]
fn standing_queue_of_large_carts_is_shed() {
    let mut node = Fixture::with_large_carts(2 * MIN_BACKLOG);
    node.now += LATE;
    node.succeed(1);
    assert_eq!(node.end_turn(), 0);
    node.now += INTERVAL;
    node.succeed(2);
    // Two calls each are shed until fewer than `MIN_BACKLOG` carts are behind the next.
    assert_eq!(node.end_turn(), 2 * (MIN_BACKLOG - 1));
}

#[test]
fn stuck_requests_do_not_block_their_key() {
    let mut node = Fixture::with_waiting([1, 2]);
    node.now += MAX_PAUSE;
    assert_eq!(node.queue.next_due(node.now), Some(node.now));
    assert_eq!(ids(&node.start_due().expect("it is due").request), [1, 2]);
}

#[test]
fn stuck_requests_stop_counting_once_a_probe_has_overtaken_them() {
    let unknown = Response::Refused(Refusal::Unavailable { have: 0, need: 2 });
    for (response, free) in [(WRITTEN, MAX_RUNNING), (unknown, 0)] {
        let mut node = Fixture::new();
        let fill = |node: &mut Fixture| iter::from_fn(|| node.admit(replace(1))).count();
        assert_eq!(fill(&mut node), MAX_RUNNING);
        node.now += MAX_PAUSE;
        let probe = node.start_due().expect("it is due");
        node.finish(probe.number, response);
        assert_eq!(fill(&mut node), free);
        node.finish(1, WRITTEN);
        assert_eq!(node.start_due().is_some(), free == 0, "only a counted request makes room");
    }
}

#[test]
fn hot_keys_together_leave_memory_for_others() {
    let mut node = Fixture::new();
    let large = replace(2_000).operation;
    for number in 0..8 * node.config.max_waiting {
        node.admit(request(&format!("hot{}", number % 8), large.clone()));
    }
    assert!(node.end_turn() > 0);
    assert!(node.queue.waiting_bytes() < node.memory_bytes);
}

#[test]
fn burst_on_a_large_object_is_shed_alone() {
    let mut node = Fixture::new();
    for _ in 0..node.config.max_waiting {
        if let Some(start) = node.admit(replace(2_000)) {
            node.queue.record_size(start.number, 2 * node.config.max_running_bytes, node.now);
        }
    }
    assert_eq!(node.queue.running.len(), MIN_RUNNING);
    assert!(node.end_turn() > 0);
    node.now += LATE;
    assert_eq!(node.succeed(1).request.operation, replace(2_000).operation);
    assert_eq!(node.end_turn(), 0);
    node.now += INTERVAL;
    node.succeed(2);
    assert!(node.end_turn() > 0);
    assert!(node.serves(LATE, MIN_BACKLOG));
}

#[test]
fn ended_and_abandoned_requests_leave_nothing_behind() {
    let mut node = Fixture::with_waiting([1, 2]);
    let read = node.admit(request("hot", Operation::Get)).expect("it starts");
    node.abandoned.extend(1..=node.clients);
    assert_eq!(node.queue.abandon_reads(|_| true), [read.number]);
    for number in 1..read.number {
        node.finish(number, WRITTEN);
    }
    assert!(node.start_due().is_none());
    assert!(node.queue.lanes.is_empty() && node.queue.due.is_empty());
    assert_eq!(node.queue.waiting_bytes(), 0);
}

#[test]
fn turn_starts_a_limited_number_of_waiting_requests() {
    let mut node = Fixture::new();
    let started = (0..2 * MAX_RUNNING).filter_map(|_| node.admit(replace(1))).collect::<Vec<_>>();
    assert_eq!(started.len(), MAX_RUNNING);
    for start in started {
        node.finish(start.number, WRITTEN);
    }
    assert_eq!(iter::from_fn(|| node.start_due()).count(), MAX_STARTS);
    node.end_turn();
    assert!(node.start_due().is_some());
}

#[test]
fn only_distinct_acknowledged_additions_count_as_shared() {
    let unknown = Response::Refused(Refusal::Unavailable { have: 1, need: 2 });
    for (ids, response, count) in
        [([1, 2, 1], WRITTEN, 2), ([1, 1, 1], WRITTEN, 0), ([1, 2, 3], unknown, 0)]
    {
        let mut node = Fixture::with_waiting(ids);
        let shared = node.succeed(1);
        assert_eq!(node.finish(shared.number, response), 3);
        assert_eq!(node.queue.shared_additions(), count);
    }
}

#[test]
fn carts_that_were_large_long_ago_are_forgotten() {
    let mut window = Window::new(Fixture::new().config);
    let lane = |cart| LaneId::of(&request(&format!("large{cart}"), add([1]).operation));
    for cart in 0..=2 * window::MAX_CARTS {
        assert_eq!(window.is_large(&lane(0)), cart > 0);
        window.enter(1, &lane(cart), 1, TIMEOUT);
    }
    assert!(!window.is_large(&lane(0)));
}
