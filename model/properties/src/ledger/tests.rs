use cartwheel_protocol::{
    bucket::BucketName,
    id::{AddId, Incarnation},
    key::{Key, Partition},
    object::Addition,
    record::Record,
    vector_clock::{Actor, VersionVector},
};

use super::*;

/// A stub cluster in which every entry is on this number of disks.
struct On(usize);

impl Copies for On {
    fn count(&self, _: &RecordKey, _: u128, _: Spread) -> usize {
        self.0
    }

    /// Assumes N = 3 and a strict read quorum of 2.
    fn may_miss(&self, _: &RecordKey, has: &dyn Fn(&Object) -> bool) -> bool {
        assert!(!has(&Object::new()), "an empty object contains no write");
        let Stored::Found(other) = holding(9, 9) else { unreachable!("it has a record") };
        assert!(!has(&other.object), "nor does one whose clock merely covers the write");
        3 - self.0 >= 2
    }
}

const WRITTEN: Response = Response::Written { slots: 2, nodes: 2, zones: 1 };

fn cart() -> (Bucket, RecordKey) {
    let name = BucketName::new("carts").expect("a valid name");
    let key = Key::new(name.clone(), &b"c"[..]);
    (Bucket::new(name, Kind::Cart, 3), RecordKey { partition: Partition(0), key })
}

fn change(key: &RecordKey, cancel: &[u128], add: Option<u128>) -> Request {
    let add = add.map(|id| Addition::new(AddId(id), "milk", 1));
    let cancel = cancel.iter().map(|id| AddId(*id)).collect();
    let operation = Operation::Change { cancel, add: add.as_slice().into(), context: None };
    Request { key: key.key.clone(), operation, quorum: None, strict: false, timeout_ms: 0 }
}

/// A copy with one addition.
fn holding(counter: u64, id: u128) -> Stored {
    let actor = Actor { incarnation: Incarnation(1), n: 1 };
    let dot = Dot { actor, counter };
    let addition = Addition::new(AddId(id), "milk", 1);
    let seen = VersionVector::from_dots([dot]);
    let object = Object::from_parts(seen, vec![(dot, Entry::Addition(addition))], vec![]);
    Stored::Found(Record { object, ..Record::default() })
}

fn ledger(bucket: &Bucket, key: &RecordKey) -> Ledger {
    let mut ledger = Ledger::default();
    ledger.invoked(1, key, &change(key, &[], Some(5)), bucket, ClusterId(1));
    ledger
}

#[test]
fn acknowledged_addition_must_stay_on_w_disks() {
    let (bucket, key) = cart();
    let mut early = ledger(&bucket, &key);
    let violation = early.responded(1, &WRITTEN, &On(1)).expect_err("one disk is too few");
    assert_eq!(violation.property, Property::AcknowledgedIsDurable);
    let mut ledger = ledger(&bucket, &key);
    assert_eq!(ledger.responded(1, &WRITTEN, &On(2)), Ok(()));
    let held = holding(1, 5);
    let gone = Stored::Absent;
    assert_eq!(ledger.written(&key, &held, &gone, &On(2)), Ok(()));
    assert!(ledger.written(&key, &held, &gone, &On(1)).is_err(), "a copy was dropped");
    ledger.lost_disk(0);
    assert_eq!(ledger.written(&key, &held, &gone, &On(1)), Ok(()));
    assert_eq!(ledger.quiet(&On(2)), Ok(()));
    assert!(ledger.written(&key, &held, &gone, &On(1)).is_err(), "it was on all owners");
    ledger.invoked(2, &key, &change(&key, &[5], None), &bucket, ClusterId(1));
    assert_eq!(ledger.written(&key, &held, &gone, &On(0)), Ok(()), "it was cancelled");
    assert_eq!(ledger.quiet(&On(1)), Ok(()), "the removal is not acknowledged yet");
    assert_eq!(ledger.responded(2, &WRITTEN, &On(0)), Ok(()));
    assert!(ledger.quiet(&On(1)).is_err(), "it is back");
}

