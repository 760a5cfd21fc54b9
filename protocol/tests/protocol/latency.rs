//! Timers and routing that follow measured latency.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_protocol::{
    Config, Effect, Effects, Input, Message, Replica, Stopwatch, SyncToken, Timer,
    bucket::{Bucket, Spread},
    client::Coordinators,
    id::{ClusterId, Incarnation, NodeId, Zone},
    key::{Partitions, RecordKey},
    latency::{Latency, hedge_delay},
    record::Record,
    request::{Access, Operation, Request, Response},
    ring::{Layout, Member},
    view::View,
};

use crate::support::{
    layouts::{member, view},
    requests::{key, put, sloppy},
};

const WRITTEN: Response = Response::Written { slots: 2, nodes: 2, zones: 2 };

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns the key's three owners in preference order, and then its fallback.
fn preference_list() -> Vec<NodeId> {
    let view = view(1..=4, 2);
    view.layout().preference_list(view.partitions().of(&key("default", "k")), 3)
}

fn step(replica: &mut Replica, input: Input) -> Effects {
    let mut effects = Effects::new();
    replica.step(&mut BTreeMap::<RecordKey, Record>::new(), input, &mut effects);
    effects
}

fn replica(id: NodeId) -> Replica {
    let config = Config { read_all_one_in: 0, ..Config::new(ClusterId(7)) };
    let mut replica = Replica::new(id, Incarnation(id.0), config);
    step(&mut replica, Input::View(view(1..=4, 2)));
    replica
}

/// A replica with its stopwatch.
struct Node {
    replica: Replica,
    stopwatch: Stopwatch,
    now: Duration,
    requests: u64,
}

/// The first step of a request.
struct Started {
    sent: Vec<(NodeId, Message)>,
    fallback_ms: u32,
    owner_wait_ms: u32,
}

impl Node {
    /// Starts the node at index `at` of the preference list, with these round trips to the owners.
    fn new(at: usize, round_trips_ms: [u64; 3]) -> Self {
        let nodes = preference_list();
        let mut replica = replica(nodes[at]);
        let mut stopwatch = Stopwatch::default();
        for (peer, took) in nodes.iter().zip(round_trips_ms).filter(|(id, _)| **id != nodes[at]) {
            step(&mut replica, stopwatch.connected(*peer, ms(took)).expect("a first estimate"));
        }
        Self { replica, stopwatch, now: Duration::ZERO, requests: 0 }
    }

    fn start(&mut self, operation: Operation) -> Started {
        self.requests += 1;
        let request = sloppy(key("default", "k"), operation);
        let mut started = Started { sent: Vec::new(), fallback_ms: 0, owner_wait_ms: 0 };
        for effect in step(&mut self.replica, Input::Request { number: self.requests, request }) {
            if let Effect::Send { to, message } = effect {
                self.stopwatch.sent(to, &message, self.now);
                started.sent.push((to, message));
            } else if let Effect::SetTimer { timer: Timer::Fallback(_), after_ms, .. } = effect {
                started.fallback_ms = after_ms;
            } else if let Effect::SetTimer { timer: Timer::OwnerWait(_), after_ms, .. } = effect {
                started.owner_wait_ms = after_ms;
            }
        }
        started
    }

    /// Starts `count` writes, whose acknowledgements all arrive after `took_ms`. Returns their
    /// fallback delay.
    fn write(&mut self, count: usize, took_ms: u64) -> u32 {
        let writes: Vec<Started> = (0..count).map(|_| self.start(put(1, *b"v"))).collect();
        self.now += ms(took_ms);
        for (peer, message) in writes.iter().flat_map(|write| write.sent.clone()) {
            let input = Input::Message { from: self.replica.id(), message };
            for effect in step(&mut replica(peer), input) {
                if let Effect::Sync(SyncToken::Acknowledge { message, .. }) = effect
                    && let Some(latency) = self.stopwatch.received(peer, &message, self.now)
                {
                    step(&mut self.replica, latency);
                }
            }
        }
        writes[0].fallback_ms
    }
}

