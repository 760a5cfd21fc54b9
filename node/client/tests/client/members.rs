//! The choice of the node whose view of the cluster the client reports.

use std::time::Duration;

use cartwheel_client::{
    Client,
    members::{Members, Standing},
};

use crate::support::Cluster;

/// The first member's disk hung, so it never saved a new view. Commands followed their changes at
/// that node, and timed out although the others had carried them out.
#[tokio::test]
async fn member_that_is_behind_is_used_only_if_no_other_responds() {
    let cluster = Cluster::start().await;
    let client = Client::connect(cluster.addresses.clone()).await.unwrap();
    let within = Duration::from_secs(60);
    let first = Members { node: 1, standing: Standing::Member, ..Members::default() };
    *cluster.nodes[0].members.lock().unwrap() = Members { is_behind: true, ..first.clone() };
    assert_eq!(client.members(within).await.unwrap().node, 1, "the others have no view");
    *cluster.nodes[2].members.lock().unwrap() = Members { node: 3, ..first };
    assert_eq!(client.members(within).await.unwrap().node, 3);
}
