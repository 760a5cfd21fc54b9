//! Node identity: requests are not sent to an unexpected node at a member's address (rule I1).

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use cartwheel_client::{
    AddressTranslator, Client, ClientConfig, ConnectOptions, Connection, Error, Options, Target,
};
use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    request::{Refusal, Response},
};
use cartwheel_rpc::names;

use crate::support::{Act, CLUSTER, Cluster, WRITTEN, node_id};

const SHORT: Duration = Duration::from_millis(200);
const LONG: Duration = Duration::from_secs(30);

/// Acknowledged additions lay in another cluster, whose node had been started at a dead member's
/// address.
#[tokio::test]
async fn a_node_of_another_cluster_at_a_members_address_gets_no_requests() {
    wrong_node_gets_no_requests(ClusterId(0xbad), node_id(0)).await;
}

#[tokio::test]
async fn another_node_of_the_cluster_at_a_members_address_gets_no_requests() {
    wrong_node_gets_no_requests(CLUSTER, NodeId(77)).await;
}

async fn wrong_node_gets_no_requests(of: ClusterId, id: NodeId) {
    let mut cluster = Cluster::start().await;
    let client = Client::connect(cluster.addresses.clone()).await.unwrap();
    let stranger = cluster.replace(0, of, id).await;
    stranger.will([Act::Answer(WRITTEN)]);
    // The other members refuse for a while, so that the first address is dialled again.
    for node in &cluster.nodes[1..] {
        node.will((0..6).map(|_| Act::Answer(Response::Refused(Refusal::NotReady))));
        node.will([Act::Answer(WRITTEN)]);
    }
    let options = Options::bucket("carts").with_timeout(Duration::from_secs(10));
    client.cart_with("ann", options).add("milk", 2).await.unwrap();
    assert_eq!(stranger.requests(), []);
}

#[tokio::test]
async fn client_of_a_replaced_cluster_is_told_to_connect_again() {
    let mut cluster = Cluster::start().await;
    let client = Client::connect(cluster.addresses.clone()).await.unwrap();
    let mut successors = Vec::new();
    for node in 0..cluster.addresses.len() {
        successors.push(cluster.replace(node, ClusterId(0xbad), NodeId(77 + node as u64)).await);
    }

    // The first errors may still be about the old connections.
    let cart = client.cart_with("ann", Options::bucket("carts").with_timeout(SHORT));
    let advised = async {
        while !cart.add("milk", 2).await.unwrap_err().to_string().contains("connect again") {}
    };
    tokio::time::timeout(LONG, advised).await.expect("the error names the remedy");
}

#[tokio::test]
async fn second_cluster_at_a_members_address_is_refused_without_waiting_for_a_slow_seed() {
    let mut cluster = Cluster::start().await;
    cluster.nodes[0].handshake_latency.set(100 * LONG).unwrap();
    let stranger = cluster.replace(2, ClusterId(0xbad), node_id(2)).await;
    stranger.handshake_latency.set(5 * SHORT).unwrap();
    let mut config = ClientConfig::default();
    config.connecting.handshake = 100 * LONG;

    // On a stalled machine, `connect` itself may see the second cluster.
    let refused = async {
        let client = Client::connect_with(cluster.addresses.clone(), config).await?;
        while responder(&client, &cluster.addresses[1], None).await.is_ok() {
            tokio::task::yield_now().await;
        }
        client.put(b"k", None, b"v", &Options::default()).await
    };
    let why = tokio::time::timeout(LONG, refused).await.unwrap().unwrap_err().to_string();
    assert!(why.contains(&format!("{CLUSTER} at {}", cluster.addresses[1])), "{why}");
    assert!(why.contains(&format!("{} at {}", ClusterId(0xbad), cluster.addresses[2])), "{why}");
}

#[tokio::test]
async fn slow_seed_that_the_first_cluster_does_not_list_is_awaited() {
    let near = Cluster::start().await;
    let mut far = Cluster::start().await;
    let slow = far.replace(0, ClusterId(0xfa2), node_id(0)).await;
    slow.handshake_latency.set(5 * SHORT).unwrap();
    let mut config = ClientConfig::default();
    config.connecting.handshake = LONG;

    let seeds = [&far.addresses[0], &near.addresses[0]];
    let refused = Client::connect_with(seeds, config).await.err().expect("two clusters");
    assert!(refused.to_string().contains("two clusters"), "{refused}");
}

