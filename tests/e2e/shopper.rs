//! The shopper of `cartwheel dev` tells a lost addition from one that cannot be read at the moment.

use std::{path::Path, process::Command};

use cartwheel_campaign::cluster_api::Cluster;
use cartwheel_client::Client;
use cartwheel_harness::{
    cluster::wait_until_quiet,
    dev::{Shopper, Tally},
};

use crate::{
    cluster::TestCluster,
    running::{MAX_WAIT, poll},
};

const NODES: usize = 5;

/// Runs the shopper until its totals meet a condition, and returns them.
async fn shop_until(shopper: &Shopper, client: &Client, is_met: impl Fn(Tally) -> bool) -> Tally {
    let tally = async || shopper.tally();
    let waiting = poll(MAX_WAIT, "the totals are as expected", tally, |tally| is_met(*tally));
    tokio::select! {
        () = shopper.run(client) => unreachable!("the shopper never stops"),
        tally = waiting => tally,
    }
}

/// Kills all nodes, changes each one's store, and restarts them.
async fn with_stores_offline(cluster: &TestCluster, change: impl Fn(&Path)) {
    for node in 0..NODES {
        cluster.kill(node).await;
        change(&cluster.store(node));
    }
    for node in 0..NODES {
        cluster.restart(node).await;
    }
    cluster.nodes.ready().await.expect("the nodes restart");
}

#[tokio::test]
async fn an_outage_leaves_additions_unverified_and_a_rollback_of_all_stores_loses_them() {
    let cluster = TestCluster::start(NODES).await;
    let take_snapshot = |store: &Path| {
        let snapshot = store.with_extension("snapshot");
        let copied = Command::new("cp").arg("-R").arg(store).arg(snapshot).status();
        assert!(copied.expect("cp runs").success());
    };
    with_stores_offline(&cluster, take_snapshot).await;
    let addresses = cluster.nodes.addresses().iter().map(ToString::to_string);
    let client = Client::connect(addresses).await.expect("a client");
    let shopper = Shopper::default();
    shopper.switch(true);
    shop_until(&shopper, &client, |tally| tally.verified >= 8).await;
    shopper.switch(false);
    let all = shop_until(&shopper, &client, |tally| tally.unverified == 0).await;
    assert_eq!((all.verified, all.lost), (all.acknowledged, 0));

    // With no hints left and all its owners dead, a cart reads as empty from the fallbacks.
    wait_until_quiet(&client, MAX_WAIT, |_| {}).await.expect("the cluster converges");
    let owners = cluster.nodes.owners("carts", &shopper.cart_name(1)).await.expect("owners");
    for owner in &owners {
        cluster.kill(owner.0).await;
    }
    let outage = shop_until(&shopper, &client, |tally| tally.verified < all.verified).await;
    assert!(outage.unverified > 0 && outage.lost == 0, "{outage:?}");
    for owner in &owners {
        cluster.restart(owner.0).await;
    }
    cluster.nodes.ready().await.expect("the owners restart");
    shop_until(&shopper, &client, |tally| tally == all).await;

    let roll_back = |store: &Path| {
        std::fs::remove_dir_all(store).expect("a store");
        std::fs::rename(store.with_extension("snapshot"), store).expect("a snapshot");
    };
    with_stores_offline(&cluster, roll_back).await;
    let end = shop_until(&shopper, &client, |tally| tally.lost == all.acknowledged).await;
    assert_eq!((end.verified, end.unverified), (0, 0));
}
