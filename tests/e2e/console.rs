//! The routes behind the console, while nodes are down or cut off.

use std::net::SocketAddr;

use cartwheel_campaign::{
    cluster_api::Cluster,
    fault::{Connections, Link, NodeNumber, Partition, Pause, Shape},
};
use cartwheel_harness::cluster::process::NetworkKind;
use serde_json::{Value, json};

use crate::{
    cluster::{TestCluster, add_id},
    http::{http, send},
    running::{MAX_WAIT, poll},
};

fn get(from: SocketAddr, path: &str) -> Value {
    let (status, answer) = send(from, "GET", path, "", "");
    assert_eq!(status, 200, "{path}: {answer}");
    answer
}

/// Polls the status until its list of nodes meets a condition.
async fn until_nodes(from: SocketAddr, is_met: impl Fn(&[Value]) -> bool) {
    let read = async || get(from, "/v1/status")["nodes"].take();
    let is_expected = |nodes: &Value| is_met(nodes.as_array().expect("a list of nodes"));
    poll(MAX_WAIT, "the nodes are as expected", read, is_expected).await;
}

fn hints(nodes: &[Value]) -> u64 {
    nodes.iter().filter_map(|node| node["hints"].as_u64()).sum()
}

#[tokio::test]
async fn hints_for_a_dead_node_build_up_and_drain() {
    let options = [("shards", "1"), ("suspect-after", "3")];
    let cluster = TestCluster::start_serving_http(5, &options).await;
    let console = http(&cluster, 1);
    cluster.kill(0).await;
    // A suspected owner is offered one page of hints, but all of its hints must be counted.
    until_nodes(console, |nodes| nodes[1..].iter().all(|node| node["suspects"] == json!(["n1"])))
        .await;
    let mut hinted = Vec::new();
    for cart in (0..).map(|number| format!("cart-{number}")) {
        let owners = cluster.nodes.owners("carts", &cart).await.expect("owners");
        if owners.contains(&NodeNumber(0)) {
            cluster.add(None, &cart, &add_id(), Some(3)).await.expect("a sloppy quorum");
            hinted.push(cart);
        }
        if hinted.len() == 20 {
            break;
        }
    }
    until_nodes(console, |nodes| hints(nodes) >= 20).await;

    let found = get(console, &format!("/v1/copies/carts/{}", hinted[0]));
    let copies = found["copies"].as_array().expect("a list of copies");
    let dead = json!({ "name": "n1", "is_owner": true, "why": "no answer" });
    assert!(copies[..3].contains(&dead), "{found}");
    assert_eq!(copies[3]["is_owner"], false, "{found}");
    assert_eq!(copies[3]["content"], json!(["1 × milk"]), "{found}");

    cluster.restart(0).await;
    until_nodes(console, |nodes| nodes[0]["why"].is_null() && hints(nodes) == 0).await;
}

#[tokio::test]
async fn clock_names_a_node_after_its_restart() {
    let cluster = TestCluster::start_with_http().await;
    cluster.add(Some(0), "ann", &add_id(), Some(3)).await.expect("a quorum");
    cluster.kill(0).await;
    cluster.restart(0).await;
    let console = http(&cluster, 1);
    until_nodes(console, |nodes| nodes[0]["why"].is_null()).await;
    let found = get(console, "/v1/copies/carts/ann");
    let entry = &found["copies"][0]["clock"][0];
    assert_eq!((&entry["node"], &entry["counter"]), (&json!("n1"), &json!(1)), "{found}");
}

#[tokio::test]
async fn status_is_served_while_the_first_member_is_paused() {
    let cluster = TestCluster::start_with_http().await;
    let first = get(http(&cluster, 0), "/v1/status")["ring"]["members"][0]["name"].clone();
    let paused = (0..3).find(|node| first == NodeNumber(*node).to_string()).expect("a member");
    let pause = Pause { node: NodeNumber(paused) };
    cluster.nodes.begin(paused, &pause.into()).await.expect("a pause");
    let status = get(http(&cluster, (paused + 1) % 3), "/v1/status");
    assert!(status["nodes"][paused]["why"].is_string(), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: partitions a live cluster"]
async fn partition_cuts_the_connections_of_the_http_server() {
    let cluster = TestCluster::start_as(3, &[], |spec| {
        spec.network = NetworkKind::Proxy;
        spec.first_http_port = Some(0);
    })
    .await;
    let alone = http(&cluster, 0);
    let add = || send(alone, "POST", "/v1/carts/ann/items", "", r#"{"sku": "milk"}"#);
    assert_eq!(add().0, 200);

    let links = [(0, 1), (1, 0), (0, 2), (2, 0)];
    let cut = links.map(|(from, to)| Link { from: NodeNumber(from), to: NodeNumber(to) }).to_vec();
    let partition = Partition { shape: Shape::Isolate, connections: Connections::Reset, cut };
    cluster.nodes.begin(0, &partition.into()).await.expect("a partition");
    let (status, answer) = add();
    assert!(matches!(status, 503 | 504), "{status}: {answer}");
    let status = get(alone, "/v1/status");
    let nodes = status["nodes"].as_array().expect("a list of nodes");
    assert_eq!(nodes.iter().filter(|node| node["why"].is_string()).count(), 2, "{status}");
    let verdict = status["verdict"].as_str().expect("a verdict");
    assert!(verdict.contains("n1: no write quorum for keys of carts"), "{verdict}");
}
