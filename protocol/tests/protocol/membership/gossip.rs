//! Convergence time and bandwidth of gossip, measured with a shared clock and no message loss.
//! The simulator's example `scale` measures whole clusters.

use std::{collections::VecDeque, sync::Arc};

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    format,
    id::{NodeId, Zone},
    key::Partitions,
    membership::{
        Choice, MemberConfig, MemberEffect, MemberEffects, MemberInput, MemberTimer, Membership,
        PersistentState,
    },
    ring::{Command, Layout, Member},
    view::View,
};
use cartwheel_simulator::scripted::members::{bucket, change};

/// The result of one run.
struct Spread {
    /// The number of periods until a change staged at one node reached all nodes.
    periods: u32,
    /// The mean bytes sent per node and period in the steady state, when only heartbeats change.
    bytes: u64,
}

struct Nodes {
    nodes: Vec<Membership>,
    random: Rng,
    bytes: u64,
    in_flight: VecDeque<(usize, MemberInput)>,
}

impl Nodes {
    fn new(count: u64, seed: u64) -> Self {
        let member = |node: u64| Member {
            id: NodeId(node),
            name: format!("n{node}").into(),
            address: format!("10.0.0.{node}:7400").into(),
            zone: Zone("z".into()),
            weight: 1,
        };
        let partitions = Partitions::new(1).expect("a power of two");
        let layout = Layout::form((0..count).map(member), partitions, [bucket(2, 2)]);
        let view = Arc::new(View::new(Arc::new(layout.expect("a valid layout"))));
        let saved = Arc::new(PersistentState::new(view));
        let start = |node: u64| {
            let config = MemberConfig::new(&member(node).name, &member(node).address);
            let mut membership = Membership::new(NodeId(node), config);
            membership.step(MemberInput::Start(Some(saved.clone())), &mut MemberEffects::new());
            membership
        };
        let nodes = (0..count).map(start).collect();
        Self { nodes, random: Rng::new(seed), bytes: 0, in_flight: VecDeque::new() }
    }

    fn step(&mut self, at: usize, input: MemberInput) {
        let mut effects = MemberEffects::new();
        self.nodes[at].step(input, &mut effects);
        for effect in effects {
            match effect {
                MemberEffect::Send { to, message } => {
                    let encoded = format::encode_member_message(&message.clone().into());
                    self.bytes += encoded.len() as u64;
                    let from = NodeId(at as u64);
                    let input = MemberInput::Message { from, message };
                    self.in_flight.push_back((to.0 as usize, input));
                }
                MemberEffect::Choose { choice: Choice::Partner, among } => {
                    let number = self.random.below(among);
                    let input = MemberInput::Chosen(Choice::Partner, number);
                    self.in_flight.push_back((at, input));
                }
                // Ignore proposals and all other effects: only gossip is measured.
                MemberEffect::Choose { choice: Choice::Backoff, .. }
                | MemberEffect::SetTimer { .. }
                | MemberEffect::Save { .. }
                | MemberEffect::View(_)
                | MemberEffect::Suspect { .. }
                | MemberEffect::Addresses
                | MemberEffect::Displaced(_)
                | MemberEffect::Disagrees { .. }
                | MemberEffect::ReadClock { .. } => {}
            }
        }
    }

    fn period(&mut self) {
        let first = self.random.below(self.nodes.len() as u64) as usize;
        for at in 0..self.nodes.len() {
            let at = (first + at) % self.nodes.len();
            self.step(at, MemberInput::Timeout(MemberTimer::Gossip));
            while let Some((to, input)) = self.in_flight.pop_front() {
                self.step(to, input);
            }
        }
    }

    fn all_know(&self) -> bool {
        self.nodes.iter().all(|node| node.staged().next().is_some())
    }
}

fn spread(count: u64, seed: u64) -> Spread {
    const WARM: u32 = 5;
    let mut nodes = Nodes::new(count, seed);
    (0..WARM).for_each(|_| nodes.period());
    nodes.step(0, MemberInput::Stage(change(1, 1, Command::Leave(NodeId(1)))));
    let mut periods = 0;
    while !nodes.all_know() {
        assert!(periods < 100, "{count} nodes, seed {seed}: gossip does not spread");
        nodes.period();
        periods += 1;
    }
    nodes.bytes = 0;
    (0..WARM).for_each(|_| nodes.period());
    Spread { periods, bytes: nodes.bytes / u64::from(WARM) / count }
}

/// Returns the maximum period count and the mean byte count over `seeds` runs.
fn worst(count: u64, seeds: u64) -> Spread {
    let runs: Vec<Spread> = (0..seeds).map(|seed| spread(count, seed)).collect();
    let bytes = runs.iter().map(|run| run.bytes).sum::<u64>() / seeds;
    Spread { periods: runs.iter().map(|run| run.periods).max().expect("a run"), bytes }
}

/// Push-pull gossip with one random peer converges within about log2 n + ln ln n periods. It is
/// faster here, because an update can travel several hops in one period.
#[test]
fn gossip_reaches_ten_and_a_hundred_nodes_in_logarithmic_time() {
    let ten = worst(10, 20);
    let hundred = worst(100, 5);
    assert!(ten.periods <= 5, "10 nodes: {} periods", ten.periods);
    assert!(hundred.periods <= 8, "100 nodes: {} periods", hundred.periods);
    assert!(ten.bytes < 600, "10 nodes: {} bytes", ten.bytes);
    assert!(hundred.bytes < 5_000, "100 nodes: {} bytes", hundred.bytes);
}

#[test]
fn gossip_does_not_reach_a_node_whose_messages_are_dropped() {
    let mut nodes = Nodes::new(10, 1);
    nodes.step(0, MemberInput::Stage(change(1, 1, Command::Leave(NodeId(1)))));
    for at in (0..10).cycle().take(200) {
        nodes.step(at, MemberInput::Timeout(MemberTimer::Gossip));
        while let Some((to, input)) = nodes.in_flight.pop_front() {
            if to != 9 {
                nodes.step(to, input);
            }
        }
    }
    assert!(nodes.nodes[..9].iter().all(|node| node.staged().next().is_some()));
    assert!(!nodes.all_know());
}