#[test]
fn strict_addition_must_be_on_the_default_w_disks_if_that_is_above_the_strict_minimum() {
    let (bucket, key) = cart();
    let mut ledger = Ledger::default();
    let add = Request { strict: true, ..change(&key, &[], Some(5)) };
    ledger.invoked(1, &key, &add, &Bucket { w: 3, ..bucket }, ClusterId(1));
    assert!(ledger.responded(1, &WRITTEN, &On(2)).is_err());
}

#[test]
fn no_conflict_rule_excuses_a_lost_addition() {
    let (bucket, key) = cart();
    let mut ledger = ledger(&Bucket { conflict: Conflict::LastWriteWins, ..bucket }, &key);
    assert!(ledger.responded(1, &WRITTEN, &On(0)).is_err());
}

#[test]
fn addition_cancelled_before_its_ack_need_not_be_durable() {
    let (bucket, key) = cart();
    let mut ledger = ledger(&bucket, &key);
    ledger.invoked(2, &key, &change(&key, &[5], None), &bucket, ClusterId(1));
    assert_eq!(ledger.responded(1, &WRITTEN, &On(0)), Ok(()));
}

#[test]
fn a_response_counts_only_nodes_that_have_held_the_write() {
    let (bucket, key) = cart();
    let mut ledger = ledger(&bucket, &key);
    ledger.lost_disk(0);
    ledger.held(NodeId(1), &key, &Stored::Absent, &holding(1, 5));
    ledger.held(NodeId(1), &key, &Stored::Corrupt, &holding(1, 5));
    ledger.held(NodeId(2), &key, &Stored::Absent, &holding(2, 6));
    let violation = ledger.check_holders(1, &WRITTEN).expect_err("n2 holds another write");
    assert_eq!(violation.property, Property::AcksMatchDisk);
    ledger.held(NodeId(3), &key, &Stored::Absent, &holding(1, 5));
    ledger.held(NodeId(3), &key, &holding(1, 5), &Stored::Absent);
    assert_eq!(ledger.check_holders(1, &WRITTEN), Ok(()), "n3 has handed it off");
}

#[test]
fn a_response_counts_only_nodes_that_have_held_the_removal() {
    let (bucket, key) = cart();
    let mut ledger = Ledger::default();
    ledger.invoked(1, &key, &change(&key, &[5], None), &bucket, ClusterId(1));
    let object = Object::new().change(&[AddId(5)], None);
    let removed = Stored::Found(Record { object, ..Record::default() });
    ledger.held(NodeId(1), &key, &holding(1, 5), &removed);
    ledger.held(NodeId(2), &key, &Stored::Absent, &holding(1, 5));
    let violation = ledger.check_holders(1, &WRITTEN).expect_err("n2 has only the addition");
    assert_eq!(violation.property, Property::AcksMatchDisk);
    ledger.held(NodeId(2), &key, &holding(1, 5), &removed);
    assert_eq!(ledger.check_holders(1, &WRITTEN), Ok(()));
}

#[test]
fn reused_dot_is_detected() {
    let (_, key) = cart();
    let mut ledger = Ledger::default();
    for (counter, id, is_sound) in [(1, 5, true), (2, 6, true), (1, 5, true), (2, 5, false)] {
        let named = ledger.written(&key, &Stored::Absent, &holding(counter, id), &On(3));
        assert_eq!(named.is_ok(), is_sound, "{counter} {id}");
    }
}

#[test]
fn strict_write_must_be_in_every_strict_read_quorum() {
    let (bucket, key) = cart();
    let mut ledger = Ledger::default();
    let add = Request { strict: true, ..change(&key, &[], Some(5)) };
    ledger.invoked(1, &key, &add, &bucket, ClusterId(1));
    assert_eq!(ledger.written(&key, &Stored::Absent, &holding(1, 5), &On(2)), Ok(()));
    assert_eq!(ledger.responded(1, &WRITTEN, &On(2)), Ok(()));
    assert_eq!(ledger.viewed(true, &On(2)), Ok(()));
    let missed = ledger.viewed(true, &On(1)).expect_err("two owners lack it");
    assert_eq!(missed.property, Property::StrictReadsSeeStrictWrites);
    assert_eq!(ledger.viewed(false, &On(1)), Ok(()), "no record was corrupt");
    assert_eq!(ledger.written(&key, &holding(1, 5), &Stored::Corrupt, &On(2)), Ok(()));
    assert!(ledger.viewed(false, &On(1)).is_err());
    let recovered = ledger.written(&key, &Stored::Corrupt, &Stored::Absent, &On(1));
    assert!(recovered.is_err(), "a repaired record serves reads again");
}

