//! Node identity: requests are not sent to an unexpected node at a member's address (rule I1).

use std::time::Duration;

use cartwheel_client::{Client, Options};
use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    request::{Refusal, Response},
};

use crate::support::{Act, CLUSTER, Cluster, WRITTEN, node_id};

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
