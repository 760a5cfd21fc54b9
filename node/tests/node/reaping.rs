//! Reaping on real nodes: tombstones are removed on every replica, live data stays, and no round
//! runs while a node is down.

use std::time::{Instant, SystemTime};

use cartwheel_client::reaping::{Freed, ReapEnd, ReapSeen, made_before};
use cartwheel_node::EngineKind;
use cartwheel_protocol::{
    id::AddId,
    request::{Operation, Refusal, Request, Response},
};

use crate::cluster::{
    Client, Cluster, TIMEOUT, add, by_all, cancel, get, get_local, polling::poll, put,
};

const KEYS: usize = 40;

/// Reads a key, and deletes it with the returned context.
async fn delete(client: &Client, name: &str) {
    let Response::Found { context, .. } = client.answer(&by_all(get(name))).await else {
        panic!("{name} is not found");
    };
    let operation = Operation::Delete { context: Some(context) };
    client.write(&by_all(Request { operation, ..get(name) })).await;
}

/// Waits until the node's reap has ended.
async fn ended(client: &Client) -> ReapSeen {
    let read = async || client.reaping().await;
    poll(TIMEOUT, "reaping is over", read, |seen| seen.permille.is_none()).await
}

async fn reaps(client: &Client, up_to: Option<AddId>) -> ReapSeen {
    assert_eq!(client.reap(up_to).await, Ok(()));
    ended(client).await
}

/// Runs a reap to its end. All nodes must be up.
async fn reap_completely(client: &Client, up_to: Option<AddId>) {
    assert_eq!(reaps(client, up_to).await.end, Some(ReapEnd::Done));
}

async fn clients(cluster: &Cluster) -> [Client; 3] {
    [cluster.client(0).await, cluster.client(1).await, cluster.client(2).await]
}

async fn freed(clients: &[Client]) -> Freed {
    let mut sum = Freed::default();
    for client in clients {
        sum = sum.and(client.reaping().await.freed);
    }
    sum
}

#[tokio::test]
async fn reap_removes_tombstones_on_all_replicas_and_keeps_live_data() {
    let cluster = Cluster::start(3, EngineKind::Sled).await;
    let clients = clients(&cluster).await;
    for number in 0..2 * KEYS {
        clients[number % 3].write(&by_all(put(&format!("k{number}"), b"v"))).await;
    }
    for number in 0..KEYS {
        delete(&clients[number % 3], &format!("k{number}")).await;
    }
    // Concurrent reaps abort each other's rounds. Neither may free live data, and both must end.
    assert_eq!(clients[0].reap(None).await, Ok(()));
    assert_eq!(clients[1].reap(None).await, Ok(()));
    for client in &clients[..2] {
        assert_eq!(ended(client).await.end, Some(ReapEnd::Done));
    }

    let began = Instant::now();
    while freed(&clients).await.records < 3 * KEYS as u64 {
        assert!(began.elapsed() < TIMEOUT, "{:?}", freed(&clients).await);
        for client in &clients {
            reap_completely(client, None).await;
        }
    }
    assert_eq!(freed(&clients).await.records, 3 * KEYS as u64, "no more than was deleted");
    for number in 0..2 * KEYS {
        let name = format!("k{number}");
        for client in &clients {
            let Response::Held { object, .. } = client.answer(&get_local(&name)).await else {
                panic!("{name} is not held");
            };
            assert_eq!(object.seen().is_empty(), number < KEYS, "{name}");
            assert_eq!(object.values().len(), usize::from(number >= KEYS), "{name}");
        }
    }
    let counts = cluster.node(0).status().counts;
    let count = counts.iter().find(|(name, _)| name == "reaped-records");
    assert_eq!(count.map(|(_, count)| *count), Some(KEYS as u64), "status reports it");
}

#[tokio::test]
#[ignore = "slow: waits for reaps"]
async fn reap_aborts_and_frees_nothing_while_a_node_is_down() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    let client = cluster.client(0).await;
    for number in 0..KEYS {
        client.write(&by_all(put(&format!("k{number}"), b"v"))).await;
        delete(&client, &format!("k{number}")).await;
    }
    let away = cluster.node(2).status().node;
    cluster.kill(2).await;
    cluster.wait_for("the node is suspected", |status| status.suspected == [away]).await;
    let seen = reaps(&client, None).await;
    assert_eq!((seen.end, seen.rounds), (Some(ReapEnd::Away(away)), 0));
    assert_eq!(seen.freed, Freed::default());
    cluster.restart(2).await.expect("it starts");
    cluster.wait_for("no node is suspected", |status| status.suspected.is_empty()).await;
    let began = Instant::now();
    while reaps(&client, None).await.freed.records == 0 {
        assert!(began.elapsed() < TIMEOUT, "nothing is reaped although all nodes are up");
    }
}

#[tokio::test]
async fn cancelled_addition_is_reaped_and_older_additions_are_refused() {
    let cluster = Cluster::start(3, EngineKind::Sled).await;
    let clients = clients(&cluster).await;
    let hours_ago =
        |hours: u64| made_before(SystemTime::now(), std::time::Duration::from_secs(3_600 * hours));
    let old = hours_ago(30);
    let older = hours_ago(40);
    let young = hours_ago(1);
    for (add_id, sku) in [(old, "milk"), (young, "bread")] {
        clients[0].write(&by_all(add("ann", add_id.0, sku, 1))).await;
        clients[0].write(&by_all(cancel("ann", add_id.0))).await;
    }
    clients[0].write(&by_all(add("ann", hours_ago(2).0, "eggs", 6))).await;
    let began = Instant::now();
    while freed(&clients).await.cancelled < 3 {
        assert!(began.elapsed() < TIMEOUT, "the old cancellation stays");
        for client in &clients {
            reap_completely(client, Some(hours_ago(24))).await;
        }
    }
    assert_eq!(freed(&clients).await.cancelled, 3, "the young one stays");
    let refused = clients[1].answer(&add("ann", older.0, "milk", 1)).await;
    assert_eq!(refused, Response::Refused(Refusal::TooOld(old)));
    clients[1].write(&by_all(add("ann", young.0, "bread", 1))).await;
    assert_eq!(clients[2].cart("ann").await, [("eggs".to_owned(), 6)], "it stays cancelled");
}

#[tokio::test]
async fn a_node_with_a_schedule_reaps_by_itself() {
    let cluster = Cluster::start_with(3, EngineKind::Sled, |number, config| {
        (config.reap_every_s, config.reap_older_than_s) = (u32::from(number == 2), 60);
    })
    .await;
    let clients = clients(&cluster).await;
    for number in 0..KEYS {
        clients[0].write(&by_all(put(&format!("k{number}"), b"v"))).await;
        delete(&clients[0], &format!("k{number}")).await;
    }
    let began = Instant::now();
    while clients[2].reaping().await.freed.records == 0 || clients[2].reaping().await.runs == 0 {
        assert!(began.elapsed() < TIMEOUT, "the third node reaps nothing by itself");
        tokio::task::yield_now().await;
    }
}
