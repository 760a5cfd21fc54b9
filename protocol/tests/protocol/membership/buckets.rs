//! Buckets in layout changes: conditional closes and openings, and deleted buckets.

use std::num::NonZeroU32;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind, RestoreId},
    id::NodeId,
    membership::{
        Decree, Disposition, Evidence, Progress, Staged, conditional_id, may_finish,
        nodes_to_catch_up, outcome,
    },
    ring::{Command, Member, Plan},
};
use cartwheel_simulator::scripted::members::{Members, bucket, change};

/// A generous timeout, in milliseconds.
const LONG: u64 = 60_000;
const FIRST: Option<RestoreId> = Some(RestoreId(NonZeroU32::new(2).expect("not zero")));
const SECOND: Option<RestoreId> = Some(RestoreId(NonZeroU32::new(4).expect("not zero")));

fn extra() -> BucketName {
    BucketName::new("extra").expect("a valid name")
}

fn create(id: u128, restore: Option<RestoreId>) -> Staged {
    change(id, 1, Command::BucketCreate(Bucket { restore, ..Bucket::new(extra(), Kind::Cart, 3) }))
}

fn set(id: u128, expected: Option<RestoreId>, restore: Option<RestoreId>) -> Staged {
    change(conditional_id(id, expected), 1, Command::BucketRestore { name: extra(), restore })
}

fn delete(id: u128) -> Staged {
    change(id, 1, Command::BucketRestore { name: extra(), restore: Some(RestoreId::NEVER) })
}

/// Stages the changes at once, and returns the state of the bucket when none is staged any more.
fn apply(cluster: &mut Members, changes: &[Staged]) -> Option<RestoreId> {
    changes.iter().for_each(|staged| cluster.stage(1, staged.clone()));
    let is_over = |c: &Members| c.is_settled() && c.membership(1).staged().next().is_none();
    cluster.wait(LONG, "the changes are settled", is_over).expect("they are");
    cluster.view(1).and_then(|view| view.bucket(&extra())).expect("the bucket exists").restore
}

#[test]
fn a_close_or_an_opening_applies_only_to_the_state_that_it_expects() {
    let cluster = &mut Members::new(0, 3, bucket(2, 2));
    assert_eq!(apply(cluster, &[create(1, FIRST), create(2, SECOND)]), FIRST);
    assert_eq!(apply(cluster, &[set(3, None, SECOND)]), FIRST, "a late close");
    assert_eq!(apply(cluster, &[set(4, SECOND, None)]), FIRST, "a late opening");
    assert_eq!(apply(cluster, &[set(5, FIRST, None)]), None);
    assert_eq!(apply(cluster, &[set(6, None, SECOND), set(7, None, FIRST)]), SECOND);

    let deleted = Some(RestoreId::NEVER);
    assert_eq!(apply(cluster, &[delete(8), set(9, SECOND, None)]), deleted);
}

/// Returns three members of which n3 is suspected, and a second bucket that needs every owner.
fn with_fragile_bucket(fragile: Bucket, is_deleted: bool) -> Members {
    let mut cluster = Members::new(0, 3, bucket(2, 2));
    apply(&mut cluster, &[change(1, 1, Command::BucketCreate(fragile))]);
    if is_deleted {
        apply(&mut cluster, &[delete(2)]);
    }
    cluster.notice(1, Evidence::Closed(NodeId(3)));
    cluster
}

fn fragile_buckets() -> [Bucket; 3] {
    let renamed = |bucket| Bucket { name: extra(), ..bucket };
    [Bucket::new(extra(), Kind::Cart, 1), renamed(bucket(1, 3)), renamed(bucket(3, 1))]
}

fn replace_n3(cluster: &Members) -> Staged {
    let new = Member { id: NodeId(4), ..cluster.member(3) };
    change(3, 1, Command::Replace { old: NodeId(3), new })
}

#[test]
fn a_live_bucket_that_blocks_a_replacement_is_named() {
    for fragile in fragile_buckets() {
        let cluster = with_fragile_bucket(fragile, false);
        let preview = cluster.membership(1).preview(&[replace_n3(&cluster)]).expect("a view");
        let said = preview.dispositions[0].1.to_string();
        assert!(said.starts_with("blocked") && said.ends_with("(bucket extra)"), "{said}");
    }
}

#[test]
fn a_deleted_bucket_blocks_neither_the_start_nor_the_end_of_a_replacement() {
    for fragile in fragile_buckets() {
        let cluster = with_fragile_bucket(fragile, true);
        let replace = replace_n3(&cluster);
        let preview = cluster.membership(1).preview(std::slice::from_ref(&replace));
        let preview = preview.expect("a view");
        assert_eq!(preview.dispositions[0].1, Disposition::Next);
        assert_eq!((preview.below_quorum, preview.orphaned), (vec![], vec![]));

        let view = cluster.view(1).expect("a view");
        let commands = [replace].into();
        let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() };
        let joint = outcome(view, &decree).expect("a valid decree");
        let plan = Plan::new(joint.layout(), joint.next().expect("a joint view"));
        assert_eq!(Vec::from_iter(plan.sizes.iter().map(|size| size.n)), [3]);
        let progress = |node| {
            let seen = (node != NodeId(3)).then_some(joint.id());
            Progress { view: seen, caught_up: seen }
        };
        assert!(may_finish(&joint, &nodes_to_catch_up(&joint), progress));
    }
}

#[test]
fn the_deletion_of_a_bucket_does_not_wait_for_its_dead_owners() {
    for fragile in fragile_buckets() {
        let cluster = with_fragile_bucket(fragile, false);
        let view = cluster.view(1).expect("a view");
        let commands = [delete(2)].into();
        let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: view.reaped() };
        let joint = outcome(view, &decree).expect("a valid decree");
        let may_finish_without = |dead: &[u64]| {
            let progress = |NodeId(node)| {
                let seen = (!dead.contains(&node)).then_some(joint.id());
                Progress { view: seen, caught_up: seen }
            };
            may_finish(&joint, &nodes_to_catch_up(&joint), progress)
        };
        assert!(may_finish_without(&[3]));
        assert!(!may_finish_without(&[2, 3]), "the other bucket still needs its quorum");
    }
}
