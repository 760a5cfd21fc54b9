//! Layout changes that would leave a bucket below its quorums, or that have no majority.

use cartwheel_campaign::cluster_api::Cluster;
use serde_json::Value;

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    refusals::{Row, check},
};

#[tokio::test]
async fn change_below_a_quorum_needs_force_and_makes_the_cluster_unhealthy() {
    let cluster = TestCluster::start(2).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let rows: &[Row<'_>] = &[
        (&["member", "leave", "n2"], 1, "needs 2 members for a quorum"),
        (&["member", "remove", "n2"], 1, "needs 2 members for a quorum"),
        (&["bucket", "set", "carts", "-w", "3"], 1, "carts needs 3 members"),
        (&["bucket", "create", "wide", "-n", "5"], 1, "wide needs 3 members"),
        (&["status"], 1, "too few members for the quorums of catalogue\n"),
        (&["bucket", "set", "catalogue", "-w", "2", "--accept-loss"], 0, "done"),
        (&["status"], 0, "healthy: all 2 nodes"),
        (&["member", "leave", "n2", "--force"], 0, "done"),
        (&["status"], 1, "too few members for the quorums of carts"),
    ];
    check(&node, rows);
    let (code, said) = cartwheel(&["status", "--json", "--node", &node]);
    let status: Value = serde_json::from_str(&said).expect("--json prints JSON");
    assert!(code == 1 && status["healthy"] == false, "{code}: {said}");
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn removal_without_a_majority_fails_and_names_the_recipe() {
    const RECIPE: &str = "A majority of the disks is lost";
    let guide = include_str!("../../docs/how-to/recovery.md");
    assert!(guide.contains(&format!("# {RECIPE}\n")), "the guide has no such section");

    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    cluster.kill(1).await;
    cluster.kill(2).await;
    // The change is staged only if the node does not suspect both yet.
    let (code, said) = cartwheel(&["member", "weight", "n1", "2", "--node", &node]);
    assert!(matches!(code, 1 | 2) && said.contains(RECIPE), "{code}: {said}");
    let rows: &[Row<'_>] = &[
        (&["member", "remove", "n3", "--accept-loss"], 1, RECIPE),
        (&["status"], 1, "no majority: 1 of 3 members are up"),
    ];
    check(&node, rows);
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster.nodes.ready().await.expect("all nodes answer again");
    cluster.nodes.stop().await;
}
