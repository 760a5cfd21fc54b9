//! Anti-entropy reads only the records under differing leaves, not the whole partition.

use std::collections::{BTreeMap, VecDeque};

use cartwheel_protocol::{
    Compared, Config, Effect, Effects, Input, Replica, Report, Timer,
    id::{ClusterId, Incarnation, NodeId},
    key::RecordKey,
    record::{Record, Storage, Stored},
    request::Request,
};

use crate::support::{
    layouts::view,
    listing::Listing,
    requests::{key, put, sloppy},
};

const KEYS: u64 = 5_000;

type Records = BTreeMap<RecordKey, Record>;

/// [`KEYS`] records of one partition.
fn records() -> Records {
    let config = Config { max_pending: usize::MAX, ..Config::new(ClusterId(7)) };
    let mut replica = Replica::new(NodeId(1), Incarnation(9), config);
    let mut records = Records::new();
    replica.step(&mut records, Input::View(view([1], 1)), &mut Effects::new());
    for number in 0..KEYS {
        let request = sloppy(key("default", format!("k{number}")), put(number.into(), *b"v"));
        let request = Request { quorum: Some(1), ..request };
        replica.step(&mut records, Input::Request { number, request }, &mut Effects::new());
    }
    assert_eq!(records.len() as u64, KEYS);
    records
}

/// One of two owners, with complete trees.
fn owner(id: u64, tree_depth: u8, records: Records) -> (Replica, Listing) {
    let config = Config { tree_depth, ..Config::new(ClusterId(7)) };
    let mut replica = Replica::new(NodeId(id), Incarnation(id), config);
    let mut storage = Listing::of(records);
    replica.step(&mut storage, Input::View(view([1, 2], 1)), &mut Effects::new());
    while replica.trees_left() > 0 {
        replica.step(&mut storage, Input::Timeout(Timer::Trees), &mut Effects::new());
    }
    storage.take_listed();
    (replica, storage)
}

/// Runs one exchange initiated by n1. Returns its outcome and the total number of records scanned.
fn exchange(owners: &mut [(Replica, Listing); 2]) -> (Compared, usize) {
    let mut inputs = VecDeque::new();
    let mut ended = None;
    let mut listed = 0;
    for _ in 0..KEYS {
        let (node, input) = match (inputs.pop_front(), ended) {
            (Some(next), _) => next,
            (None, Some(outcome)) => return (outcome, listed),
            (None, None) => (NodeId(1), Input::Timeout(Timer::AntiEntropy)),
        };
        let (replica, storage) = &mut owners[node.0 as usize - 1];
        let mut effects = Effects::new();
        replica.step(storage, input, &mut effects);
        listed += storage.take_listed().len();
        for effect in effects {
            if let Effect::Send { to, message } = effect {
                inputs.push_back((to, Input::Message { from: node, message }));
            } else if let Effect::Report(Report::Compared { outcome, .. }) = effect {
                ended = Some(outcome);
            }
        }
    }
    panic!("the exchange does not end");
}

#[test]
fn one_differing_key_scans_only_its_leaf() {
    let all = records();
    let missing = view([1], 1).place(key("default", "k77"));
    let mut fewer = all.clone();
    fewer.remove(&missing);
    let listed = [0, 1, 2, 3].map(|depth| {
        let mut owners = [owner(1, depth, all.clone()), owner(2, depth, fewer.clone())];
        let (outcome, listed) = exchange(&mut owners);
        assert_eq!(outcome, Compared::Differed(1));
        assert_ne!(owners[1].1.read(&missing), Stored::Absent);
        listed
    });
    // Indexed by tree depth. At depth 0 the only leaf is the whole partition.
    assert_eq!(listed, [10_000, 704, 66, 14]);
}
