//! Administration: whose view of the cluster the client reports, and which failures are definite.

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

/// Returns a client whose connection to the first node is open, but gets no more responses.
async fn with_a_silent_connection(cluster: &Cluster) -> Client {
    let client = Client::connect(cluster.addresses.clone()).await.unwrap();
    client.members_at(&cluster.addresses[0], Duration::from_secs(60)).await.unwrap();
    cluster.nodes[0].silence_connections();
    client
}

#[tokio::test]
async fn change_that_may_have_been_sent_has_an_unknown_outcome() {
    let mut cluster = Cluster::start().await;
    let first = cluster.addresses[0].clone();
    let timeout = Duration::from_millis(50);
    let client = with_a_silent_connection(&cluster).await;
    assert!(!client.reap_at(&first, None, timeout).await.unwrap_err().is_definite());

    let client = with_a_silent_connection(&cluster).await;
    assert!(!client.stage(Vec::new(), false, timeout).await.unwrap_err().is_definite());

    let client = with_a_silent_connection(&cluster).await;
    let dry_run = client.stage_at(&first, Vec::new(), true, timeout).await;
    assert!(dry_run.unwrap_err().is_definite());

    cluster.kill(0).await;
    let client = Client::connect(&cluster.addresses[1..]).await.unwrap();
    assert!(client.reap_at(&first, None, timeout).await.unwrap_err().is_definite());
}