#[tokio::test]
async fn silent_seed_delays_a_client_only_if_it_may_have_another_cluster() {
    let cluster = Cluster::start().await;
    let retired = Cluster::start().await;
    for node in [&cluster.nodes[0], &retired.nodes[0]] {
        node.handshake_latency.set(100 * LONG).unwrap();
    }
    let alias = cluster.addresses[0].replace("127.0.0.1", "alias.test");
    names::define("alias.test", vec![cluster.addresses[0].parse().unwrap()]);

    for (silent, id, handshake) in [
        (&alias, None, 100 * LONG),
        (&retired.addresses[0], Some(CLUSTER), 100 * LONG),
        (&retired.addresses[0], None, 10 * SHORT),
    ] {
        let connecting = ConnectOptions { cluster: id, handshake, ..ConnectOptions::default() };
        let config = ClientConfig { connecting, ..ClientConfig::default() };
        let connected = Client::connect_with([silent, &cluster.addresses[1]], config);
        tokio::time::timeout(LONG, connected).await.expect(silent).expect(silent);
    }
}

#[tokio::test]
async fn each_address_of_a_name_counts_towards_a_silent_majority() {
    let mut cluster = Cluster::start().await;
    let mut other = Cluster::start().await;
    for at in [1, 2] {
        cluster.kill(at).await;
        other.kill(at).await;
    }
    let silent_behind = async |host: &str, addresses: &[String]| {
        // The name also has IPv6 addresses, at which nobody listens.
        let ipv4 = addresses.iter().map(|address| address.parse::<SocketAddr>().unwrap());
        let ipv6 =
            other.addresses.iter().skip(1).map(|at| at.replace("127.0.0.1", "[::ffff:127.0.0.1]"));
        names::define(host, ipv4.chain(ipv6.map(|at| at.parse().unwrap())).collect());
        let client = Client::connect([format!("{host}:1")]).await.unwrap();
        client.silent_majority().await.unwrap()
    };

    assert_eq!(silent_behind("members.test", &cluster.addresses).await, None);
    let mut addresses = [&cluster.addresses[..1], &other.addresses[1..]].concat();
    assert_eq!(silent_behind("half.test", &addresses[..2]).await, None);
    addresses[1..].sort();
    assert_eq!(silent_behind("most.test", &addresses).await.as_deref(), Some(&addresses[1..]));
}

/// Outdated DNS records: each address in the map leads to another one.
#[derive(Debug)]
struct StaleDns(Mutex<BTreeMap<String, String>>);

impl AddressTranslator for StaleDns {
    fn translate(&self, address: &str) -> io::Result<String> {
        Ok(self.0.lock().unwrap().get(address).map_or(address, String::as_str).to_owned())
    }
}

/// Returns a client whose pooled connection for the first node reaches the second, although a new
/// dial would reach the first.
async fn with_a_wrong_connection(cluster: &Cluster) -> Client {
    let record = (cluster.addresses[0].clone(), cluster.addresses[1].clone());
    let dns = Arc::new(StaleDns(Mutex::new([record].into())));
    let mut config = ClientConfig::default();
    config.connecting.address_translator = Some(dns.clone());
    let client = Client::connect_with(cluster.addresses.clone(), config).await.unwrap();

    let refused = responder(&client, &cluster.addresses[0], Some(node_id(0))).await.unwrap_err();
    assert!(refused.to_string().contains("expected node"), "{refused}");
    dns.0.lock().unwrap().clear();
    client
}

/// Returns the node that an administrative call reaches.
async fn responder(client: &Client, address: &str, node: Option<NodeId>) -> Result<NodeId, Error> {
    client.call_at(address, node, LONG, async |at: &Connection| Ok(at.node())).await
}

#[tokio::test]
async fn request_dials_again_after_reaching_the_wrong_node() {
    let cluster = Cluster::start().await;
    let client = with_a_wrong_connection(&cluster).await;
    cluster.nodes[0].will([Act::Answer(WRITTEN)]);
    let options = Options::bucket("carts").with_timeout(LONG).at(Target::Only(node_id(0)));
    let cart = client.cart_with("ann", options);
    let recovers = async {
        while cart.add("milk", 2).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(LONG, recovers).await.expect("the connection is replaced");
    assert_eq!(cluster.nodes[1].requests(), []);
}

#[tokio::test]
async fn admin_call_dials_again_after_reaching_the_wrong_node() {
    let cluster = Cluster::start().await;
    for node in [Some(node_id(0)), None] {
        let client = with_a_wrong_connection(&cluster).await;
        let recovers = async {
            while responder(&client, &cluster.addresses[0], node).await != Ok(node_id(0)) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(LONG, recovers).await.expect("the connection is replaced");
    }
}

#[tokio::test]
async fn request_for_one_member_is_not_sent_to_another_that_took_its_address() {
    let cluster = Cluster::start().await;
    let shared = cluster.addresses[1].as_str();
    for node in &cluster.nodes {
        node.directory.lock().unwrap().as_mut().unwrap().members[0].address = shared.into();
    }
    let client = Client::connect([shared]).await.unwrap();
    cluster.nodes[1].will([Act::Answer(WRITTEN)]);
    let options = Options::bucket("carts").with_timeout(SHORT).at(Target::Only(node_id(0)));
    client.cart_with("ann", options).add("milk", 2).await.unwrap_err();
    assert_eq!(cluster.nodes[1].requests(), []);
}
