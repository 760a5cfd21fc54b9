//! Background work across views: what is under way when a new view comes goes on after it.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    Config, Effects, Input, Replica, Timer,
    id::{ClusterId, Incarnation, NodeId, PutId},
    key::{Key, RecordKey},
    layout::Command,
    object::{Entry, Object, Value},
    record::Record,
    request::Operation,
    version::{Actor, Dot, VersionVector},
    view::View,
};

use crate::support::{
    layouts::{layout, member, view},
    requests::{key, sloppy},
};

const ME: NodeId = NodeId(1);

type Disk = BTreeMap<RecordKey, Record>;

fn numbered_key(number: u32) -> Key {
    key("default", format!("k{number}"))
}

fn object() -> Object {
    let dot = Dot { actor: Actor { incarnation: Incarnation(9), n: 1 }, counter: 1 };
    let value = Value { put_id: PutId(1), time_us: 0, bytes: (*b"v").into() };
    let seen = VersionVector::from_dots([dot]);
    Object::from_parts(seen, vec![(dot, Entry::Value(value))], Vec::new())
}

fn step(replica: &mut Replica, disk: &mut Disk, input: Input) -> Effects {
    let mut effects = Effects::new();
    replica.step(disk, input, &mut effects);
    effects
}

/// Every view, raised ones too, once began the scan anew. While views came faster than a partition
/// was scanned, its trees were never whole.
#[test]
fn a_scan_for_trees_goes_on_in_a_raised_view() {
    let mut now = view(1..=3, 1);
    let config = Config { tree_page: 1, ..Config::new(ClusterId(7)) };
    let mut replica = Replica::new(ME, Incarnation(1), config);
    let record = || Record { object: object(), ..Record::default() };
    let mut disk: Disk = (0..5).map(|number| (now.place(numbered_key(number)), record())).collect();
    step(&mut replica, &mut disk, Input::View(now.clone()));
    for _ in 0..6 {
        assert_eq!(replica.trees_left(), 1);
        step(&mut replica, &mut disk, Input::Timeout(Timer::Trees));
        now = Arc::new(now.raised(NodeId(2)));
        step(&mut replica, &mut disk, Input::View(now.clone()));
    }
    assert_eq!(replica.trees_left(), 0, "six pages of one record reach the end of five");
}

/// Where a node stopped owning a damaged record and later owned it again, its mark was once
/// forgotten: the node answered an error until its next restart, and nothing showed that.
#[test]
fn a_mark_is_found_again_by_a_node_that_owns_its_record_again() {
    let first = layout(1..=3, 16);
    let joins: Vec<Command> = (4..=6).map(|id| Command::Join(member(id))).collect();
    let leaves: Vec<Command> = (4..=6).map(|id| Command::Remove(NodeId(id))).collect();
    let second = first.step(&joins, false).expect("they join");
    let third = second.step(&leaves, true).expect("they go");
    let [first, second, third] =
        [first, second, third].map(|layout| Arc::new(View::new(Arc::new(layout))));
    let is_foreign =
        |number: &u32| !second.owns(ME, second.place(numbered_key(*number)).partition, 3);
    let number = (0..).find(is_foreign).expect("some partition goes to others");
    let record_key = first.place(numbered_key(number));

    let marked = Record { object: object(), damaged: Some(first.id()), ..Record::default() };
    let mut disk = Disk::from([(record_key.clone(), marked)]);
    let mut replica = Replica::new(ME, Incarnation(1), Config::new(ClusterId(7)));
    step(&mut replica, &mut disk, Input::View(first));
    step(&mut replica, &mut disk, Input::Timeout(Timer::Recover));
    assert_eq!(replica.unrepaired(), 1, "the mark is found after the start");
    step(&mut replica, &mut disk, Input::View(second));
    step(&mut replica, &mut disk, Input::Timeout(Timer::Recover));
    assert_eq!(replica.unrepaired(), 0, "another node's record is not this node's to repair");
    let is_kept = matches!(disk.get(&record_key), Some(Record { damaged: Some(_), .. }));
    assert!(is_kept, "the mark stays in the record");

    step(&mut replica, &mut disk, Input::View(third));
    let request = sloppy(numbered_key(number), Operation::GetLocal);
    let effects = step(&mut replica, &mut disk, Input::Request { number: 1, request });
    assert_eq!(replica.unrepaired(), 1, "a read finds the mark again: {effects:?}");
}
