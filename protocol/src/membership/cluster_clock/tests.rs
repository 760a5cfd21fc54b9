//! Scenarios for rule K1. Each holds for the sound clock, and each mutant fails one of them.

use alloc::{format, string::String, vec, vec::Vec};

use super::*;

const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;
/// The true time at which a scenario begins.
const START_MS: u64 = 1_800_000_000_000;

type Outcome = Result<(), String>;
type Scenario = fn(Option<Mutant>) -> Outcome;

/// A cluster, as node 0 observes it.
#[derive(Clone)]
struct World {
    clock: ClusterClock,
    /// How far each node's wall clock is ahead.
    skews_ms: Vec<i64>,
    true_ms: u64,
    /// The monotonic clock of node 0.
    monotonic_ms: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Gossip(usize),
    /// The one wrong clock jumps to this skew.
    Jump(i64),
    /// The node is cut off until all readings have expired.
    Silence,
    Restart,
}

impl World {
    fn new(skews_ms: &[i64], mutant: Option<Mutant>) -> Self {
        let clock = ClusterClock { mutant, ..ClusterClock::new(NodeId(0), Incarnation(0)) };
        let mut world =
            Self { clock, skews_ms: skews_ms.into(), true_ms: START_MS, monotonic_ms: 0 };
        world.restart();
        world
    }

    fn restart(&mut self) {
        let incarnation = Incarnation(self.clock.incarnation.0 + 1);
        let mutant = self.clock.mutant;
        self.clock = ClusterClock { mutant, ..ClusterClock::new(NodeId(0), incarnation) };
        self.monotonic_ms = 0;
        self.set_members(self.skews_ms.len());
    }

    fn set_members(&mut self, count: usize) {
        self.clock.set_members((0..count as u64).map(NodeId), self.local(0));
    }

    fn pass(&mut self, duration_ms: i64) {
        self.true_ms += duration_ms as u64;
        self.monotonic_ms += duration_ms as u64;
    }

    fn gossip(&mut self, peers: impl IntoIterator<Item = usize>) {
        for peer in peers {
            let response = self.response_of(peer);
            self.pass(100);
            self.deliver(peer, response);
        }
    }

    fn deliver(&mut self, peer: usize, stamp: Stamp) {
        self.clock.observe(NodeId(peer as u64), stamp, self.local(0));
    }

    /// Sends a message to a peer, and returns the stamp of its response.
    fn response_of(&self, peer: usize) -> Stamp {
        let node = NodeId(peer as u64);
        let mut theirs = ClusterClock::new(node, Incarnation(u64::MAX));
        let request = self.clock.stamp(node, MemberMessage::AskView, self.local(0));
        theirs.observe(NodeId(0), request.stamp.expect("it is stamped"), self.local(peer));
        let response = theirs.stamp(NodeId(0), MemberMessage::AskView, self.local(peer));
        response.stamp.expect("it is stamped")
    }

    fn local(&self, node: usize) -> LocalTime {
        let wall_ms = self.true_ms.saturating_add_signed(self.skews_ms[node]);
        LocalTime { wall_ms, monotonic_ms: self.monotonic_ms }
    }

    fn is_agreed(&self) -> bool {
        self.clock.time(self.local(0)).is_agreed
    }

    fn is_right(&self) -> bool {
        self.clock.time(self.local(0)).unix_ms.abs_diff(self.true_ms) <= 100
    }

    fn require(&self, holds: bool, what: &str) -> Outcome {
        if holds { Ok(()) } else { Err(format!("{what}: {:?}", self.clock.time(self.local(0)))) }
    }
}

/// Checks every sequence of `depth` steps in which only the clock of node `wrong` is ever wrong.
fn explore(world: &World, wrong: usize, was_agreed: bool, depth: usize) -> Outcome {
    let nodes = world.skews_ms.len();
    let was_agreed = was_agreed || world.is_agreed();
    // Before the first agreement, the time may be behind. It is ahead only if no peer was heard.
    let is_behind = world.clock.time(world.local(0)).unix_ms < world.true_ms;
    let is_own_error = world.skews_ms[0] != 0 && world.clock.readings.is_empty();
    let may_be_wrong = !was_agreed && (is_behind || is_own_error);
    world.require(world.is_right() || may_be_wrong, "one wrong clock has decided the time")?;
    let mut connected = world.clone();
    connected.gossip(1..nodes);
    let has_quorum = nodes > 2 || world.skews_ms[wrong] == 0;
    connected.require(connected.is_agreed() || !has_quorum, "a quorum does not agree")?;
    let Some(depth) = depth.checked_sub(1) else { return Ok(()) };
    let jumps = [-YEAR_MS, 0, YEAR_MS].map(Step::Jump);
    for step in (1..nodes).map(Step::Gossip).chain(jumps).chain([Step::Silence, Step::Restart]) {
        let mut next = world.clone();
        match step {
            Step::Gossip(peer) => next.gossip([peer]),
            Step::Jump(skew_ms) => next.skews_ms[wrong] = skew_ms,
            Step::Silence => next.pass(HOUR_MS),
            Step::Restart => next.restart(),
        }
        let was_agreed = was_agreed && !matches!(step, Step::Restart);
        explore(&next, wrong, was_agreed, depth).map_err(|why| format!("{step:?}, {why}"))?;
    }
    Ok(())
}

fn one_wrong_clock_never_decides(mutant: Option<Mutant>) -> Outcome {
    for nodes in 2..=5 {
        for wrong in [0, 1] {
            explore(&World::new(&vec![0; nodes], mutant), wrong, false, 5)
                .map_err(|why| format!("{nodes} nodes, node {wrong} is wrong: {why}"))?;
        }
    }
    Ok(())
}