#[test]
fn first_fallback_delay_follows_the_handshake_between_floor_and_ceiling() {
    for (round_trip, delay) in [(1, 50), (140, 280), (900, 500)] {
        assert_eq!(Node::new(0, [0, 1, round_trip]).write(1, 1), delay);
    }
}

#[test]
fn slow_fsyncs_raise_the_delay_of_writes_while_they_last() {
    let mut node = Node::new(0, [1; 3]);
    assert_eq!([1; 8].map(|took| node.write(1, took)), [50; 8]);
    assert_eq!([80; 4].map(|took| node.write(1, took)), [50, 50, 50, 160]);
    assert_eq!(node.start(Operation::Get).owner_wait_ms, 150);
    assert_eq!([1; 7].map(|took| node.write(1, took))[6], 50);
}

#[test]
fn one_write_corrects_a_slow_handshake() {
    let mut node = Node::new(0, [200; 3]);
    node.write(1, 2);
    assert_eq!(node.start(Operation::Get).owner_wait_ms, 150);
    assert_eq!(node.write(1, 2), 50);
}

#[test]
fn suspected_peer_does_not_set_the_delay_for_the_others() {
    let mut node = Node::new(0, [0, 1, 300]);
    step(&mut node.replica, Input::Suspect { node: preference_list()[2], suspected: true });
    assert_eq!(node.write(1, 1), 50);
}

#[test]
fn wait_for_owners_follows_the_slowest_connected_one_even_if_it_is_suspected() {
    let slow = preference_list()[2];
    let mut node = Node::new(0, [0, 1, 70]);
    step(&mut node.replica, Input::Suspect { node: slow, suspected: true });
    assert_eq!(node.start(Operation::Get).owner_wait_ms, 420);
    step(&mut node.replica, Input::Connection { node: slow, is_open: false });
    assert_eq!(node.start(Operation::Get).owner_wait_ms, 150);
}

#[test]
fn paused_peer_does_not_raise_the_delay() {
    for pause_ms in [400, 5_000] {
        let mut node = Node::new(0, [1; 3]);
        node.write(20, pause_ms);
        assert_eq!(node.stopwatch.connected(preference_list()[1], ms(900)), None);
        assert_eq!(node.write(1, 1), 50);
    }
}

/// Returns the index of the only owner that a read at index `at` asks, and its fallback delay.
fn asked(at: usize, round_trips_ms: [u64; 3]) -> (usize, u32) {
    let Started { sent, fallback_ms, .. } = Node::new(at, round_trips_ms).start(Operation::Get);
    assert_eq!(sent.len(), 1);
    (preference_list().iter().position(|id| *id == sent[0].0).expect("a member"), fallback_ms)
}

#[test]
fn deferred_owner_is_queried_early_only_if_the_asked_one_is_near() {
    for (round_trip_ms, delay_ms) in [(1, 10), (5, 20), (70, 140)] {
        assert_eq!(asked(0, [round_trip_ms; 3]).1, delay_ms);
    }
}

#[test]
fn read_asks_the_nearest_owner() {
    assert_eq!(asked(0, [0, 70, 140]), (1, 140));
    assert_eq!(asked(0, [0, 140, 70]), (2, 140));
}

#[test]
fn sloppy_read_that_counts_zones_prefers_another_zone_to_a_nearer_owner() {
    let members = [(1, "a"), (2, "a"), (3, "b")]
        .map(|(id, zone)| Member { zone: Zone(zone.into()), ..member(id) });
    for (spread, strict, expected) in
        [(Spread::Zone, false, 3), (Spread::Zone, true, 2), (Spread::Node, false, 2)]
    {
        let buckets = Bucket::built_in().into_iter().map(|bucket| Bucket { spread, ..bucket });
        let partitions = Partitions::new(2).expect("a power of two");
        let layout = Layout::form(members.clone(), partitions, buckets.collect::<Vec<_>>())
            .expect("a layout");
        let config = Config { read_all_one_in: 0, ..Config::new(ClusterId(7)) };
        let mut replica = Replica::new(NodeId(1), Incarnation(1), config);
        step(&mut replica, Input::View(Arc::new(View::new(Arc::new(layout)))));
        let latency = Latency { read_ms: 70, write_ms: 70 };
        step(&mut replica, Input::Latency { node: NodeId(3), latency });
        let request = Request { strict, ..sloppy(key("default", "k"), Operation::Get) };
        let effects = step(&mut replica, Input::Request { number: 1, request }).into_iter();
        let asked =
            effects.filter_map(
                |effect| if let Effect::Send { to, .. } = effect { Some(to) } else { None },
            );
        assert_eq!(asked.collect::<Vec<_>>(), [NodeId(expected)], "{spread:?}, strict: {strict}");
    }
}

