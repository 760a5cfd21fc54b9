//! Tables with a sort key.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    dynamodb::{ask, http, send},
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
