//! Nodes that come back: at other addresses, from copies of their stores, and from earlier states
//! of them (rules I2 and I3).

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use cartwheel_client::handshake::{HandshakeError, Hello, Kind, Refused, inquire};
use cartwheel_node::{EngineKind, Node, NodeConfig, NodeError, Options};
use cartwheel_protocol::{
    format::Formats,
    id::{ClusterId, Incarnation, NodeId},
    membership::Past,
    request::{Request, Response},
};
use tokio::{net::TcpStream, task::JoinHandle};

use crate::cluster::{Client, Cluster, TIMEOUT, add, get, put, reserve};

/// Copies a directory with all that is in it.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory").flatten() {
        let target = to.join(entry.file_name());
        if entry.file_type().expect("a type").is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).expect("it is copied");
        }
    }
}

fn strict(request: Request) -> Request {
    Request { strict: true, ..request }
}

/// Starts a node in a task: it may wait for long.
fn begin(config: &NodeConfig) -> JoinHandle<Result<Node, NodeError>> {
    let config = config.clone();
    tokio::spawn(async move { Node::start(config, Options::default()).await })
}

async fn refusal(start: JoinHandle<Result<Node, NodeError>>) -> String {
    let ended = tokio::time::timeout(TIMEOUT, start).await.expect("in time");
    let refused = ended.expect("it does not panic").err().expect("it is refused");
    assert!(matches!(refused, NodeError::Behind { .. }), "{refused}");
    refused.to_string()
}

async fn writes(cluster: &Cluster, number: usize, keys: std::ops::Range<u128>) {
    let client = cluster.client(number).await;
    for key in keys {
        client.write(&strict(add("cart", key + 1, "milk", 1))).await;
    }
}

async fn is_whole(cluster: &Cluster) {
    let others = cluster.configs.len() - 1;
    let what = "every node is connected to all";
    let whole = |status: &cartwheel_client::service::Status| {
        status.connected.len() == others && status.suspected.is_empty()
    };
    cluster.wait_for(what, whole).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_cluster_that_moves_finds_itself_by_its_seeds() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    writes(&cluster, 0, 0..3).await;
    for number in 0..3 {
        cluster.kill(number).await;
    }
    let places: Vec<_> = (0..3).map(|_| reserve()).collect();
    for (config, (listen, _)) in cluster.configs.iter_mut().zip(&places) {
        config.listen = *listen;
        config.advertise = Some(listen.to_string());
        config.seed = places.iter().map(|(seed, _)| seed.to_string()).collect();
    }
    for number in 0..3 {
        cluster.restart(number).await.expect("nobody objects");
    }
    is_whole(&cluster).await;
    writes(&cluster, 2, 3..6).await;
    assert_eq!(cluster.client(1).await.cart("cart").await.len(), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_listens_elsewhere_is_found_there_though_nothing_is_advertised() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    cluster.kill(1).await;
    let (listen, _reserved) = reserve();
    cluster.configs[1].listen = listen;
    cluster.restart(1).await.expect("nobody objects");
    is_whole(&cluster).await;
}

/// Stopped nodes' directories were copied, and the copies started beside production: they took over
/// its members' places, and what production acknowledged from then on went when they were gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_waits_while_its_original_runs_and_is_refused_after_it() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    writes(&cluster, 0, 0..3).await;
    cluster.kill(0).await;
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("copy");
    copy(&cluster.configs[0].data, &data);
    cluster.restart(0).await.expect("nobody objects to the original");
    is_whole(&cluster).await;
    let (listen, _reserved) = reserve();
    let copied = NodeConfig { data, listen, ..cluster.configs[0].clone() };
    let start = begin(&copied);
    loop {
        match Client::connect(listen).await.err() {
            Some(HandshakeError::Refused(Refused::NotServing(_))) => break,
            Some(HandshakeError::Io(_)) => tokio::task::yield_now().await,
            other => panic!("it serves, or says why not: {other:?}"),
        }
    }
    writes(&cluster, 0, 3..6).await;
    is_whole(&cluster).await;
    assert!(!start.is_finished(), "it waits");
    cluster.kill(0).await;
    let message = refusal(start).await;
    assert!(message.contains("the store is behind"), "{message}");
    cluster.restart(0).await.expect("nobody objects to the original");
}