fn responses_to_a_paused_process_do_not_count(mutant: Option<Mutant>) -> Outcome {
    let mut world = World::new(&[0; 3], mutant);
    let responses = [1, 2].map(|peer| (peer, world.response_of(peer)));
    world.pass(2 * HOUR_MS);
    responses.into_iter().for_each(|(peer, response)| world.deliver(peer, response));
    world.require(world.is_right(), "delayed readings have set the time back")
}

fn responses_to_an_earlier_process_do_not_count(mutant: Option<Mutant>) -> Outcome {
    let mut world = World::new(&[0; 3], mutant);
    let responses = [1, 2].map(|peer| (peer, world.response_of(peer)));
    world.pass(2 * HOUR_MS);
    world.restart();
    responses.into_iter().for_each(|(peer, response)| world.deliver(peer, response));
    world.require(world.is_right(), "readings from before the restart have set the time back")
}

fn clocks_that_are_wrong_in_turn_do_not_add_up(mutant: Option<Mutant>) -> Outcome {
    let mut world = World::new(&[0, YEAR_MS, 0], mutant);
    world.gossip([1, 2]);
    world.pass(HOUR_MS);
    world.skews_ms = vec![0, 0, YEAR_MS];
    world.gossip([2]);
    world.require(world.is_right(), "a stale reading has formed a quorum")
}

fn a_suspended_machine_learns_the_time_again(mutant: Option<Mutant>) -> Outcome {
    let mut world = World::new(&[0; 64], mutant);
    world.gossip(1..64);
    world.true_ms += 8 * HOUR_MS as u64;
    world.require(!world.is_agreed(), "the time from before the suspension is agreed")?;
    world.gossip(1..LARGE_QUORUM);
    world.require(world.is_agreed() && world.is_right(), "old readings outvote new ones")
}

fn a_frozen_machine_without_a_quorum_refuses_nothing(mutant: Option<Mutant>) -> Outcome {
    let mut world = World::new(&[0; 3], mutant);
    world.gossip([1, 2]);
    world.pass(HOUR_MS);
    // Both clocks of node 0 stand still, and node 2 is down.
    world.true_ms += 2 * HOUR_MS as u64;
    world.skews_ms[0] = -2 * HOUR_MS;
    world.gossip([1]);
    world.require(!world.is_agreed(), "a time that every peer contradicts is agreed")
}

const SCENARIOS: [Scenario; 6] = [
    a_frozen_machine_without_a_quorum_refuses_nothing,
    responses_to_a_paused_process_do_not_count,
    responses_to_an_earlier_process_do_not_count,
    clocks_that_are_wrong_in_turn_do_not_add_up,
    a_suspended_machine_learns_the_time_again,
    one_wrong_clock_never_decides,
];

#[test]
fn every_scenario_holds() {
    for scenario in SCENARIOS {
        assert_eq!(scenario(None), Ok(()));
    }
}

#[test]
fn every_mutant_fails_a_scenario() {
    let caught: [(Mutant, Scenario); 7] = [
        (Mutant::DisputeIgnored, a_frozen_machine_without_a_quorum_refuses_nothing),
        (Mutant::OwnClockDecides, one_wrong_clock_never_decides),
        (Mutant::NoQuorum, one_wrong_clock_never_decides),
        (Mutant::DelayedReadingCounts, responses_to_a_paused_process_do_not_count),
        (Mutant::OldIncarnationEchoCounts, responses_to_an_earlier_process_do_not_count),
        (Mutant::ReadingsNeverExpire, clocks_that_are_wrong_in_turn_do_not_add_up),
        (Mutant::JumpIgnored, a_suspended_machine_learns_the_time_again),
    ];
    for (mutant, scenario) in caught {
        assert!(scenario(Some(mutant)).is_err(), "{mutant:?} survives");
    }
}

#[test]
fn the_only_member_uses_its_own_clock_until_others_join() {
    let mut world = World::new(&[YEAR_MS, 0, 0], None);
    world.set_members(1);
    world.gossip([1, 2]);
    let own = ClusterTime { unix_ms: world.local(0).wall_ms, is_agreed: true };
    assert_eq!(world.clock.time(world.local(0)), own);
    world.set_members(2);
    assert!(!world.is_agreed());
    world.set_members(3);
    assert!(world.is_agreed() && world.is_right());
}

#[test]
fn three_clocks_correct_a_wrong_one_without_a_quorum() {
    let mut world = World::new(&[-YEAR_MS, 0, 0, 0, 0], None);
    world.gossip([1, 2]);
    assert!(world.is_right() && !world.is_agreed());
    assert_eq!(world.clock.query(world.local(0)), Some(MemberMessage::AskClock));
    world.gossip([3]);
    assert_eq!(world.clock.query(world.local(0)), None);
}

#[test]
fn a_large_cluster_agrees_after_a_few_readings_and_then_ignores_any_minority() {
    let mut world = World::new(&[0; 64], None);
    world.gossip(1..LARGE_QUORUM);
    assert!(world.is_agreed());
    world.gossip(1..64);
    world.skews_ms[33..].fill(YEAR_MS);
    for peer in 33..64 {
        world.gossip([peer]);
        assert!(world.is_agreed() && world.is_right(), "after node {peer}");
    }
}

#[test]
fn the_time_steps_back_when_most_clocks_are_corrected() {
    let mut world = World::new(&[YEAR_MS; 3], None);
    world.gossip([1, 2]);
    assert!(world.is_agreed() && !world.is_right());
    world.skews_ms[1..].fill(0);
    world.gossip([1, 2]);
    assert!(world.is_agreed() && world.is_right());
}
