//! Connections that go silent without being closed, slow dials, and stale addresses.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use cartwheel_client::{Client, ClientConfig, ConnectOptions, Options, Target};
use cartwheel_rpc::{names, ports::reserve};
use tokio::sync::Notify;

use crate::{
    hedging::found,
    support::{Act, Cluster, WRITTEN, node_id, until},
};

const SHORT: Duration = Duration::from_millis(50);
const LONG: Duration = Duration::from_secs(30);

/// A cluster of which only the first node is left, and a client that is connected to it.
async fn single_node() -> (Cluster, Client) {
    let mut cluster = Cluster::start().await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let client = Client::connect(cluster.addresses.clone()).await.unwrap();
    (cluster, client)
}

async fn until_redialled(cluster: &Cluster) {
    until("a second dial", || cluster.nodes[0].accepted.load(Ordering::Relaxed) > 1).await;
}

#[tokio::test]
async fn silent_connection_is_replaced_after_a_write_times_out() {
    let (cluster, client) = single_node().await;
    cluster.nodes[0].silence_connections();
    cluster.nodes[0].will([Act::Answer(WRITTEN)]);
    client.put(b"k", None, b"v", &Options::default().with_timeout(SHORT)).await.unwrap_err();
    until_redialled(&cluster).await;
    client.put(b"k", None, b"v", &Options::default().with_timeout(LONG)).await.unwrap();
}

#[tokio::test]
async fn silent_connection_is_replaced_after_an_admin_call_times_out() {
    let (cluster, client) = single_node().await;
    cluster.nodes[0].silence_connections();
    client.members_at(&cluster.addresses[0], SHORT).await.unwrap_err();
    until_redialled(&cluster).await;
    client.members_at(&cluster.addresses[0], LONG).await.unwrap();
}

#[tokio::test]
async fn read_in_flight_moves_to_the_new_connection() {
    let (cluster, client) = single_node().await;
    cluster.nodes[0].silence_connections();
    cluster.nodes[0].will([Act::Answer(found(3))]);
    let read = client.get(b"k", &Options::default().with_timeout(LONG)).await;
    assert_eq!(read.unwrap().values, [vec![7; 3]]);
}

#[tokio::test]
async fn write_in_flight_survives_the_replacement_of_its_connection() {
    let (cluster, client) = single_node().await;
    let resumed = Arc::new(Notify::new());
    cluster.nodes[0].will([Act::When(resumed.clone(), WRITTEN)]);
    cluster.nodes[0].withholds_layout.set(Arc::default()).unwrap();
    let options = Options::default().with_timeout(LONG);
    let (put, ()) = tokio::join!(client.put(b"k", None, b"v", &options), async {
        client.refresh().await.unwrap_err();
        until_redialled(&cluster).await;
        resumed.notify_one();
    });
    put.unwrap();
}

/// Each attempt used to abandon its dial after the hedge delay.
#[tokio::test]
async fn dial_may_take_longer_than_the_hedge_delay() {
    for target in [Target::Owners, Target::Only(node_id(1))] {
        let mut cluster = Cluster::start().await;
        let connecting =
            ConnectOptions { connect: LONG, handshake: LONG, ..ConnectOptions::default() };
        let config = ClientConfig { connecting, hedge_delay: SHORT, ..ClientConfig::default() };
        let client = Client::connect_with(&cluster.addresses[..1], config).await.unwrap();
        let node = cluster.nodes[1].clone();
        node.handshake_latency.set(6 * SHORT).unwrap();
        node.will([Act::Answer(found(3))]);
        cluster.kill(0).await;
        cluster.kill(2).await;
        let options = Options { target, ..Options::default().with_timeout(LONG) };
        client.get(b"k", &options).await.unwrap();
        assert_eq!(node.accepted.load(Ordering::Relaxed), 1, "{target:?}");
    }
}

/// Regression: a client took its layout from the first seed alone. If that node was isolated, the
/// client never learned that the others had moved.
#[tokio::test]
async fn stale_addresses_from_one_seed_are_corrected_by_another() {
    let cluster = Cluster::start().await;
    let (vacated, _reserved) = reserve().unwrap();
    let mut stale = cluster.nodes[0].directory.lock().unwrap().clone().unwrap();
    stale.members[1].address = vacated.to_string().into();
    *cluster.nodes[0].directory.lock().unwrap() = Some(stale);
    cluster.nodes[1].will([Act::Answer(WRITTEN)]);

    let client = Client::connect(cluster.addresses.clone()).await.unwrap();
    let options = Options::default().with_timeout(LONG).at(Target::Only(node_id(1)));
    let deadline = Instant::now() + LONG;
    while let Err(error) = client.put(b"k", None, b"v", &options).await {
        assert!(Instant::now() < deadline, "the node was not found at its new address: {error}");
    }
}

#[tokio::test]
async fn stale_seed_does_not_replace_an_address_that_works() {
    let mut cluster = Cluster::start().await;
    let (vacated, _reserved) = reserve().unwrap();
    let mut stale = cluster.nodes[1].directory.lock().unwrap().clone().unwrap();
    stale.members[0].address = vacated.to_string().into();
    *cluster.nodes[1].directory.lock().unwrap() = Some(stale);
    cluster.kill(2).await;

    // The dead member makes the client ask its seeds in turn.
    let client = Client::connect(cluster.addresses[..2].to_vec()).await.unwrap();
    client.members_at(&cluster.addresses[2], LONG).await.unwrap_err();
    for _seed in 0..2 {
        let directory = client.refresh().await.unwrap();
        assert_eq!(*directory.members[0].address, cluster.addresses[0]);
    }
    assert_ne!(cluster.nodes[1].layouts.load(Ordering::Relaxed), 0, "the stale seed was not asked");
}

#[tokio::test]
async fn address_is_replaced_if_its_connection_is_open_but_silent() {
    let cluster = Cluster::start().await;
    // A probe that timed out would discard the connection.
    let connecting = ConnectOptions { handshake: LONG, ..ConnectOptions::default() };
    let config = ClientConfig { connecting, ..ClientConfig::default() };
    let client = Client::connect_with(cluster.addresses[1..2].to_vec(), config).await.unwrap();
    client.members_at(&cluster.addresses[0], LONG).await.unwrap();
    cluster.nodes[0].silence_connections();
    client.members_at(&cluster.addresses[0], SHORT).await.unwrap_err();

    let (moved, _reserved) = reserve().unwrap();
    let mut current = cluster.nodes[1].directory.lock().unwrap().clone().unwrap();
    current.members[0].address = moved.to_string().into();
    *cluster.nodes[1].directory.lock().unwrap() = Some(current);

    let directory = client.refresh().await.unwrap();
    assert_eq!(*directory.members[0].address, moved.to_string());
}

#[tokio::test]
async fn every_address_of_a_seed_is_asked_for_the_layout() {
    let cluster = Cluster::start().await;
    for node in &cluster.nodes[..2] {
        *node.directory.lock().unwrap() = None;
    }
    let addresses = cluster.addresses.iter().map(|address| address.parse().unwrap());
    names::define("all-nodes.test", addresses.collect());
    Client::connect(["all-nodes.test:7400"]).await.unwrap();
}
