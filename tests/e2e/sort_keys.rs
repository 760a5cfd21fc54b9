//! Tables with a sort key, and what frees space: sweeping, and deleting buckets.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    dynamodb::{ask, create, http, seconds_ago, send},
};

pub(crate) fn create_lines(to: SocketAddr) {
    let request = json!({
        "TableName": "Lines",
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" },
            { "AttributeName": "line", "KeyType": "RANGE" }],
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" },
            { "AttributeName": "line", "AttributeType": "N" }],
    });
    ask(to, "CreateTable", &request);
}

fn key(id: &str, line: i32) -> Value {
    json!({ "id": { "S": id }, "line": { "N": line.to_string() } })
}

/// The sort keys of all pages of a query or a scan, two at a time.
fn lines(to: SocketAddr, operation: &str, mut request: Value) -> Vec<i32> {
    (request["TableName"], request["Limit"]) = ("Lines".into(), 2.into());
    let mut lines = Vec::new();
    loop {
        let page = ask(to, operation, &request);
        let items = page["Items"].as_array().expect("items").iter();
        lines.extend(items.filter_map(|item| item["line"]["N"].as_str()?.parse::<i32>().ok()));
        let Some(last) = page.get("LastEvaluatedKey") else { return lines };
        request["ExclusiveStartKey"] = last.clone();
    }
}

/// Runs a command that must succeed, and returns its output.
pub(crate) fn run(cluster: &TestCluster, command: &str) -> String {
    let command = format!("{command} --timeout 60s --node {}", cluster.nodes.addresses()[0]);
    let (code, said) = cartwheel(&command.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{command}: {said}");
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn items_come_in_the_order_of_their_sort_keys_and_a_retried_addition_counts_once() {
    let cluster = TestCluster::start_with_gateways().await;
    let [first, second] = [0, 1].map(|node| http(&cluster, node));
    create_lines(first);
    for (id, line) in [("ann", 10), ("ann", -1), ("ann", 2), ("ann", 9), ("ann", 30), ("bo", 5)] {
        ask(second, "PutItem", &json!({ "TableName": "Lines", "Item": key(id, line) }));
    }
    cluster.kill(2).await;
    let mut query = json!({ "KeyConditionExpression": "id = :id AND line < :line",
        "ExpressionAttributeValues": { ":id": { "S": "ann" }, ":line": { "N": "30" } } });
    assert_eq!(lines(first, "Query", query.clone()), [-1, 2, 9, 10]);
    query["ScanIndexForward"] = false.into();
    assert_eq!(lines(first, "Query", query), [10, 9, 2, -1]);
    let mut scanned = lines(second, "Scan", json!({}));
    scanned.sort_unstable();
    assert_eq!(scanned, [-1, 2, 5, 9, 10, 30]);

    let item = json!({ "TableName": "Lines", "Key": key("ann", 2) });
    let mut add = item.clone();
    add["UpdateExpression"] = "ADD milk :n".into();
    add["ExpressionAttributeValues"] = json!({ ":n": { "N": "3" } });
    for (node, id) in [(first, 1), (second, 1), (second, 2)] {
        assert_eq!(send(node, "UpdateItem", id, &add).0, 200);
    }
    assert_eq!(ask(first, "GetItem", &item)["Item"]["milk"]["N"], "6");
    ask(first, "DeleteItem", &item);
    assert_eq!(send(second, "UpdateItem", 2, &add).0, 200);
    assert_eq!(ask(first, "GetItem", &item), json!({}), "a late retry brings nothing back");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sweep_deletes_what_has_long_expired_and_deleted_tables_and_nothing_else() {
    let cluster = TestCluster::start_with_gateways().await;
    let node = http(&cluster, 0);
    create(node);
    create_lines(node);
    for table in ["Products", "Lines"] {
        let expires = json!({ "Enabled": true, "AttributeName": "until" });
        let expires = json!({ "TableName": table, "TimeToLiveSpecification": expires });
        ask(node, "UpdateTimeToLive", &expires);
        for (id, until) in [("old", seconds_ago(7_200)), ("recent", seconds_ago(9)), ("never", 0)] {
            let mut item = key(id, 1);
            item["until"] = json!({ "N": until.to_string() });
            ask(node, "PutItem", &json!({ "TableName": table, "Item": item }));
        }
    }
    let stored = |bucket: &str| {
        let keys = run(&cluster, &format!("list --bucket {bucket}"));
        ["old", "recent", "never"].map(|id| keys.contains(id))
    };
    assert!(run(&cluster, "sweep").contains("2 expired items and 0 keys"));
    assert_eq!([stored("default"), stored("carts")], [[false, true, true]; 2]);
    ask(node, "DeleteTable", &json!({ "TableName": "Lines" }));
    create_lines(node);
    ask(node, "PutItem", &json!({ "TableName": "Lines", "Item": key("old", 1) }));
    assert!(run(&cluster, "sweep").contains("0 expired items and 2 keys"));
    assert_eq!([stored("default"), stored("carts")], [[false, true, true], [true, false, false]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_is_listed_in_pages_deleted_and_purged() {
    let cluster = TestCluster::start(3).await;
    run(&cluster, "bucket create notes");
    run(&cluster, "wait");
    run(&cluster, "put kept yes");
    ["a", "b", "c"]
        .iter()
        .for_each(|key| drop(run(&cluster, &format!("put {key} v --bucket notes"))));
    let all = run(&cluster, "list --bucket notes");
    let all: Vec<&str> = all.lines().collect();
    let page = run(&cluster, &format!("list --bucket notes --limit 1 --after {}", all[0]));
    assert!(all.len() == 3 && page.starts_with(all[1]) && page.contains("more keys"), "{page}");
    run(&cluster, "bucket delete notes --with-all-keys");
    run(&cluster, "wait");
    assert!(!run(&cluster, "bucket list").contains("notes"));
    run(&cluster, "reap");
    let freed = run(&cluster, "reap --show");
    assert_eq!(freed.matches("freed 3 records").count(), 3, "three keys at each owner: {freed}");
    assert!(run(&cluster, "get kept").contains("yes"));
}
