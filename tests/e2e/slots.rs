//! The harness tracks which node is in each of its slots, even after a store was rolled back.

use std::time::Duration;

use cartwheel_campaign::{
    cluster_api::Cluster,
    fault::{Connections, Fault, Link, NodeNumber, Partition, Rollback, Shape},
};
use cartwheel_client::{ConnectOptions, Connection};

use crate::{
    cluster::TestCluster,
    running::{MAX_WAIT, poll},
};

/// The slot whose store is put back.
const N3: NodeNumber = NodeNumber(2);

/// Puts an older copy of a store back while its node is cut off from all others, so that it serves
/// as if nothing had happened.
async fn roll_back_unnoticed(cluster: &TestCluster) {
    let nodes = &cluster.nodes;
    let begin = async |id, fault: Fault| {
        assert!(nodes.begin(id, &fault).await.expect("it begins"), "{fault} changed nothing");
    };
    begin(10, Rollback { node: N3 }.into()).await;
    // The others are to know the run that the copy lacks.
    nodes.ready().await.expect("the node is back");
    let others = [NodeNumber(0), NodeNumber(1)];
    let both = |other| [Link { from: N3, to: other }, Link { from: other, to: N3 }];
    let shape = Shape::Isolate;
    let connections = Connections::Reset;
    let cut = others.into_iter().flat_map(both).collect();
    begin(11, Partition { shape, connections, cut }.into()).await;
    nodes.end(10).await.expect("the copy is put back");
    let address = nodes.addresses()[N3.0].to_string();
    let open = async || Connection::open(&address, &ConnectOptions::default()).await.err();
    poll(MAX_WAIT, &format!("{N3} serves"), open, Option::is_none).await;
    nodes.poll().await.expect("a poll");
    nodes.end(11).await.expect("the links are whole");
}

/// Polls a cluster until it is settled.
async fn settle(cluster: &TestCluster) {
    let waits = async || {
        cluster.nodes.poll().await.expect("a poll");
        cluster.nodes.unsettled(Duration::from_secs(1), &mut |_| {}).await
    };
    poll(MAX_WAIT, "the cluster is settled", waits, Vec::is_empty).await;
}

/// Seed 1008 of the campaigns of 2026-12-22 was *unknown*: the node was thought to have kept its
/// store, and came up as another one at its next start.
#[tokio::test]
#[ignore = "slow: waits for a late replacement"]
async fn harness_tracks_a_node_whose_id_changes_long_after_a_rollback() {
    let cluster = TestCluster::start_linked(3, &[("gossip-every", "200ms")]).await;
    for is_restarted in [true, false] {
        roll_back_unnoticed(&cluster).await;
        if is_restarted {
            cluster.kill(N3.0).await;
            cluster.restart(N3.0).await;
        }
        settle(&cluster).await;
        let owners = cluster.nodes.owners("carts", "ann").await;
        assert_eq!(owners.expect("they are known").len(), 3, "restarted: {is_restarted}");
    }
    assert_eq!(cluster.nodes.unexpected_errors(), [""; 0]);
    cluster.nodes.stop().await;
}
