//! `cartwheel status`, and commands that are given several nodes of which one is down.

use cartwheel_campaign::cluster_api::Cluster;

use crate::{
    bootstrap::until, cluster::TestCluster, command::cartwheel, refusals::json, running::MAX_WAIT,
};

/// Returns the name and state in each row of the table.
fn states(output: &str) -> Vec<Vec<&str>> {
    let rows = output.lines().skip(3).take_while(|row| !row.is_empty());
    rows.map(|row| row.split_whitespace().take(2).collect()).collect()
}

#[tokio::test]
async fn status_has_one_row_per_node_and_carts_outlive_the_first_node() {
    let cluster = TestCluster::start(3).await;
    let nodes: Vec<_> = cluster.nodes.addresses().iter().map(ToString::to_string).collect();
    let nodes = nodes.join(",");
    let (code, said) = cartwheel(&["status", "--node", &nodes]);
    assert!(code == 0 && said.starts_with("healthy: all 3 nodes"), "{code}: {said}");
    assert_eq!(states(&said), [["n1", "up"], ["n2", "up"], ["n3", "up"]]);
    let (_, verbose) = cartwheel(&["status", "--verbose", "--node", &nodes]);
    assert!(verbose.contains("free-bytes"), "{verbose}");
    json(&nodes, &["cart", "add", "ann", "milk", "2"]);

    cluster.kill(0).await;
    let mut show = assert_cmd::Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    show.args(["cart", "show", "ann"]).env("CARTWHEEL_NODE", &nodes).timeout(MAX_WAIT);
    let shown = show.assert().success();
    assert!(String::from_utf8_lossy(&shown.get_output().stdout).contains("2 × milk"));
    let (code, said) = cartwheel(&["status", "--node", &nodes]);
    assert!(code == 1 && said.starts_with("not healthy"), "{code}: {said}");
    assert_eq!(states(&said), [["n1", "unreachable"], ["n2", "up"], ["n3", "up"]]);
    assert!(said.contains("\n\nn1: "), "the reason follows the table: {said}");
    let headline = "not healthy: no answer from n1; reads and writes work in carts, default, ";
    assert_eq!(until(&["status", "--node", &nodes], headline), 1);
    until(&["status", "--node", &nodes], "; requests can fail in catalogue\n");
    cluster.restart(0).await;
    cluster.nodes.ready().await.expect("all nodes answer again");
    cluster.nodes.stop().await;
}