#[test]
fn reaped_entry_must_not_exist_on_any_replica() {
    let (_, key) = cart();
    let mut ledger = Ledger::default();
    let held = holding(1, 5);
    assert_eq!(ledger.written(&key, &Stored::Absent, &held, &On(3)), Ok(()));
    assert_eq!(ledger.reaped(&key, &held, [&held].into_iter()), Ok(()), "it is live");
    assert!(ledger.reaped(&key, &holding(2, 6), [&held].into_iter()).is_err(), "a disk has it");
    let back = ledger.written(&key, &Stored::Absent, &held, &On(3)).expect_err("it is back");
    assert_eq!(back.property, Property::ReapedStaysReaped);
}

#[test]
fn removal_may_be_acknowledged_after_it_was_reaped_but_not_undone() {
    let (bucket, key) = cart();
    let mut ledger = ledger(&bucket, &key);
    let held = holding(1, 5);
    let removed = holding(2, 6);
    assert_eq!(ledger.written(&key, &Stored::Absent, &held, &On(2)), Ok(()));
    assert_eq!(ledger.responded(1, &WRITTEN, &On(2)), Ok(()));
    ledger.invoked(2, &key, &change(&key, &[5], None), &bucket, ClusterId(1));
    assert_eq!(ledger.written(&key, &held, &removed, &On(0)), Ok(()));
    ledger.held(NodeId(1), &key, &held, &removed);
    assert_eq!(ledger.reaped(&key, &removed, [].into_iter()), Ok(()));
    ledger.held(NodeId(2), &key, &Stored::Absent, &Stored::Found(Record::default()));
    assert_eq!(ledger.check_holders(2, &WRITTEN), Ok(()));
    assert_eq!(ledger.responded(2, &WRITTEN, &On(0)), Ok(()));
    assert_eq!(ledger.quiet(&On(0)), Ok(()));
    let back = ledger.quiet(&On(1)).expect_err("a late retry has added it again");
    assert_eq!(back.property, Property::NoResurrectedSibling);
}

#[test]
fn a_copy_that_has_caught_up_holds_earlier_strict_writes_and_removals() {
    let (bucket, key) = cart();
    let mut ledger = Ledger::default();
    let held = holding(1, 5);
    let write = |ledger: &mut Ledger, number, request| {
        ledger.adopted(ViewId::of_layout(number));
        ledger.invoked(number, &key, &Request { strict: true, ..request }, &bucket, ClusterId(1));
        assert_eq!(ledger.responded(number, &WRITTEN, &On(2)), Ok(()));
    };
    let passes = |ledger: &Ledger, copy: &Stored, layout| {
        ledger.claimed(&key, copy, |view| view.layout < layout, String::new).is_ok()
    };
    assert_eq!(ledger.written(&key, &Stored::Absent, &held, &On(2)), Ok(()));
    write(&mut ledger, 1, change(&key, &[], Some(5)));
    assert!(passes(&ledger, &held, 2) && !passes(&ledger, &Stored::Absent, 2));
    assert!(!passes(&ledger, &holding(2, 6), 2), "the clock covers the write, but it is gone");
    assert!(passes(&ledger, &Stored::Absent, 1), "the write came later");
    assert!(passes(&ledger, &Stored::Corrupt, 2), "a corrupt record serves no reads");
    write(&mut ledger, 2, change(&key, &[5], None));
    assert!(!passes(&ledger, &held, 3) && !passes(&ledger, &Stored::Absent, 3));
    assert!(passes(&ledger, &holding(2, 6), 3), "the copy includes the removal");
    assert_eq!(ledger.reaped(&key, &holding(2, 6), [].into_iter()), Ok(()));
    assert!(passes(&ledger, &Stored::Absent, 3), "the removal was reaped");
}
