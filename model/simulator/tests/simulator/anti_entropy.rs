//! Tests that anti-entropy alone makes replicas converge. Owners diverge through lost messages and
//! crashes, and then only compare Merkle trees, without hinted handoff or read repair. Once they
//! have converged, an exchange takes two messages and transfers no object.

use std::panic::{AssertUnwindSafe, catch_unwind};

use cartwheel_protocol::{
    Compared, Config, Effect, Report, Timer,
    id::{AddId, NodeId},
    object::{Addition, Object},
    record::Stored,
    request::{Operation, Request},
};
use cartwheel_simulator::scripted::{
    NodeEffect, Replicas, Setup,
    requests::{key, put, sloppy},
};
use proptest::{
    collection::vec,
    prelude::*,
    sample::Index,
    test_runner::{TestCaseResult, TestError, TestRng, TestRunner},
};

/// Three nodes own every key, and the fourth owns nothing.
const OWNERS: u64 = 3;
const NODES: u64 = 4;
/// Keys in each of the two buckets.
const KEYS: u8 = 6;

/// A random event in the phase in which the owners diverge.
#[derive(Clone, Debug)]
enum Event {
    Put {
        at: u64,
        key: u8,
    },
    /// A cart change with two additions and one cancellation.
    Change {
        at: u64,
        key: u8,
        cancel: u8,
    },
    Deliver(Index),
    Drop(Index),
    Sync(u64),
    /// [`Timer::Trees`] scans a page, and [`Timer::AntiEntropy`] advances an exchange.
    Fire {
        at: u64,
        timer: Timer,
    },
    /// The owner keeps the first `keep` of its unsynced steps.
    Crash {
        at: u64,
        keep: usize,
    },
    Restart(u64),
}

fn event() -> impl Strategy<Value = Event> {
    let at = || 1..=OWNERS;
    prop_oneof![
        6 => (at(), 0..KEYS).prop_map(|(at, key)| Event::Put { at, key }),
        3 => (at(), 0..KEYS, 0..9_u8)
            .prop_map(|(at, key, cancel)| Event::Change { at, key, cancel }),
        6 => any::<Index>().prop_map(Event::Deliver),
        6 => any::<Index>().prop_map(Event::Drop),
        6 => at().prop_map(Event::Sync),
        6 => at().prop_map(|at| Event::Fire { at, timer: Timer::Trees }),
        6 => at().prop_map(|at| Event::Fire { at, timer: Timer::AntiEntropy }),
        1 => (at(), 0..3_usize).prop_map(|(at, keep)| Event::Crash { at, keep }),
        2 => at().prop_map(Event::Restart),
    ]
}

/// The configuration of anti-entropy that varies between runs.
#[derive(Clone, Copy, Debug)]
struct TreeSettings {
    depth: u8,
    page: usize,
    batch: usize,
}

fn tree_settings() -> impl Strategy<Value = TreeSettings> {
    (0..=3_u8, 1..9_usize, 1..4_usize).prop_map(|(depth, page, batch)| TreeSettings {
        depth,
        page,
        batch,
    })
}

/// The exchanges in which each owner compared its trees with each other owner.
struct Round {
    outcomes: Vec<Compared>,
    /// Number of messages that were sent.
    messages: usize,
}

struct Owners {
    cluster: Replicas,
    /// The last allocated `add_id` or `put_id`.
    last_id: u128,
}

impl Owners {
    /// Starts the cluster, applying `change` to the default configuration.
    fn new(change: impl FnOnce(Config) -> Config) -> Self {
        let setup = Setup { nodes: NODES, ..Setup::default() };
        let config = change(Config { anti_entropy_every_ms: 5, ..setup.config.clone() });
        Self { cluster: Replicas::new(&Setup { config, ..setup }), last_id: 0 }
    }

    fn apply(&mut self, event: &Event) {
        match event {
            Event::Put { at, key } => {
                self.last_id += 1;
                self.write(*at, "default", *key, put(self.last_id, self.last_id.to_be_bytes()));
            }
            Event::Change { at, key, cancel } => {
                self.last_id += 1;
                // The first addition is a retry of the previous write, unless that was a put.
                let milk = |id| Addition::new(AddId(id), "milk", 1);
                let add = [milk(self.last_id - 1), milk(self.last_id)].into();
                let cancel = [AddId(u128::from(*cancel))].into();
                self.write(*at, "carts", *key, Operation::Change { cancel, add, context: None });
            }
            Event::Deliver(which) => {
                if let Some(at) = self.choose_flight(which) {
                    let flight = self.cluster.net.swap_remove(at);
                    self.cluster.deliver(flight);
                }
            }
            Event::Drop(which) => {
                if let Some(at) = self.choose_flight(which) {
                    self.cluster.net.swap_remove(at);
                }
            }
            Event::Sync(at) => drop(self.cluster.sync(NodeId(*at))),
            Event::Fire { at, timer } => drop(self.fire_if_set(*at, *timer)),
            Event::Crash { at, keep } if self.cluster.is_up(NodeId(*at)) => {
                self.cluster.crash(NodeId(*at), *keep);
            }
            Event::Restart(at) if !self.cluster.is_up(NodeId(*at)) => {
                self.cluster.start(NodeId(*at));
                self.cluster.adopt(NodeId(*at));
            }
            Event::Crash { .. } | Event::Restart(_) => {}
        }
    }