#[test]
fn equally_near_owners_share_the_reads() {
    let mut owners = [0, 1, 2].map(|at| asked(at, [70, 73, 76]).0);
    owners.sort_unstable();
    assert_eq!(owners, [0, 1, 2]);
}

#[test]
fn request_is_forwarded_to_the_nearest_owner_with_time_for_its_quorum() {
    assert_eq!(asked(3, [140, 70, 1]), (2, 282));
}

/// Returns a client that has connected to n1 on its own network. Node `i` is in `zones[i]`.
fn client(zones: [&str; 3]) -> Coordinators {
    let mut client = Coordinators::default();
    client.set_members((0..).map(NodeId).zip(zones));
    client.connected(NodeId(1), ms(1));
    client
}

fn order(client: &Coordinators) -> [u64; 3] {
    let mut nodes = [0, 1, 2];
    client.sort(&mut nodes, |node| NodeId(*node));
    nodes
}

#[test]
fn new_client_prefers_the_zone_of_a_near_seed_and_pings_the_others() {
    let mut client = client(["b", "a", "a"]);
    assert_eq!(order(&client), [1, 2, 0]);
    assert_eq!(client.expected(NodeId(2), Access::Write), ms(101));
    let pings = [0, 0, 1, 2].map(|node| client.start_ping(NodeId(node), ms(0)));
    assert_eq!(pings, [true, false, false, false]);
    client.pinged(NodeId(0), ms(3));
    assert_eq!(order(&client), [0, 1, 2], "equally near owners keep their order");
}

#[test]
fn client_ranks_a_distant_node_of_a_near_zone_last_once_pings_confirm_it() {
    let mut client = client(["a"; 3]);
    client.connected(NodeId(0), ms(70));
    for second in [0, 2] {
        assert_eq!(order(&client), [0, 1, 2]);
        assert!(client.start_ping(NodeId(0), Duration::from_secs(second)));
        client.pinged(NodeId(0), ms(70));
    }
    assert_eq!(order(&client), [1, 2, 0]);
}

#[test]
fn client_expects_the_recent_response_time_of_the_fastest_equally_near_node() {
    let mut client = client(["a"; 3]);
    let mut respond = |node, sent, took| {
        client.responded(NodeId(node), &WRITTEN, ms(sent), ms(sent + took));
        client.expected(NodeId(node), Access::Write).as_millis()
    };
    assert_eq!([0, 100].map(|sent| respond(0, sent, 70)), [2, 70]);
    assert_eq!([200; 8].map(|sent| respond(0, sent, 900)), [70; 8], "a pause is one sample");
    assert_eq!([1_000, 2_000, 4_000].map(|sent| respond(1, sent, 300)), [70, 70, 300]);
}

#[test]
fn hedge_delay_stays_well_below_the_timeout() {
    for (expected, timeout, delay) in
        [(1, 5_000, 100), (130, 5_000, 260), (900, 5_000, 1_000), (900, 2_000, 500)]
    {
        assert_eq!(hedge_delay(ms(expected), ms(100), ms(timeout)), ms(delay));
    }
}

#[test]
fn round_trip_is_raised_by_neither_slow_responses_nor_a_slow_reconnection() {
    let mut node = Node::new(0, [0, 70, 70]);
    let (from, message) = node.start(Operation::Get).sent.remove(0);
    let input = Input::Message { from, message };
    for (took_ms, round_trip_ms) in [(300, 70), (20, 20), (300, 20)] {
        node.write(1, took_ms);
        node.stopwatch.connected(from, ms(900));
        assert_eq!(node.stopwatch.round_trip_of(&input), ms(round_trip_ms));
    }
}
