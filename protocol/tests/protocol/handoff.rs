//! Termination of handoff passes. A pass scans a node's records page by page and skips the
//! partitions that it owns. It must end even if its last page stops just before a trailing range of
//! owned partitions. A pass that wrapped around there would report a hint as pending forever, and
//! would probe a suspected owner only once.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    Config, Effect, Effects, Input, Replica, Timer,
    bucket::{Bucket, BucketName, Kind},
    id::{ClusterId, Incarnation, NodeId},
    key::{Partitions, RecordKey},
    layout::Layout,
    record::{Record, Storage},
    request::Request,
    view::View,
};

use crate::support::{
    layouts::{member, view},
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

/// A bucket with N = 1, whose name is the next after that of the stored records.
const SMALL: &str = "default-";

/// Starts one of three members, which owns all of its records and suspects the other two.
fn member_with_a_small_bucket() -> (Replica, Listing, Arc<View>) {
    let small = Bucket::new(BucketName::new(SMALL).expect("a name"), Kind::Register, 1);
    let buckets: Vec<_> = Bucket::built_in().into_iter().chain([small]).collect();
    let layout = Layout::form((1..=3).map(member), Partitions::new(16).expect("2^4"), buckets);
    let view = Arc::new(View::new(Arc::new(layout.expect("a layout"))));
    let config = Config { handoff_page: 1, ..Config::new(ClusterId(7)) };
    let mut replica = Replica::new(ME, Incarnation(2), config);
    let mut records = stored_alone();
    replica.step(&mut records, Input::View(view.clone()), &mut Effects::new());
    for node in [2, 3].map(NodeId) {
        replica.step(&mut records, Input::Suspect { node, suspected: true }, &mut Effects::new());
    }
    (replica, Listing::of(records), view)
}

#[test]
fn pass_skips_owned_buckets_and_does_not_rescan_a_store_without_hints() {
    let (mut replica, mut storage, _) = member_with_a_small_bucket();
    complete_pass(&mut replica, &mut storage).expect("it ends");
    let listed = storage.take_listed();
    assert!(!listed.is_empty());
    assert!(listed.is_sorted_by(|a, b| a.partition < b.partition), "one record per partition");
    complete_pass(&mut replica, &mut storage).expect("it ends");
    assert_eq!(storage.take_listed(), []);
}

#[test]
fn hint_is_handed_off_whenever_it_is_written() {
    for pages_before in 0..KEYS {
        let (mut replica, mut storage, view) = member_with_a_small_bucket();
        for _ in 0..pages_before {
            hand_off_page(&mut replica, &mut storage);
        }
        let keys = (0..KEYS).map(|number| view.place(key(SMALL, format!("k{number}"))));
        let hint = keys.filter(|key| !view.owns(ME, key.partition, 1)).min().expect("a key");
        let request = sloppy(hint.key, put(1, *b"v"));
        replica.step(&mut storage, Input::Request { number: 1, request }, &mut Effects::new());
        complete_pass(&mut replica, &mut storage).expect("it ends");
        let next = complete_pass(&mut replica, &mut storage).expect("it ends");
        assert_eq!(next.sent, 1, "written after {pages_before} pages");
    }
}