    /// Describes an event in the current state; `None` if it would have no effect.
    fn name(&self, event: &Event) -> Option<String> {
        let is_up = |at| self.cluster.is_up(NodeId(at));
        let flight = |which| Some(&self.cluster.net[self.choose_flight(which)?]);
        let id = self.last_id + 1;
        let letter = |key| char::from(b'a' + key);
        match *event {
            Event::Put { at, key } => {
                is_up(at).then(|| format!("put n{at} {} id={id:x}", letter(key)))
            }
            Event::Change { at, key, cancel } => is_up(at).then(|| {
                format!("change n{at} {} add={:x}+{id:x} cancel={cancel}", letter(key), id - 1)
            }),
            Event::Deliver(ref which) => Some(format!("deliver {}", flight(which)?)),
            Event::Drop(ref which) => Some(format!("drop {}", flight(which)?)),
            Event::Sync(at) => is_up(at).then(|| format!("sync n{at}")),
            Event::Fire { at, timer } => {
                self.is_set(at, timer).then(|| format!("fire n{at} {timer}"))
            }
            Event::Crash { at, keep } => is_up(at).then(|| format!("crash n{at} keep={keep}")),
            Event::Restart(at) => (!is_up(at)).then(|| format!("restart n{at}")),
        }
    }

    /// Replays `events` and returns one line per action, stopping if a node panics.
    fn transcript(mut self, events: &[Event]) -> String {
        let mut transcript = Vec::new();
        for event in events {
            transcript.extend(self.name(event));
            if catch_unwind(AssertUnwindSafe(|| self.apply(event))).is_err() {
                break;
            }
        }
        transcript.join("\n")
    }

    /// Sends a write with W = 1, unless the node is down.
    fn write(&mut self, at: u64, bucket: &str, number: u8, operation: Operation) {
        if self.cluster.is_up(NodeId(at)) {
            let write = sloppy(key(bucket, [b'a' + number]), operation);
            self.cluster.request(NodeId(at), Request { quorum: Some(1), ..write });
        }
    }

    fn choose_flight(&self, which: &Index) -> Option<usize> {
        let in_flight = self.cluster.net.len();
        (in_flight > 0).then(|| which.index(in_flight))
    }

    fn fire_if_set(&mut self, at: u64, timer: Timer) -> Vec<NodeEffect> {
        if self.is_set(at, timer) { self.cluster.fire(NodeId(at), timer) } else { Vec::new() }
    }

    fn is_set(&self, at: u64, timer: Timer) -> bool {
        self.cluster.timers(NodeId(at)).any(|set| set == timer)
    }

    /// Restarts stopped nodes, drops in-flight messages, and finishes building all Merkle trees.
    fn heal(&mut self) {
        for at in 1..=NODES {
            self.apply(&Event::Restart(at));
        }
        self.cluster.net.clear();
        self.cluster.run_until_idle();
        for at in 1..=OWNERS {
            while self.trees_left(at) > 0 {
                self.fire_if_set(at, Timer::Trees);
            }
        }
    }

    fn trees_left(&self, at: u64) -> usize {
        self.cluster.replica(NodeId(at)).map_or(0, |replica| replica.trees_left())
    }

    /// Lets each owner complete an exchange with each other owner.
    fn compare_all(&mut self) -> Round {
        let mut round = Round { outcomes: Vec::new(), messages: 0 };
        for at in 1..=OWNERS {
            let mut ended = 0;
            while ended < OWNERS - 1 {
                let mut effects = self.fire_if_set(at, Timer::AntiEntropy);
                effects.extend(self.cluster.run_until_idle());
                for NodeEffect { effect, .. } in &effects {
                    round.messages += usize::from(matches!(effect, Effect::Send { .. }));
                    if let Effect::Report(Report::Compared { outcome, .. }) = effect {
                        round.outcomes.push(*outcome);
                        ended += 1;
                    }
                }
            }
        }
        round
    }

    /// Checks that the owners converge, and then exchange only Merkle roots.
    fn check_convergence(&mut self) -> TestCaseResult {
        self.heal();
        // A round spreads each owner's keys, but the first may only finish pending exchanges.
        for _ in 0..3 {
            self.compare_all();
        }
        for bucket in ["default", "carts"] {
            for number in 0..KEYS {
                let first = self.object(1, bucket, number);
                for owner in 2..=OWNERS {
                    let other = self.object(owner, bucket, number);
                    let key = key(bucket, [b'a' + number]);
                    prop_assert!(other == first, "{key} is {first} at n1, and {other} at n{owner}");
                }
                let elsewhere = self.stored(NODES, bucket, number);
                prop_assert!(
                    elsewhere == Stored::Absent,
                    "a node that owns nothing got {elsewhere}"
                );
            }
        }
        let Round { outcomes, messages } = self.compare_all();
        let are_equal = outcomes.iter().all(|outcome| *outcome == Compared::Equal);
        prop_assert!(are_equal, "the trees of equal owners differ: {outcomes:?}");
        prop_assert_eq!(messages, 2 * outcomes.len());
        Ok(())
    }

