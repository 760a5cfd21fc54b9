//! Tests that writes made after a restore are not lost, as they could be with the original dots.

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind},
    id::PutId,
    object::{MergePolicy, Value},
};

use super::*;
use crate::samples::{cart, dot, register};

fn policy(kind: Kind) -> MergePolicy {
    let bucket = Bucket::new(BucketName::new("new").expect("a name"), kind, 3);
    MergePolicy::of(&bucket)
}

fn restored(object: &Object) -> Object {
    renamed(object, incarnation(restore_id("backup", 7)))
}

/// A register of which a shard of run 1 has written the third value.
fn colours() -> Object {
    register(&[dot(1, 3), dot(2, 1)], &[(dot(1, 3), "red"), (dot(2, 1), "blue")])
}

/// The values after another shard of run 1, which has not coordinated anything yet, has put one
/// more at one owner of the restored object, and this has merged with another owner.
fn values_after_a_put(restored: &Object) -> usize {
    let policy = policy(Kind::Register);
    let value = Value { put_id: PutId(99), time_us: 0, bytes: (*b"green").into() };
    let put = restored.put(policy, &VersionVector::default(), dot(1, 1), value);
    put.merge(restored, policy).entries().len()
}

#[test]
fn a_write_of_another_shard_is_covered_by_the_old_names_and_not_by_the_new_ones() {
    assert_eq!(values_after_a_put(&colours()), 2, "the acknowledged put is lost");
    assert_eq!(values_after_a_put(&restored(&colours())), 3);
}

#[test]
fn restarted_restore_is_idempotent() {
    let policy = policy(Kind::Register);
    let first = restored(&colours());
    let again = &restored(&colours());
    assert_eq!(first.merge(again, policy).entries().len(), 2);
    // What a client has replaced meanwhile does not come back.
    let emptied = first.delete(first.seen());
    assert!(emptied.merge(again, policy).entries().is_empty());
}

#[test]
fn an_abort_removes_only_restored_entries_and_does_not_hide_the_next_restore() {
    let policy = policy(Kind::Register);
    let clients = register(&[dot(3, 1)], &[(dot(3, 1), "green")]);
    let stored = clients.merge(&restored(&colours()), policy);
    let aborted = incarnation(abort_id(restore_id("backup", 7)));
    assert_eq!(tombstone(&clients, aborted), None);
    let left = stored.merge(&tombstone(&stored, aborted).expect("it was written"), policy);
    assert_eq!(left.entries(), clients.entries());
    for next in [restore_id("backup", 8), restore_id("other", 7)] {
        let again = left.merge(&renamed(&colours(), incarnation(next)), policy);
        assert_eq!(again.entries().len(), 3);
    }
}

#[test]
fn cancellations_are_restored_and_register_tombstones_are_not() {
    let added = cart(dot(1, 1), 5);
    let removed = added.change(&[AddId(5)], None);
    assert!(restored(&removed).knows(AddId(5)), "a late retry would bring the addition back");
    assert!(restored(&register(&[dot(1, 3)], &[])).is_new());
}
