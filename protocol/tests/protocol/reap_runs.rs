//! Reap runs on a cluster that is not idle: busy keys, suspicions, clock skew and deleted buckets.

use std::sync::Arc;

use cartwheel_protocol::{
    Effect, Input, ReapEnd, ReapRun, Report, Timer,
    bucket::RestoreId,
    id::{AddId, NodeId},
    key::{Partition, RecordKey},
    object::Object,
    reap_page::ReapPage,
    record::{Record, Stored},
    ring::Command,
    vector_clock::VersionVector,
};
use cartwheel_simulator::scripted::{NodeEffect, Replicas, Setup};

use crate::support::requests::key;

const N1: NodeId = NodeId(1);
const N3: NodeId = NodeId(3);
const OWNERS: [NodeId; 3] = [N1, NodeId(2), N3];
const FALLBACK: NodeId = NodeId(4);
const CARTS: u128 = 64;
const BOUND: Option<AddId> = Some(AddId(1_000));

fn cart(cluster: &Replicas, number: u128) -> RecordKey {
    cluster.view.place(key("carts", format!("k{number}")))
}

/// Stores an empty cart with one cancelled addition on `nodes`.
fn store(cluster: &mut Replicas, nodes: &[NodeId], key: &RecordKey, cancelled: u128) {
    let object = Object::from_parts(VersionVector::default(), vec![], vec![AddId(cancelled)]);
    let stored = Stored::Found(Record { object, ..Record::default() });
    nodes.iter().for_each(|node| cluster.overwrite(*node, key, stored.clone()));
}

/// Returns a cluster with one full page of garbage.
fn with_garbage() -> Replicas {
    let mut cluster = Replicas::new(&Setup::default());
    for number in 1..=CARTS {
        let key = cart(&cluster, number);
        store(&mut cluster, &OWNERS, &key, number);
    }
    cluster
}

fn start(cluster: &mut Replicas) -> Vec<NodeEffect> {
    cluster.step(N1, Input::Reap(ReapRun::up_to(BOUND)))
}

fn end_of(effects: Vec<NodeEffect>) -> Option<ReapEnd> {
    effects.into_iter().find_map(|NodeEffect { effect, .. }| {
        if let Effect::Report(Report::ReapEnded { end, .. }) = effect { Some(end) } else { None }
    })
}

/// Lets N1's run end, and returns its numbers of rounds and of pages with skipped keys.
fn finish(cluster: &mut Replicas) -> Option<(u32, u32)> {
    (0..10).flat_map(|_| cluster.fire(N1, Timer::Reap)).find_map(|NodeEffect { effect, .. }| {
        let Effect::Report(Report::ReapEnded { rounds, given_up, .. }) = effect else {
            return None;
        };
        Some((rounds, given_up))
    })
}

fn requested_page(effects: Vec<NodeEffect>) -> Arc<ReapPage> {
    let page = effects.into_iter().find_map(|NodeEffect { effect, .. }| {
        if let Effect::Report(Report::Reap { page, .. }) = effect { Some(page) } else { None }
    });
    page.expect("a round is requested")
}

pub(crate) fn adopt_everywhere(cluster: &mut Replicas) {
    for node in cluster.ids() {
        cluster.adopt(node);
    }
    cluster.run_until_idle();
}

#[test]
fn page_is_retried_without_a_key_that_changes_before_every_round() {
    let mut cluster = with_garbage();
    let busy = cart(&cluster, 7);
    start(&mut cluster);
    for cancelled in [101, 102] {
        store(&mut cluster, &OWNERS, &busy, cancelled);
        cluster.bump(N1);
        adopt_everywhere(&mut cluster);
        cluster.fire(N1, Timer::Reap);
    }
    assert_eq!(OWNERS.map(|owner| cluster.records(owner)), [1; 3]);
}

#[test]
fn keys_that_differ_at_other_nodes_are_isolated_and_kept() {
    let mut cluster = with_garbage();
    let differing = [(N3, cart(&cluster, 7)), (FALLBACK, cart(&cluster, 40))];
    differing.iter().for_each(|(node, key)| store(&mut cluster, &[*node], key, 101));
    cluster.reap(N1, BOUND);
    assert_eq!(OWNERS.map(|owner| cluster.records(owner)), [2; 3]);
    assert!(differing.iter().all(|(_, key)| cluster.stored(N1, key) != Stored::Absent));
}

