//! Termination of handoff passes. A pass scans a node's records page by page and skips the
//! partitions that it owns. It must end even if its last page stops just before a trailing range of
//! owned partitions. A pass that wrapped around there would report a hint as pending forever, and
//! would probe a suspected owner only once.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    Config, Effect, Effects, Input, Replica, Timer,
    id::{ClusterId, Incarnation, NodeId},
    key::RecordKey,
    record::{Record, Storage},
    request::Request,
};

use crate::support::{
    layouts::view,
    listing::Listing,
    requests::{key, put, sloppy},
};

const ME: NodeId = NodeId(1);
const KEYS: u64 = 40;

/// The statistics of one handoff pass.
struct Pass {
    pages: usize,
    /// Number of hints that were sent.
    sent: usize,
}

/// Returns the records of a single-node cluster after writing [`KEYS`] keys.
fn stored_alone() -> BTreeMap<RecordKey, Record> {
    let mut storage = BTreeMap::new();
    let mut replica = Replica::new(ME, Incarnation(1), Config::new(ClusterId(7)));
    let mut effects = Effects::new();
    replica.step(&mut storage, Input::View(view([1], 16)), &mut effects);
    for number in 0..KEYS {
        let request = sloppy(key("default", format!("k{number}")), put(number.into(), *b"v"));
        let request = Request { quorum: Some(1), ..request };
        replica.step(&mut storage, Input::Request { number, request }, &mut effects);
    }
    storage
}

/// Hands off one page, and returns the step's effects.
fn hand_off_page(replica: &mut Replica, storage: &mut impl Storage) -> Effects {
    let mut effects = Effects::new();
    replica.step(storage, Input::Timeout(Timer::Handoff), &mut effects);
    effects
}

fn count_sent(effects: &Effects) -> usize {
    effects.iter().filter(|effect| matches!(effect, Effect::Send { .. })).count()
}

/// Runs one pass. Returns `None` if it does not terminate.
fn complete_pass(replica: &mut Replica, storage: &mut impl Storage) -> Option<Pass> {
    let mut sent = 0;
    for pages in 1..=2 * KEYS as usize {
        let effects = hand_off_page(replica, storage);
        sent += count_sent(&effects);
        let sets_timer =
            |effect: &&Effect| matches!(effect, Effect::SetTimer { timer: Timer::Handoff, .. });
        let timer = effects.iter().find(sets_timer).expect("the timer is set after each page");
        // Only the timer between passes has `yields: false`, so it marks the end.
        if matches!(timer, Effect::SetTimer { yields: false, .. }) {
            return Some(Pass { pages, sent });
        }
    }
    None
}

#[test]
fn pass_terminates_for_every_page_size() {
    let records = stored_alone();
    let view = view(1..=4, 16);
    let owned = |key: &RecordKey| view.owns(ME, key.partition, 3);
    let hints = records.keys().filter(|key| !owned(key)).count();
    assert!(hints > 0, "with four nodes and N = 3, some records are hints");
    assert!(records.keys().next_back().is_some_and(owned), "the last record is skipped");
    for page in 1..=records.len() + 1 {
        let config = Config { handoff_page: page, ..Config::new(ClusterId(7)) };
        let mut replica = Replica::new(ME, Incarnation(2), config);
        let mut storage = records.clone();
        replica.step(&mut storage, Input::View(view.clone()), &mut Effects::new());
        for _ in 0..2 {
            let Pass { pages, sent } = complete_pass(&mut replica, &mut storage)
                .unwrap_or_else(|| panic!("with {page} records per page the pass does not end"));
            assert_eq!(sent, 3 * hints, "each hint to its three owners, {page} records per page");
            assert!(pages <= records.len() / page + 1, "{pages} pages of {page} records");
        }
    }
}

#[test]
fn pass_skips_owned_partitions() {
    let mut records = stored_alone();
    let view = view(1..=4, 16);
    let mut replica = Replica::new(ME, Incarnation(2), Config::new(ClusterId(7)));
    replica.step(&mut records, Input::View(view.clone()), &mut Effects::new());
    let mut storage = Listing::of(records);
    let pages = (0..KEYS).map(|_| count_sent(&hand_off_page(&mut replica, &mut storage)));
    assert!(pages.sum::<usize>() > 0, "there are hints");
    let listed = storage.take_listed();
    let owned = listed.iter().find(|key| view.owns(ME, key.partition, 3));
    assert_eq!(owned, None, "an owned record was scanned");
}