    fn object(&self, at: u64, bucket: &str, number: u8) -> Object {
        match self.stored(at, bucket, number) {
            Stored::Absent => Object::new(),
            Stored::Found(record) => record.object,
            Stored::Corrupt => panic!("this test corrupts no records"),
        }
    }

    fn stored(&self, at: u64, bucket: &str, number: u8) -> Stored {
        let record_key = self.cluster.view.place(key(bucket, [b'a' + number]));
        self.cluster.stored(NodeId(at), &record_key)
    }
}

/// Searches for events after which the owners fail to converge, and reports a shrunk example.
fn search(cases: u32) -> Result<(), String> {
    let config = ProptestConfig { cases, failure_persistence: None, ..Default::default() };
    let seeded = TestRng::deterministic_rng(config.rng_algorithm);
    let mut runner = TestRunner::new_with_rng(config, seeded);
    let start = |trees: TreeSettings| {
        Owners::new(|config| Config {
            anti_entropy_batch: trees.batch,
            tree_depth: trees.depth,
            tree_page: trees.page,
            ..config
        })
    };
    let run = |(trees, events): (TreeSettings, Vec<Event>)| {
        let mut owners = start(trees);
        events.iter().for_each(|event| owners.apply(event));
        owners.check_convergence()
    };
    let strategy = (tree_settings(), vec(event(), 10..120));
    runner.run(&strategy, run).map_err(|error| match error {
        TestError::Fail(why, (trees, events)) => {
            format!("{why}\nwith {trees:?}, after:\n{}", start(trees).transcript(&events))
        }
        TestError::Abort(why) => why.to_string(),
    })
}

#[test]
#[cfg_attr(not(feature = "mutants"), ignore = "slow: many random walks")]
fn anti_entropy_makes_replicas_converge() {
    if let Err(why) = search(1_500) {
        panic!("{why}");
    }
}

/// Negative controls: the search must fail on a broken core.
#[cfg(feature = "mutants")]
mod mutants {
    use cartwheel_protocol::mutants::{Mutant, enable};

    use super::*;

    #[test]
    fn a_tree_that_misses_an_update_is_rejected() {
        let _guard = enable(Some(Mutant::TreeMissesAnUpdate));
        let why = search(1_500).expect_err("noticed");
        assert!(why.contains("\nput n") && !why.contains("Index("), "no transcript: {why}");
    }

    #[test]
    fn a_tree_that_is_compared_with_a_fallback_is_rejected() {
        let _guard = enable(Some(Mutant::ExchangeWithFallbacks));
        assert!(search(1_500).is_err());
    }
}

#[test]
fn anti_entropy_is_throttled_by_the_bytes_it_transfers() {
    const RATE: u32 = 10_000;
    const BYTES: usize = 5_000;
    let mut owners = Owners::new(|config| Config {
        move_bytes_per_s: RATE,
        anti_entropy_batch: 1,
        anti_entropy_rest_ms: 100,
        ..config
    });
    owners.write(1, "default", 0, put(1, vec![7; BYTES]));
    // The messages to the other owners are lost.
    owners.heal();
    let mut after_moving_ms = None;
    let mut after_nothing_ms = None;
    for _ in 0..100 {
        let mut effects = owners.fire_if_set(2, Timer::AntiEntropy);
        effects.extend(owners.cluster.run_until_idle());
        let mut ended = None;
        for NodeEffect { effect, .. } in effects.into_iter().filter(|by| by.node == NodeId(2)) {
            if let Effect::Report(Report::Compared { outcome, .. }) = effect {
                ended = Some(outcome);
            } else if let Effect::SetTimer { timer: Timer::AntiEntropy, after_ms, yields: true } =
                effect
            {
                match ended.take() {
                    Some(Compared::Differed(1)) => after_moving_ms = Some(after_ms),
                    Some(Compared::Equal) => after_nothing_ms = Some(after_ms),
                    Some(Compared::Differed(_) | Compared::Missed) | None => {}
                }
            }
        }
    }
    let transfer_ms = BYTES as u32 * 1_000 / RATE;
    let after_moving_ms = after_moving_ms.expect("the value was moved");
    assert!((transfer_ms..2 * transfer_ms).contains(&after_moving_ms), "{after_moving_ms} ms");
    let after_nothing_ms = after_nothing_ms.expect("the owners are equal in the end");
    assert!(after_nothing_ms < transfer_ms, "throttled without a transfer: {after_nothing_ms} ms");
}