#[test]
fn key_that_changes_before_or_after_its_verdict_is_reported_as_skipped() {
    for has_verdict in [false, true] {
        let mut cluster = Replicas::new(&Setup::default());
        let busy = cart(&cluster, 1);
        store(&mut cluster, &OWNERS, &busy, 1);
        start(&mut cluster);
        cluster.bump(N1);
        if has_verdict {
            cluster.adopt(N1);
        }
        store(&mut cluster, &[N1], &busy, 2);
        adopt_everywhere(&mut cluster);
        assert_eq!(finish(&mut cluster), Some((0, 1)), "{has_verdict}");
    }
}

#[test]
fn long_lists_that_an_older_node_has_trimmed_hold_up_no_other_key() {
    let mut cluster = with_garbage();
    for number in (1..=CARTS).step_by(10) {
        let key = cart(&cluster, number);
        for (node, oldest) in OWNERS.into_iter().zip([1, 1, 2]) {
            let cancelled = (oldest..=2_049).map(AddId).collect();
            let object = Object::from_parts(VersionVector::default(), vec![], cancelled);
            cluster.overwrite(node, &key, Stored::Found(Record { object, ..Record::default() }));
        }
    }
    cluster.reap(N1, BOUND);
    assert_eq!(OWNERS.map(|owner| cluster.records(owner)), [7; 3]);
}

#[test]
fn only_a_lasting_suspicion_ends_a_run() {
    let mut cluster = with_garbage();
    cluster.step(N1, Input::Suspect { node: N3, suspected: true });
    assert_eq!(end_of(start(&mut cluster)), None);
    assert_eq!(end_of(cluster.clone().fire(N1, Timer::Reap)), Some(ReapEnd::Away(N3)));
    cluster.step(N1, Input::Suspect { node: N3, suspected: false });
    cluster.bump(N1);
    adopt_everywhere(&mut cluster);
    assert_eq!(cluster.records(N1), 0);
}

#[test]
fn unsuspected_node_that_gives_no_verdict_ends_a_run() {
    let mut cluster = with_garbage();
    start(&mut cluster);
    cluster.bump(N1);
    cluster.crash(N3, 0);
    adopt_everywhere(&mut cluster);
    let end = (0..100).find_map(|_| end_of(cluster.fire(N1, Timer::Reap)));
    assert_eq!(end, Some(ReapEnd::Away(N3)));
}

#[test]
fn resumed_run_skips_earlier_partitions() {
    let run = ReapRun { from: Partition(1), ..ReapRun::up_to(BOUND) };
    assert_eq!(end_of(with_garbage().step(N1, Input::Reap(run))), Some(ReapEnd::Done));
}

#[test]
fn run_keeps_cancellations_above_a_floor_that_the_clocks_have_lowered() {
    let mut cluster = with_garbage();
    let page = requested_page(start(&mut cluster));
    cluster.view = Arc::new(cluster.view.reaping(N1, page, Some(AddId(CARTS - 4))));
    adopt_everywhere(&mut cluster);
    cluster.reap(N1, BOUND);
    assert_eq!(OWNERS.map(|owner| cluster.records(owner)), [4; 3]);
}

#[test]
fn run_reports_the_garbage_that_a_very_slow_clock_makes_it_keep() {
    let mut cluster = Replicas::new(&Setup::default());
    let key = cart(&cluster, 1);
    let tomorrow = AddId(86_400_000 << 80);
    store(&mut cluster, &OWNERS, &key, tomorrow.0);
    let effects = cluster.step(N1, Input::Reap(ReapRun::up_to(Some(tomorrow))));
    cluster.view = Arc::new(cluster.view.reaping(N1, requested_page(effects), BOUND));
    adopt_everywhere(&mut cluster);
    assert_eq!(finish(&mut cluster), Some((0, 1)));
}

#[test]
fn deleted_bucket_is_purged_although_replicas_differ_and_a_node_is_down() {
    let mut cluster = with_garbage();
    let extra = cart(&cluster, 100);
    let kept = cluster.view.place(key("default", "k"));
    store(&mut cluster, &[N3, FALLBACK], &extra, 1);
    store(&mut cluster, &OWNERS, &kept, 1);
    cluster.overwrite(N1, &extra, Stored::Corrupt);
    let delete = Command::BucketRestore { name: extra.key.bucket, restore: Some(RestoreId::NEVER) };
    cluster.change(&[delete], &[]).expect("the bucket exists");
    cluster.finish().expect("a change is in progress");
    adopt_everywhere(&mut cluster);
    cluster.crash(N3, 0);
    for node in [N1, FALLBACK] {
        cluster.reap(node, None);
    }
    cluster.start(N3);
    cluster.adopt(N3);
    cluster.reap(N3, None);
    assert_eq!([N1, N3, FALLBACK].map(|node| cluster.records(node)), [1, 1, 0]);
}
