//! The dry run behind `status` (rule I7), compared with real replicas on the same cuts.

use std::collections::BTreeSet;

use cartwheel_protocol::{
    Input, Timer,
    availability::Connectivity,
    bucket::{Bucket, BucketName, Kind, Spread},
    id::NodeId,
    request::{Access, Operation, Request, Response},
    ring::{Command, Member},
};
use cartwheel_simulator::scripted::{Replicas, Setup};

use crate::{
    reap_runs::adopt_everywhere,
    support::requests::{key, put, sloppy},
};

/// Starts a node for each letter of `zones`, with buckets of every quorum and spread that fits.
fn cluster(zones: &str, fallbacks: bool) -> Replicas {
    let mut setup = Setup {
        nodes: zones.len() as u64,
        zones: zones.chars().map(String::from).collect(),
        ..Setup::default()
    };
    setup.config.fallbacks = fallbacks;
    let mut cluster = Replicas::new(&setup);
    let mut buckets = Vec::new();
    for (quorum, is_atomic) in [(1, false), (2, false), (3, false), (1, true)] {
        for spread in [Spread::Node, Spread::Zone] {
            let name = BucketName::new(&format!("b{}", buckets.len())).expect("a valid name");
            let bucket = Bucket::new(name, Kind::Register, 3);
            if spread == Spread::Node || usize::from(quorum) <= cluster.view.layout().zones().len()
            {
                let bucket = Bucket { r: quorum, w: quorum, spread, is_atomic, ..bucket };
                buckets.push(Command::BucketCreate(bucket));
            }
        }
    }
    cluster.change(&buckets, &[]).expect("the buckets are valid");
    cluster.finish().expect("a change is in progress");
    adopt_everywhere(&mut cluster);
    cluster
}

/// Returns whether a request succeeds if `me` suspects the peers `cut` and cannot send to them.
fn succeeds(mut cluster: Replicas, me: NodeId, cut: &BTreeSet<NodeId>, request: Request) -> bool {
    for node in cut {
        cluster.step(me, Input::Suspect { node: *node, suspected: true });
    }
    let number = cluster.request(me, request);
    // Every timeout tries at least one more fallback.
    for _ in 0..=cluster.ids().len() {
        cluster.sync(me);
        while let Some(flight) = cluster.net.pop() {
            let to = flight.to;
            if flight.from != me || !cut.contains(&to) {
                cluster.deliver(flight);
                cluster.sync(to);
            }
        }
        let is_wait = |timer: &Timer| matches!(timer, Timer::Fallback(_) | Timer::OwnerWait(_));
        let timer = cluster.timers(me).filter(is_wait).max_by_key(|timer| {
            // A read that has its quorum sets the fallback timer until its wait for owners ends.
            matches!(timer, Timer::OwnerWait(_))
        });
        let Some(timer) = timer.filter(|_| !cluster.replies.contains_key(&number)) else { break };
        cluster.fire(me, timer);
    }
    matches!(cluster.replies.get(&number), Some(Response::Written { .. } | Response::Found { .. }))
}

/// Cuts the first and the last node off from every subset of their peers.
fn compare(cluster: &Replicas, fallbacks: bool) {
    let nodes = cluster.ids();
    let view = &cluster.view;
    let mut outcomes = BTreeSet::new();
    for me in [nodes[0], nodes[nodes.len() - 1]] {
        let peers = || nodes.iter().copied().filter(move |node| *node != me);
        for subset in 0..1 << peers().count() {
            let cut = peers().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
            let cut = cut.map(|(_, node)| node).collect();
            let links = Connectivity { me, view, unreachable: &cut, fallbacks };
            for operation in [Operation::Get, put(1, *b"v")] {
                let predicted = links.buckets_without_quorum(Access::of(&operation));
                for bucket in view.layout().live_buckets().filter(|of| of.kind == Kind::Register) {
                    let request = sloppy(key(bucket.name.as_str(), "k"), operation.clone());
                    let request = Request { strict: bucket.is_atomic, ..request };
                    let fails = !succeeds(cluster.clone(), me, &cut, request);
                    let case = format!("{me} without {cut:?}: {operation:?} in {bucket:?}");
                    assert_eq!(predicted.contains(&bucket), fails, "{case}");
                    outcomes.insert((operation.is_read(), fails));
                }
            }
        }
    }
    assert_eq!(outcomes.len(), 4, "reads and writes both succeed and fail");
}

#[test]
fn dry_run_counts_fallbacks_and_zones_as_requests_do() {
    for zones in ["abcabc", "aabab"] {
        compare(&cluster(zones, true), true);
    }
}

#[test]
fn dry_run_counts_only_owners_if_fallbacks_are_off() {
    compare(&cluster("abca", false), false);
}

#[test]
fn dry_run_counts_both_layouts_of_a_change_as_requests_do() {
    let mut cluster = cluster("abca", true);
    let old = cluster.view.member(NodeId(2)).expect("an owner").clone();
    let new = Member { id: NodeId(5), name: "n5".into(), address: "n5:1".into(), ..old };
    cluster.change(&[Command::Replace { old: old.id, new }], &[]).expect("a valid change");
    adopt_everywhere(&mut cluster);
    compare(&cluster, true);
}
