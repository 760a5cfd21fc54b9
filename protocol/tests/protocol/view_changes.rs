//! Background work in progress continues across view changes.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    Config, Effects, Input, Replica, Timer,
    id::{ClusterId, Incarnation, NodeId},
    key::{Key, RecordKey},
    record::Record,
    request::Operation,
    ring::Command,
    view::View,
};

use crate::support::{
    layouts::{layout, member, view},
    listing::object,
    requests::{key, sloppy},
};

const ME: NodeId = NodeId(1);

type Disk = BTreeMap<RecordKey, Record>;

fn numbered_key(number: u32) -> Key {
    key("default", format!("k{number}"))
}

fn step(replica: &mut Replica, disk: &mut Disk, input: Input) -> Effects {
    let mut effects = Effects::new();
    replica.step(disk, input, &mut effects);
    effects
}

/// If every view bump restarted the scan, frequent bumps would keep the trees from ever completing.
#[test]
fn tree_scan_continues_across_view_bumps() {
    let mut now = view(1..=3, 1);
    let config = Config { tree_page: 1, ..Config::new(ClusterId(7)) };
    let mut replica = Replica::new(ME, Incarnation(1), config);
    let record = || Record { object: object(1), ..Record::default() };
    let mut disk: Disk = (0..5).map(|number| (now.place(numbered_key(number)), record())).collect();
    step(&mut replica, &mut disk, Input::View(now.clone()));
    for _ in 0..6 {
        assert_eq!(replica.trees_left(), 1);
        step(&mut replica, &mut disk, Input::Timeout(Timer::Trees));
        now = Arc::new(now.bumped(NodeId(2)));
        step(&mut replica, &mut disk, Input::View(now.clone()));
    }
    assert_eq!(replica.trees_left(), 0, "six pages of one record reach the end of five");
}

/// A node that loses and regains ownership of a corrupt record must resume its repair. Otherwise
/// reads of it would fail until the next restart, with no pending repair reported.
#[test]
fn corrupt_record_is_rediscovered_when_ownership_returns() {
    let first = layout(1..=3, 16);
    let joins: Vec<Command> = (4..=6).map(|id| Command::Join(member(id))).collect();
    let leaves: Vec<Command> = (4..=6).map(|id| Command::Remove(NodeId(id))).collect();
    let second = first.step(&joins, false).expect("valid joins");
    let third = second.step(&leaves, true).expect("valid removals");
    let [first, second, third] =
        [first, second, third].map(|layout| Arc::new(View::new(Arc::new(layout))));
    let is_foreign =
        |number: &u32| !second.owns(ME, second.place(numbered_key(*number)).partition, 3);
    let number = (0..).find(is_foreign).expect("some partition goes to others");
    let record_key = first.place(numbered_key(number));

    let marked = Record { object: object(1), corrupt: Some(first.id()), ..Record::default() };
    let mut disk = Disk::from([(record_key.clone(), marked)]);
    let mut replica = Replica::new(ME, Incarnation(1), Config::new(ClusterId(7)));
    step(&mut replica, &mut disk, Input::View(first));
    step(&mut replica, &mut disk, Input::Timeout(Timer::Recover));
    assert_eq!(replica.unrepaired(), 1, "the mark is found after the start");
    step(&mut replica, &mut disk, Input::View(second));
    step(&mut replica, &mut disk, Input::Timeout(Timer::Recover));
    assert_eq!(replica.unrepaired(), 0, "a non-owner does not repair the record");
    let is_kept = matches!(disk.get(&record_key), Some(Record { corrupt: Some(_), .. }));
    assert!(is_kept, "the mark stays in the record");

    step(&mut replica, &mut disk, Input::View(third));
    let request = sloppy(numbered_key(number), Operation::GetLocal);
    let effects = step(&mut replica, &mut disk, Input::Request { number: 1, request });
    assert_eq!(replica.unrepaired(), 1, "a read finds the mark again: {effects:?}");
}
