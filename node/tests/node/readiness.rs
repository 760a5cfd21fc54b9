//! A node's self-reporting: `/ready`, `/health`, its links, and its pending hints.

use std::net::SocketAddr;

use cartwheel_client::{
    Client, NodeId, NodeReport,
    members::{Command, NewChange},
    obstacles,
    verdict::verdict,
};
use cartwheel_node::{EngineKind, Node, NodeConfig, Options};
use cartwheel_protocol::bucket::{Bucket, BucketName, Kind};
use tokio::net::TcpStream;

use crate::{
    changes::within,
    cluster::{Cluster, TIMEOUT, page, put, reserve},
};

/// Waits until `/ready` returns this status and text, and checks that the node is alive.
pub(crate) async fn probe(http: SocketAddr, status: u16, text: &str) {
    within(&format!("/ready answers {status} {text}"), async || {
        TcpStream::connect(http).await.ok()?;
        let ready = page(http, "/ready").await;
        (ready.starts_with(&format!("HTTP/1.1 {status}")) && ready.contains(text)).then_some(())
    })
    .await;
    let health = page(http, "/health").await;
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
}

#[tokio::test]
async fn node_is_ready_from_the_end_of_its_join_until_it_has_left() {
    // With a strict W of 1 a new owner must fetch from all three, so one dead node stalls a join.
    let name = BucketName::new("wide").expect("a name");
    let wide = Bucket { strict_r: 3, strict_w: 1, ..Bucket::new(name, Kind::Register, 3) };
    let any_port = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    let with_http = |_, config: &mut NodeConfig| config.http = any_port;
    let mut cluster =
        Cluster::start_with_buckets(3, EngineKind::Fjall, vec![wide], with_http).await;
    cluster.kill(2).await;
    let joiner = cluster.join("n4", &[0]).await;
    cluster.kill(joiner).await;
    cluster.configs[joiner].http = any_port;
    cluster.restart(joiner).await.expect("the node starts");
    let http = |node| cluster.node(node).http_address().expect("it has an HTTP port");
    let member_http = http(0);
    let joiner_http = http(joiner);
    probe(joiner_http, 503, "still fetching its data").await;
    cluster.wait_for("all have the joint view", |status| status.view.contains('.')).await;
    probe(member_http, 200, "is ready").await;

    cluster.restart(2).await.expect("the node starts");
    probe(joiner_http, 200, "is ready").await;

    let client = Client::connect([cluster.configs[0].listen.to_string()]).await.expect("a client");
    let leave = NewChange::of(Command::Leave(NodeId(cluster.node(joiner).status().node)));
    client.stage(vec![leave], false, TIMEOUT).await.expect("a response").expect("it is staged");
    probe(joiner_http, 503, "was removed").await;
}

#[tokio::test]
async fn restarted_node_is_ready_once_a_peer_has_reached_its_advertised_address() {
    let any_port = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    let with_http = |_, config: &mut NodeConfig| config.http = any_port;
    let mut cluster = Cluster::start_with(2, EngineKind::Fjall, with_http).await;
    let http = |node: &Node| node.http_address().expect("it has an HTTP port");
    probe(http(cluster.node(0)), 200, "is ready").await;
    cluster.kill(1).await;
    cluster.wait_for("the other node is alone", |status| status.connected.is_empty()).await;
    probe(http(cluster.node(0)), 200, "is ready").await;

    let (closed, _port) = reserve();
    cluster.configs[1].advertise = Some(closed.to_string());
    cluster.restart(1).await.expect("the node starts");
    probe(http(cluster.node(1)), 503, &format!("to reach it at {closed}")).await;

    cluster.kill(0).await;
    cluster.kill(1).await;
    cluster.configs[1].advertise = None;
    cluster.restart(1).await.expect("the node starts");
    probe(http(cluster.node(1)), 503, "has not reached another node").await;
    cluster.restart(0).await.expect("the node starts");
    for node in 0..2 {
        probe(http(cluster.node(node)), 200, "is ready").await;
    }
}

#[tokio::test]
async fn one_way_cut_is_named_by_the_verdict_and_the_barrier() {
    let mut cluster = Cluster::start(3, EngineKind::Fjall).await;
    cluster.kill(2).await;
    let (closed, _port) = reserve();
    cluster.configs[2].advertise = Some(closed.to_string());
    cluster.restart(2).await.expect("the node starts");
    let client = Client::connect([cluster.configs[0].listen.to_string()]).await.expect("a client");
    let cut = "no connection from all other nodes to n3";
    let keys = "quorum for keys of carts, default, system";
    let expected = format!("not healthy: {cut}; n3: no read {keys}; n3: no write {keys}; layout 1");
    let reports = within(&expected, async || {
        let members = client.members(TIMEOUT).await.ok()?;
        let mut answers = Vec::new();
        let mut reports = Vec::new();
        for config in &cluster.configs {
            // Unlike its peers, the client knows the address at which n3 listens.
            let address = config.listen.to_string();
            let status = client.status_at(&address, TIMEOUT).await.ok()?;
            let seen = client.members_at(&address, TIMEOUT).await.ok()?;
            let row = members.row(status.node)?.clone();
            answers.push((row.clone(), Ok((status, seen.clone()))));
            reports.push(NodeReport { row, members: Ok(seen) });
        }
        verdict(&members, &answers).summary.starts_with(&expected).then_some(reports)
    })
    .await;
    assert_eq!(obstacles(&reports)[0], cut);
}

#[tokio::test]
async fn node_that_asks_for_its_replacement_is_alive_and_not_ready() {
    let mut cluster = Cluster::start(1, EngineKind::Fjall).await;
    cluster.kill(0).await;
    let (http, _http_port) = reserve();
    let (silent_seed, _seed_port) = reserve();
    let config = NodeConfig {
        name: Some("n1".into()),
        seed: vec![silent_seed.to_string()],
        http: Some(http),
        ..cluster.configs[0].clone()
    };
    std::fs::remove_dir_all(config.data.join("fjall")).expect("the engine's directory");
    tokio::select! {
        started = Node::start(config, Options::default()) => panic!("{:?}", started.err()),
        () = probe(http, 503, "replacing this node") => {}
    }
}

#[tokio::test]
async fn hints_are_counted_while_their_owners_are_down() {
    let mut cluster = Cluster::start(5, EngineKind::Memory).await;
    let client = Client::connect([cluster.configs[0].listen.to_string()]).await.expect("a client");
    let directory = client.refresh().await.expect("a layout");
    let dead = [3, 4].map(|node| cluster.node(node).status().node);
    for node in [3, 4] {
        cluster.kill(node).await;
    }
    cluster.wait_for("both are suspected", |status| status.suspected.len() == 2).await;
    let writer = cluster.client(0).await;
    let mut pending = 0;
    for number in 0..40 {
        let key = format!("k{number}");
        writer.write(&put(&key, b"v")).await;
        let owners = directory.owners_of("default", key.as_bytes()).expect("the bucket exists");
        pending += owners.iter().filter(|owner| dead.contains(&owner.id.0)).count() as u64;
    }
    within(&format!("{pending} hints are reported"), async || {
        let hints = (0..3).filter_map(|node| cluster.node(node).status().count("hints"));
        (hints.sum::<u64>() == pending).then_some(())
    })
    .await;
}
