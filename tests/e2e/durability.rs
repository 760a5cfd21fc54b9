//! Durability: acknowledged additions survive the death of all processes at once.

use std::{cell::RefCell, collections::BTreeMap, pin::pin, time::Duration};

use cartwheel_campaign::cluster_api::Cluster;
use futures::future::{join_all, select};
use tokio::sync::watch;

use crate::cluster::{TestCluster, add_id};

const NODES: usize = 3;
const ROUNDS: usize = 10;
const WRITERS: usize = 8;
/// The number of acknowledgements in a round before the nodes are killed.
const ACKNOWLEDGED_PER_ROUND: usize = 40;
const ROUND_WITHIN: Duration = Duration::from_secs(60);

#[tokio::test]
async fn killing_all_nodes_at_once_under_load_loses_nothing_acknowledged() {
    let cluster = TestCluster::start(NODES).await;
    let acknowledged = RefCell::new(BTreeMap::<String, Vec<String>>::new());
    for round in 0..ROUNDS {
        let load = restart_under_load(&cluster, &acknowledged, round);
        let done = tokio::time::timeout(ROUND_WITHIN, load).await;
        done.unwrap_or_else(|_| panic!("round {round} had too few acknowledgements"));
        cluster.nodes.ready().await.expect("all nodes answer again");
        let so_far = acknowledged.borrow().clone();
        for (cart, ids) in &so_far {
            let shown = cluster.show(None, cart, Some(2)).await;
            let lost: Vec<_> = ids.iter().filter(|id| !shown.contains(id)).collect();
            assert!(lost.is_empty(), "round {round}: {cart} has lost {lost:?}");
        }
    }
    let total: usize = acknowledged.borrow().values().map(Vec::len).sum();
    assert!(total >= ROUNDS * ACKNOWLEDGED_PER_ROUND, "only {total} were acknowledged");
    cluster.nodes.stop().await;
}

/// Kills and restarts all nodes while each writer adds to its own cart.
async fn restart_under_load(
    cluster: &TestCluster,
    acknowledged: &RefCell<BTreeMap<String, Vec<String>>>,
    round: usize,
) {
    let (count, mut counted) = watch::channel(0);
    let writer = async |writer: usize| {
        let cart = format!("cart-{round}-{writer}");
        loop {
            let id = add_id();
            if cluster.add(None, &cart, &id, Some(2)).await.is_ok() {
                acknowledged.borrow_mut().entry(cart.clone()).or_default().push(id);
                count.send_modify(|count| *count += 1);
            }
        }
    };
    let killer = async {
        let enough = counted.wait_for(|count| *count >= ACKNOWLEDGED_PER_ROUND).await;
        drop(enough.expect("the writers count"));
        join_all((0..NODES).map(|node| cluster.kill(node))).await;
        // The writers go on until the restart, so that acknowledgements in transit are recorded.
        for node in 0..NODES {
            cluster.restart(node).await;
        }
    };
    select(join_all((0..WRITERS).map(writer)), pin!(killer)).await;
}