/// One node was put back to last night's directory: strict reads missed what it had acknowledged.
#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_store_is_refused_unless_the_rollback_is_accepted() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    writes(&cluster, 0, 0..3).await;
    cluster.kill(0).await;
    let dir = tempfile::tempdir().expect("a directory");
    let old = dir.path().join("old");
    copy(&cluster.configs[0].data, &old);
    cluster.restart(0).await.expect("nobody objects");
    is_whole(&cluster).await;
    writes(&cluster, 0, 3..6).await;
    cluster.kill(0).await;
    let put_back = NodeConfig { data: old, ..cluster.configs[0].clone() };
    for _ in 0..2 {
        let message = refusal(begin(&put_back)).await;
        for part in ["--accept-rollback", "--name, --seed and --join", "nothing was changed"] {
            assert!(message.contains(part), "{part} is missing in: {message}");
        }
    }
    cluster.configs[0] = NodeConfig { accept_rollback: true, ..put_back };
    cluster.restart(0).await.expect("the loss is accepted");
    is_whole(&cluster).await;
    cluster.configs[0].accept_rollback = false;
    cluster.kill(0).await;
    cluster.restart(0).await.expect("it was accepted once and for all");
}

/// Nodes saved a peer's run only every ten seconds. If they all ended sooner after the peer's
/// restart, they forgot that run, and accepted a store from before it.
#[tokio::test(flavor = "multi_thread")]
async fn new_run_of_a_peer_is_remembered_after_a_crash() {
    let mut cluster = Cluster::start(2, EngineKind::Sled).await;
    cluster.kill(0).await;
    let dir = tempfile::tempdir().expect("a directory");
    let old = dir.path().join("old");
    copy(&cluster.configs[0].data, &old);
    cluster.restart(0).await.expect("nobody objects");
    is_whole(&cluster).await;
    writes(&cluster, 0, 0..3).await;
    cluster.kill(0).await;
    cluster.kill(1).await;
    cluster.restart(1).await.expect("nobody objects");
    refusal(begin(&NodeConfig { data: old, ..cluster.configs[0].clone() })).await;
}

/// The number of commits that the node `asked` knows of the node `about`.
async fn known_commits(asked: &Node, about: NodeId) -> u64 {
    let past = Past::default().begin(Incarnation(1), 0);
    let kind = Kind::Inquiry { node: about, address: "127.0.0.1:1".to_owned(), past };
    let cluster = Some(ClusterId(asked.status().cluster));
    let hello = Hello { kind, cluster, formats: Formats::SPOKEN, layout: None };
    let mut stream = TcpStream::connect(asked.address()).await.expect("the node listens");
    let testimony = inquire(&mut stream, &hello, TIMEOUT).await.expect("the node answers");
    testimony.knows.map_or(0, |known| known.run.commits)
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_of_a_peer_are_remembered_after_a_clean_stop() {
    let mut cluster = Cluster::start(2, EngineKind::Sled).await;
    let peer = NodeId(cluster.node(0).status().node);
    writes(&cluster, 0, 0..20).await;
    let began = Instant::now();
    while known_commits(cluster.node(1), peer).await < 20 {
        assert!(began.elapsed() < TIMEOUT, "gossip does not bring the peer's commits");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    cluster.kill(0).await;
    cluster.take(1).shutdown().await.expect("a clean stop");
    cluster.restart(1).await.expect("nobody objects");
    assert!(known_commits(cluster.node(1), peer).await >= 20);
}

/// After a loss of power all nodes start at once, and each asks others that do not serve yet.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_start_all_at_once_refuse_nobody() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    for round in 0..3 {
        writes(&cluster, round, 0..3).await;
        for number in 0..3 {
            cluster.kill(number).await;
        }
        let starts: Vec<_> = cluster.configs.iter().map(begin).collect();
        for (number, start) in starts.into_iter().enumerate() {
            let started = tokio::time::timeout(TIMEOUT, start).await.expect("in time");
            cluster.put(number, started.expect("it does not panic").expect("nobody objects"));
        }
        is_whole(&cluster).await;
    }
    let client = cluster.client(0).await;
    client.write(&put("k", b"v")).await;
    assert!(matches!(client.answer(&strict(get("k"))).await, Response::Found { .. }));
}
