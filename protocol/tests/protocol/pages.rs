//! The byte limit on pages of background work: large objects shorten a page, and no record is
//! skipped.

use std::sync::Arc;

use cartwheel_protocol::{
    Config, Effects, Input, ReapRun, Replica, Timer,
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
/// The maximum number of records read per page: batches of 1, 1 and 2 exceed the 256 KiB limit.
const MAX_PAGE_RECORDS: u64 = 4;
/// The number of records that fill a 256 KiB page. A step processes no more.
const FULL: u64 = 3;

fn start(incarnation: u64, view: &Arc<View>, storage: &mut Listing) -> Replica {
    let config = Config {
        tree_page: 256,
        handoff_page: 256,
        tree_rescan_every_ms: 0,
        ..Config::new(ClusterId(7))
    };
    let mut replica = Replica::new(NodeId(1), Incarnation(incarnation), config);
    replica.step(storage, Input::View(view.clone()), &mut Effects::new());
    replica
}

/// Restarts a single node with many large values, so that it must rebuild its Merkle trees and scan
/// for corruption.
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

/// Runs background work until a step scans nothing. Returns the number of records scanned per step.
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
fn background_scans_respect_the_page_byte_limit() {
    for timer in [Timer::Recover, Timer::Reap, Timer::Trees] {
        let (mut replica, mut storage) = restarted_alone();
        let first = if timer == Timer::Reap {
            Input::Reap(ReapRun::up_to(None))
        } else {
            Input::Timeout(timer)
        };
        let steps = listed_by_step(&mut replica, &mut storage, first, timer);
        assert!(steps.iter().all(|listed| *listed <= MAX_PAGE_RECORDS), "{timer}: {steps:?}");
        let min_steps = KEYS.div_ceil(FULL);
        assert!(steps.len() as u64 >= min_steps, "{timer} skips records: {steps:?}");
    }
}
