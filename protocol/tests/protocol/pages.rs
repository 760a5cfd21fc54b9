//! Pages of background work, which are bounded in bytes too: large objects make them shorter, and
//! every record still has its turn.

use std::sync::Arc;

use cartwheel_protocol::{
    Config, Effects, Input, Replica, Timer,
    id::{ClusterId, Incarnation, NodeId},
    request::Request,
    view::View,
};

use crate::support::{
    layouts::view,
    listing::Listing,
    requests::{key, put, sloppy},
};

const KEYS: u64 = 64;
const VALUE_BYTES: usize = 100 << 10;
/// The most records in a page: the first four are read at a time, and a page ends with 256 KiB.
const MAX_PAGE_RECORDS: u64 = 4;
/// Records that fill 256 KiB. A step takes no more.
const FULL: u64 = 3;

fn start(run: u64, view: &Arc<View>, storage: &mut Listing) -> Replica {
    let config = Config {
        tree_page: 256,
        handoff_page: 256,
        tree_rescan_every_ms: 0,
        ..Config::new(ClusterId(7))
    };
    let mut replica = Replica::new(NodeId(1), Incarnation(run), config);
    replica.step(storage, Input::View(view.clone()), &mut Effects::new());
    replica
}

/// Restarts a single node that stores many large values: all its trees are to be built, and all its
/// records to be looked at.
fn restarted_alone() -> (Replica, Listing) {
    let view = view([1], 1);
    let mut storage = Listing::default();
    let mut before = start(1, &view, &mut storage);
    for number in 0..KEYS {
        let operation = put(number.into(), vec![7; VALUE_BYTES]);
        let request = sloppy(key("default", format!("k{number}")), operation);
        let request = Request { quorum: Some(1), ..request };
        before.step(&mut storage, Input::Request { number, request }, &mut Effects::new());
    }
    let replica = start(2, &view, &mut storage);
    (replica, storage)
}

/// Carries out background work until a step lists no record. Returns the number of records that
/// each step has listed.
fn listed_by_step(
    replica: &mut Replica,
    storage: &mut Listing,
    first: Input,
    timer: Timer,
) -> Vec<u64> {
    let mut steps = Vec::new();
    let mut input = first;
    loop {
        storage.take_listed();
        replica.step(storage, input, &mut Effects::new());
        input = Input::Timeout(timer);
        match storage.take_listed().len() as u64 {
            0 => return steps,
            listed => steps.push(listed),
        }
        assert!(steps.len() <= 2 * KEYS as usize, "{timer} does not end: {steps:?}");
    }
}

#[test]
fn trees_damage_and_reaping_list_no_more_large_records_in_a_step_than_fit_a_page() {
    for timer in [Timer::Recover, Timer::Reap, Timer::Trees] {
        let (mut replica, mut storage) = restarted_alone();
        let first =
            if timer == Timer::Reap { Input::Reap { bound: None } } else { Input::Timeout(timer) };
        let steps = listed_by_step(&mut replica, &mut storage, first, timer);
        assert!(steps.iter().all(|listed| *listed <= MAX_PAGE_RECORDS), "{timer}: {steps:?}");
        let least = KEYS.div_ceil(FULL);
        assert!(steps.len() as u64 >= least, "{timer} passes records over: {steps:?}");
    }
}
