//! The storage of atomic tables on live nodes: contention, a kill, backup and restore, and sweeps.

use std::{net::SocketAddr, sync::mpsc, thread, time::Instant};

use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    dynamodb::{ask, http, send},
    running::MAX_WAIT,
    sort_keys::run,
};

const CLIENTS: usize = 6;
const DRAWS: usize = 15;

fn key() -> Value {
    json!({ "id": { "S": "invoices" }, "year": { "N": "2026" } })
}

fn increment(table: &str) -> Value {
    json!({ "TableName": table, "Key": key(), "UpdateExpression": "ADD n :one",
        "ExpressionAttributeValues": { ":one": { "N": "1" } }, "ReturnValues": "UPDATED_NEW" })
}

/// Draws a number, and retries server errors under the same id, as an SDK does.
fn draw(node: SocketAddr, table: &str, id: u128) -> usize {
    let began = Instant::now();
    let response = loop {
        let (status, response) = send(node, "UpdateItem", id, &increment(table));
        if status != 500 || began.elapsed() > MAX_WAIT {
            break response;
        }
    };
    let number = response["Attributes"]["n"]["N"].as_str().and_then(|n| n.parse().ok());
    number.unwrap_or_else(|| panic!("{response}"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: contends for one register through a kill and a restore"]
async fn a_contended_counter_survives_a_kill_and_a_restore() {
    let cluster = TestCluster::start_with_gateways().await;
    let nodes = [0, 1, 2].map(|node| http(&cluster, node));
    let table = json!({
        "TableName": "Counters",
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" },
            { "AttributeName": "year", "KeyType": "RANGE" }],
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" },
            { "AttributeName": "year", "AttributeType": "N" }],
        "Tags": [{ "Key": "cartwheel:mode", "Value": "atomic" }],
    });
    ask(nodes[0], "CreateTable", &table);

    // The clients of the third node stop early, and it is killed while the others go on.
    let (finished, has_finished) = mpsc::channel();
    let clients = (0..CLIENTS).map(|client| {
        let node = client % 3;
        let finished = (node == 2).then(|| finished.clone());
        thread::spawn(move || {
            let _finished = finished;
            let ids = (client * 1_000..).take(if node == 2 { DRAWS } else { 3 * DRAWS });
            ids.map(|id| (draw(nodes[node], "Counters", id as u128), id)).collect::<Vec<_>>()
        })
    });
    let clients: Vec<_> = clients.collect();
    drop(finished);
    assert_eq!(has_finished.recv(), Err::<(), _>(mpsc::RecvError));
    cluster.kill(2).await;
    let drawn = clients.into_iter().flat_map(|client| client.join().expect("a client"));
    let mut drawn: Vec<_> = drawn.collect();
    drawn.sort_unstable();
    let total = drawn.len();
    assert!(drawn.iter().map(|(number, _)| *number).eq(1..=total), "{drawn:?}");
    for (number, id) in drawn.iter().filter(|(_, id)| id / 1_000 == 2) {
        assert_eq!(draw(nodes[0], "Counters", *id as u128), *number, "a retry at another node");
    }

    cluster.kill(1).await;
    let get = json!({ "TableName": "Counters", "Key": key() });
    let (status, answer) = send(nodes[0], "GetItem", 0, &get);
    assert!(status == 500 && answer.to_string().contains("needs a quorum"), "{answer}");
    cluster.restart_and_wait(1).await;
    cluster.restart_and_wait(2).await;
    run(&cluster, "wait");

    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup").display().to_string();
    run(&cluster, &format!("backup --to {backup}"));
    assert_eq!(draw(nodes[0], "Counters", u128::MAX), total + 1);
    run(&cluster, &format!("restore {backup} --table Counters --as Restored"));
    ask(nodes[0], "DeleteTable", &json!({ "TableName": "Counters" }));
    assert!(run(&cluster, "sweep").contains("and 1 keys of dropped tables"));
    let mut item = key();
    item["n"] = json!({ "N": total.to_string() });
    let restored = ask(http(&cluster, 2), "Scan", &json!({ "TableName": "Restored" }));
    assert_eq!(restored["Items"], json!([item]));
    assert_eq!(draw(http(&cluster, 1), "Restored", 0), total + 1);
}
