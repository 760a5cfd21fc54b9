//! Anti-entropy between real nodes: an owner receives missed writes without read repair or hinted
//! handoff, and repair stops once the replicas have converged.

use std::time::Instant;

use cartwheel_client::{ConnectOptions, Connection, members::Members};
use cartwheel_node::{
    EngineKind,
    engine::{Batch, Engine, FjallEngine, Options, SledEngine},
};
use cartwheel_protocol::request::Request;

use crate::cluster::{Cluster, TIMEOUT, get_local, page, polling::poll, put};

const NODES: usize = 3;
const KEYS: usize = 40;

/// Fetches each node's report on its Merkle trees.
async fn reports(cluster: &Cluster) -> Vec<Members> {
    let mut all = Vec::new();
    for number in 0..NODES {
        let address = cluster.node(number).address().to_string();
        let connection = Connection::open(&address, &ConnectOptions::default()).await;
        let connection = connection.expect("the node accepts a client");
        all.push(connection.members(TIMEOUT).await.expect("a response"));
    }
    all
}

/// Waits until every node's report satisfies the predicate, and returns the reports.
async fn wait_for(cluster: &Cluster, what: &str, is_so: impl Fn(&Members) -> bool) -> Vec<Members> {
    poll(TIMEOUT, what, async || reports(cluster).await, |all| all.iter().all(&is_so)).await
}

/// Whether every tree is complete and known to be equal to each partner's.
fn is_equal(node: &Members) -> bool {
    node.shards
        .iter()
        .all(|shard| shard.exchanges > 0 && shard.trees_left == 0 && shard.equal == shard.exchanges)
}

fn repaired(nodes: &[Members]) -> u64 {
    nodes.iter().flat_map(|node| &node.trees).map(|range| range.repaired).sum()
}

#[tokio::test]
async fn anti_entropy_repairs_missed_writes_and_then_stops() {
    let mut cluster = Cluster::start_with(NODES, EngineKind::Sled, |number, config| {
        config.fallbacks = false;
        config.anti_entropy_rest_ms = 20;
        config.http = (number == 0).then_some(([127, 0, 0, 1], 0).into());
    })
    .await;
    let fresh = wait_for(&cluster, "all trees are equal at first", is_equal).await;
    assert_eq!(repaired(&fresh), 0, "there is nothing to repair");
    let client = cluster.client(0).await;
    let value = |number: usize| format!("v{number}").into_bytes();
    cluster.kill(2).await;
    for number in 0..KEYS {
        client.write(&put(&format!("k{number}"), &value(number))).await;
    }
    cluster.restart(2).await.expect("the store is intact");
    let equal = wait_for(&cluster, "all trees are equal again", is_equal).await;
    let back = cluster.client(2).await;
    for number in 0..KEYS {
        let name = format!("k{number}");
        assert_eq!(back.values(&get_local(&name)).await, [value(number)], "{name}");
    }
    let count = repaired(&equal);
    assert!(count >= KEYS as u64, "{count} keys were repaired");
    for range in equal.iter().flat_map(|node| &node.trees) {
        assert_eq!(range.compared, range.trees, "each tree had a full exchange: {range:?}");
    }
    let http = cluster.node(0).http_address().expect("HTTP is enabled");
    let metrics = page(http, "/metrics").await;
    let line = metrics.lines().find_map(|line| line.strip_prefix("cartwheel_repaired_keys_total "));
    let counted = line.and_then(|count| count.parse::<u64>().ok());
    // The metric counts all nodes of this process.
    assert!(counted >= Some(count), "{counted:?} of {count}");

    let idle = Instant::now();
    let again = wait_for(&cluster, "every tree is compared again", |node| {
        let since_ms = idle.elapsed().as_millis() as u64;
        node.trees.iter().all(|range| range.oldest_ms < since_ms)
    })
    .await;
    assert_eq!(repaired(&again), count, "nothing is repaired while nothing is written");
}

/// Deleting a record directly from the engine shows which Merkle trees the node uses. Rebuilt trees
/// lack the record and trigger a repair; saved trees do not, until the partition is rescanned.
#[tokio::test]
async fn trees_survive_a_clean_stop_and_stale_trees_are_ignored() {
    let mut cluster = Cluster::start_with(NODES, EngineKind::Fjall, |_, config| {
        (config.anti_entropy_rest_ms, config.tree_rescan_every_ms) = (20, 0);
    })
    .await;
    cluster.client(0).await.write(&put("k", b"v")).await;
    let is_there =
        async |cluster: &Cluster| !cluster.client(2).await.values(&get_local("k")).await.is_empty();
    wait_for(&cluster, "all trees are equal", is_equal).await;
    assert!(is_there(&cluster).await);
    assert!(cluster.take(2).shutdown().await.expect("it ends"), "it has drained");
    let data = cluster.configs[2].data.clone();
    let kept = std::fs::read(data.join("trees")).expect("the trees are kept");
    {
        let engine = FjallEngine::open(&data.join("fjall"), &Options::default()).expect("a store");
        let mut batch = Batch::new();
        batch.write(engine.scan(&[0x11], Some(&[0x12]), 1).expect("a record").remove(0).0, None);
        engine.commit(batch).expect("it commits");
    }
    cluster.configs[2].shards += 1;
    cluster.restart(2).await.expect("the store is intact");
    wait_for(&cluster, "kept trees are equal", is_equal).await;
    assert!(!is_there(&cluster).await, "the trees were built from the records");

    cluster.client(2).await.write(&Request { quorum: Some(3), ..put("later", b"v") }).await;
    cluster.kill(2).await;
    std::fs::write(data.join("trees"), kept).expect("old trees are put back");
    cluster.restart(2).await.expect("the store is intact");
    wait_for(&cluster, "built trees are equal", is_equal).await;
    assert!(is_there(&cluster).await, "trees of an earlier stop were used");
}

/// The deletion stands in for a corrupt segment of the log, which sled skips.
#[tokio::test]
async fn barrier_repairs_a_record_that_sled_lost_after_a_clean_stop() {
    let mut cluster = Cluster::start(NODES, EngineKind::Sled).await;
    let client = crate::changes::client(&cluster, &[0]).await;
    cluster.client(0).await.write(&put("k", b"v")).await;
    crate::changes::converge(&client).await;
    assert!(cluster.take(2).shutdown().await.expect("it ends"), "it has drained");
    {
        let path = EngineKind::Sled.dir(&cluster.configs[2].data);
        let engine = SledEngine::open_with(&path, &Options::default()).expect("a store");
        let mut batch = Batch::new();
        batch.write(engine.scan(&[0x11], Some(&[0x12]), 1).expect("a record").remove(0).0, None);
        engine.commit(batch).expect("it commits");
    }
    assert!(!cluster.configs[2].data.join("trees").exists(), "saved trees would hide the loss");

    cluster.restart(2).await.expect("the store opens");
    crate::changes::converge(&client).await;
    assert_eq!(cluster.client(2).await.values(&get_local("k")).await, [b"v"]);
}
