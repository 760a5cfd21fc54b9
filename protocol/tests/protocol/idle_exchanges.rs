//! Anti-entropy skips trees that are known to be equal or are being written, and still repairs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cartwheel_protocol::{
    Compared, Config, Effect, Effects, FreeSpace, Input, PassScope, Replica, Report, Timer, TreeId,
    id::{ClusterId, Incarnation, NodeId},
    key::RecordKey,
    record::Record,
};

use crate::support::{
    layouts::view,
    requests::{key, put, sloppy},
};

const NODES: [u64; 3] = [1, 2, 3];
const PARTITIONS: u32 = 16;
/// The number of pairs of a node, which all fit into one batch.
const PAIRS: usize = 2 * PARTITIONS as usize;

struct Owner {
    replica: Replica,
    records: BTreeMap<RecordKey, Record>,
    writes: u64,
}

impl Owner {
    fn new(id: u64) -> Self {
        let replica = Replica::new(NodeId(id), Incarnation(id), Config::new(ClusterId(7)));
        let mut owner = Self { replica, records: BTreeMap::new(), writes: 0 };
        owner.step(Input::View(view(NODES, PARTITIONS)));
        owner.scan_all();
        owner
    }

    fn step(&mut self, input: Input) -> Effects {
        let mut effects = Effects::new();
        self.replica.step(&mut self.records, input, &mut effects);
        effects
    }

    fn scan_all(&mut self) {
        for _ in 0..PARTITIONS {
            self.step(Input::Timeout(Timer::Trees));
        }
    }

    /// Coordinates a write whose messages are lost.
    fn write_alone(&mut self) {
        self.writes += 1;
        let request = sloppy(key("default", "k"), put(self.writes.into(), *b"v"));
        self.step(Input::Request { number: self.writes, request });
    }
}

/// Runs one rotation of the owner at index `at`, and returns the exchanges that ended.
fn rotate(owners: &mut [Owner], at: usize) -> Vec<(TreeId, NodeId, Compared)> {
    let rest_ms = Config::new(ClusterId(7)).anti_entropy_rest_ms;
    let mut ended = Vec::new();
    let mut pause_ms = 0;
    while pause_ms != rest_ms {
        let mut inputs = VecDeque::from([(NodeId(NODES[at]), Input::Timeout(Timer::AntiEntropy))]);
        while let Some((node, input)) = inputs.pop_front() {
            for effect in owners[node.0 as usize - 1].step(input) {
                if let Effect::Send { to, message } = effect {
                    inputs.push_back((to, Input::Message { from: node, message }));
                } else if let Effect::Report(Report::Compared { tree, with, outcome }) = effect {
                    ended.push((tree, with, outcome));
                } else if let Effect::SetTimer { timer: Timer::AntiEntropy, after_ms, .. } = effect
                {
                    pause_ms = after_ms;
                }
            }
        }
        assert!(pause_ms <= rest_ms && ended.len() <= PAIRS, "the rotation does not end");
    }
    ended
}

fn converged() -> [Owner; 3] {
    let mut owners = NODES.map(Owner::new);
    for at in 0..NODES.len() {
        assert_eq!(rotate(&mut owners, at).len(), PAIRS);
    }
    owners
}

#[test]
fn idle_rotation_rechecks_one_tree_per_partner_in_turn() {
    let mut owners = converged();
    for _ in 0..2 {
        let mut rechecked = BTreeSet::new();
        for _ in 0..PARTITIONS {
            owners[0].scan_all();
            let ended = rotate(&mut owners, 0);
            let partners: Vec<_> = ended.iter().map(|(_, with, _)| with.0).collect();
            assert_eq!(partners, [2, 3]);
            rechecked.extend(ended.iter().map(|(tree, with, _)| (*tree, *with)));
            assert_eq!(owners[0].replica.equal_exchanges(), PAIRS);
        }
        assert_eq!(rechecked.len(), PAIRS);
    }
}

#[test]
fn missed_write_is_repaired_in_the_next_rotation() {
    let mut owners = converged();
    owners[0].write_alone();
    assert_eq!(owners[0].replica.equal_exchanges(), PAIRS - 2);
    rotate(&mut owners, 0);
    assert!(owners.iter().all(|owner| owner.records.len() == 1));
    assert_eq!(owners[0].replica.equal_exchanges(), PAIRS - 2, "the repair is not confirmed yet");
    rotate(&mut owners, 0);
    assert_eq!(owners[0].replica.equal_exchanges(), PAIRS);
}

#[test]
fn loss_that_a_rescan_finds_is_repaired_in_the_next_rotation() {
    let mut owners = converged();
    owners[0].write_alone();
    for at in [0, 0, 1, 2] {
        rotate(&mut owners, at);
    }
    owners[1].records.clear();
    owners[1].scan_all();
    assert_eq!(owners[1].replica.equal_exchanges(), PAIRS - 2);
    rotate(&mut owners, 1);
    assert_eq!(owners[1].records.len(), 1);
    assert_eq!(owners[0].replica.equal_exchanges(), PAIRS - 1, "n1 has seen a differing root");
}

#[test]
fn barrier_leaves_equal_trees_known_to_be_equal() {
    let mut owners = converged();
    owners[0].step(Input::Timeout(Timer::Recover));
    let mut effects = owners[0].step(Input::Barrier(PassScope::Everything));
    effects.extend(owners[0].step(Input::Timeout(Timer::Barrier)));
    let mut responses = 0;
    for effect in effects {
        if let Effect::Send { to, message } = effect {
            let owner = &mut owners[to.0 as usize - 1];
            responses += owner.step(Input::Message { from: NodeId(1), message }).len();
            assert_eq!(owner.replica.equal_exchanges(), PAIRS);
        }
    }
    assert!(responses > 0, "the pass compares trees");
}

#[test]
fn new_view_compares_every_pair_again() {
    let mut owners = converged();
    for owner in &mut owners {
        owner.step(Input::View(view(NODES, PARTITIONS).bumped(NodeId(1)).into()));
        assert_eq!(owner.replica.equal_exchanges(), 0);
    }
    assert_eq!(rotate(&mut owners, 0).len(), PAIRS);
}

#[test]
fn busy_tree_is_skipped_until_its_period_ends_or_a_write_may_have_been_missed() {
    let node = NodeId(2);
    let view = view(NODES, PARTITIONS).bumped(NodeId(1)).into();
    let cases: [(Vec<Input>, &[u64]); 6] = [
        (vec![], &[]),
        (vec![Input::Timeout(Timer::BusyTrees)], &[2, 3]),
        (vec![Input::View(view)], &[2, 3]),
        ([FreeSpace::Critical, FreeSpace::Ample].map(Input::Space).into(), &[2, 3]),
        ([true, false].map(|suspected| Input::Suspect { node, suspected }).into(), &[2]),
        ([false, true].map(|is_open| Input::Connection { node, is_open }).into(), &[2]),
    ];
    for (inputs, repaired) in cases {
        let mut owners = converged();
        owners[0].write_alone();
        // The second write arrives while the shard watches for one.
        owners[0].step(Input::Timeout(Timer::AntiEntropy));
        owners[0].write_alone();
        for input in &inputs {
            owners[0].step(input.clone());
        }
        rotate(&mut owners, 0);
        let has_key = |id: &u64| !owners[*id as usize - 1].records.is_empty();
        assert_eq!([2, 3].into_iter().filter(has_key).collect::<Vec<_>>(), repaired, "{inputs:?}");
        rotate(&mut owners, 0);
        assert!(owners.iter().all(|owner| owner.records.len() == 1), "the writes have ended");
    }
}
