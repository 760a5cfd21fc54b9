//! Pinned hashes of full-size layout histories.
//!
//! Each node derives layouts itself, so all binaries in a cluster must derive the same ones. These
//! hashes are part of the format: after its release, a different placement needs a new wire version
//! (rule U1).

use cartwheel_protocol::{id::Zone, ring::Command};
use xxhash_rust::xxh3::Xxh3;

use super::clusters::{buckets, form, member};

/// Bootstraps a cluster with 1,024 partitions and weights from 1 to `max_weight`, applies every
/// kind of command that moves data, and returns a hash of all the layouts.
fn history(nodes: u64, zones: u64, max_weight: u64) -> String {
    let node = |number: u64| member(number, number % zones, (1 + number % max_weight) as u32);
    let changes = [
        vec![Command::Join(node(nodes))],
        (nodes + 1..nodes + 6).map(|number| Command::Join(node(number))).collect(),
        vec![Command::Leave(node(1).id)],
        vec![Command::Forget(node(1).id)],
        vec![Command::Replace { old: node(0).id, new: member(1_000, 0, 2) }],
        vec![Command::Weight(node(2).id, 5)],
        vec![Command::Zone(node(3).id, Zone("elsewhere".into()))],
        buckets(&[2, 5]).into_iter().map(Command::BucketCreate).collect(),
        vec![Command::Remove(node(4).id), Command::Join(node(nodes + 6))],
    ];
    let mut layout = form((0..nodes).map(node), 1_024, &[3]);
    let mut hasher = Xxh3::new();
    hasher.update(&layout.hash().0.to_le_bytes());
    for commands in changes {
        layout = layout.step(&commands, true).expect("the commands are valid");
        hasher.update(&layout.hash().0.to_le_bytes());
    }
    format!("{:016x}", hasher.digest())
}

#[test]
fn a_cluster_that_grows_from_one_node() {
    assert_eq!(history(1, 1, 1), "5c1d43704573d29f");
}

#[test]
fn six_nodes_in_three_zones() {
    assert_eq!(history(6, 3, 1), "13df238093fdaa9d");
}

#[test]
fn eleven_weighted_nodes_in_two_zones() {
    assert_eq!(history(11, 2, 3), "07a09f7bec36cd10");
}

#[test]
fn fifty_weighted_nodes_in_five_zones() {
    assert_eq!(history(50, 5, 4), "363dc2b31c04bd92");
}
