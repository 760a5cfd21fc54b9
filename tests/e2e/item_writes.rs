//! Writes of DynamoDB items on live nodes: races between gateways, absent owners, and batches.

use std::{net::SocketAddr, thread};

use cartwheel_client::{Client, Options};
use cartwheel_harness::fault::NodeNumber;
use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    dynamodb::{ask, create, http, send},
    sort_keys::{create_lines, run},
};

/// The tables that [`create`] and [`create_lines`] make.
const TABLES: [&str; 2] = ["Products", "Lines"];

fn key(table: &str, id: &str) -> Value {
    let mut key = json!({ "id": { "S": id } });
    if table == "Lines" {
        key["line"] = json!({ "N": "1" });
    }
    key
}

fn get(to: SocketAddr, table: &str, id: &str) -> Value {
    let request = json!({ "TableName": table, "Key": key(table, id), "ConsistentRead": true });
    ask(to, "GetItem", &request)["Item"].take()
}

fn update(table: &str, id: &str, expression: &str, values: &Value) -> Value {
    json!({ "TableName": table, "Key": key(table, id), "UpdateExpression": expression,
        "ExpressionAttributeValues": values })
}

/// The number that an attribute holds, or the number of its elements.
fn count(attribute: &Value) -> Option<usize> {
    let elements = attribute["SS"].as_array().or(attribute["L"].as_array()).map(Vec::len);
    let fields = attribute["M"].as_object().map(serde_json::Map::len);
    elements.or(fields).or_else(|| attribute["N"].as_str()?.parse().ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_additions_of_every_form_all_count() {
    const CLIENTS: usize = 6;
    const ROUNDS: usize = 5;
    let cluster = TestCluster::start_with_gateways().await;
    let nodes = [0, 1, 2].map(|node| http(&cluster, node));
    create(nodes[0]);
    create_lines(nodes[0]);
    for table in TABLES {
        let mut item = key(table, "shared");
        item["sum"] = json!({ "N": "0" });
        item["entries"] = json!({ "L": [] });
        item["fields"] = json!({ "M": {} });
        ask(nodes[0], "PutItem", &json!({ "TableName": table, "Item": item }));
        let add_in_every_form = |node, name: String| {
            for (expression, value) in [
                ("ADD added :v", json!({ "N": "1" })),
                ("SET sum = sum + :v", json!({ "N": "1" })),
                ("ADD skus :v", json!({ "SS": [name] })),
                ("SET entries = list_append(entries, :v)", json!({ "L": [{ "S": name }] })),
                (&format!("SET fields.{name} = :v"), json!({ "N": "1" })),
            ] {
                let request = update(table, "shared", expression, &json!({ ":v": value }));
                ask(node, "UpdateItem", &request);
            }
        };
        thread::scope(|scope| {
            for (client, node) in nodes.into_iter().cycle().take(CLIENTS).enumerate() {
                scope.spawn(move || {
                    (0..ROUNDS)
                        .for_each(|round| add_in_every_form(node, format!("c{client}r{round}")));
                });
            }
        });
        let item = get(nodes[1], table, "shared");
        for name in ["added", "sum", "skus", "entries", "fields"] {
            assert_eq!(count(&item[name]), Some(CLIENTS * ROUNDS), "{name} in {item}");
        }
    }
    a_batch_with_an_invalid_item_writes_nothing(nodes[0]);
}

fn a_batch_with_an_invalid_item_writes_nothing(node: SocketAddr) {
    let put = |item: Value| json!({ "PutRequest": { "Item": item } });
    let too_large = |table: &str, bytes: usize| {
        let mut item = key(table, "large");
        item["text"] = json!({ "S": "x".repeat(bytes) });
        put(item)
    };
    for (table, invalid) in [
        ("Lines", too_large("Lines", 9_000)),
        ("Products", too_large("Products", 2 << 20)),
        ("Products", put(key("Products", "valid"))),
        ("Products", put(json!({ "id": { "N": "1" } }))),
    ] {
        let mut items = json!({});
        for table in TABLES {
            items[table] = json!([put(key(table, "valid"))]);
        }
        items[table].as_array_mut().expect("requests").push(invalid);
        let (status, answer) = send(node, "BatchWriteItem", 1, &json!({ "RequestItems": items }));
        assert!(status == 400 && answer.to_string().contains("ValidationException"), "{answer}");
        assert_eq!(TABLES.map(|table| get(node, table, "valid")), [Value::Null, Value::Null]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_that_only_fallbacks_answer_removes_nothing() {
    let cluster = TestCluster::start_with(5, &[("http", "127.0.0.1:0")]).await;
    create(http(&cluster, 0));
    let expression = "ADD skus :sku SET n = if_not_exists(n, :zero) + :one, \
                      entries = list_append(if_not_exists(entries, :none), :entry)";
    let add = |node, sku: &str| {
        let values = json!({ ":sku": { "SS": [sku] }, ":entry": { "L": [{ "S": sku }] },
            ":none": { "L": [] }, ":zero": { "N": "0" }, ":one": { "N": "1" } });
        ask(http(&cluster, node), "UpdateItem", &update("Products", "ann", expression, &values));
    };
    for node in 0..5 {
        // Only after a complete listing does a gateway serve the table without its record's owners.
        ask(http(&cluster, node), "ListTables", &json!({}));
        add(node, &format!("sku{node}"));
    }
    let client = Client::connect([cluster.nodes.addresses()[0].to_string()]).await;
    let client = client.expect("a client");
    let records = client.list([], &Options::default().strict()).all().await.expect("a listing");
    let [record] = &records[..] else { panic!("{} records for one item", records.len()) };
    let directory = client.directory().expect("a layout");
    let owners = directory.owners_of("default", &record.key).expect("the bucket exists");
    let is_owner = |node: &usize| owners.iter().any(|of| of.name == NodeNumber(*node).to_string());
    let (owners, fallbacks): (Vec<_>, Vec<_>) = (0..5).partition(is_owner);
    assert_eq!(owners.len(), 3);
    for owner in &owners {
        cluster.kill(*owner).await;
    }
    add(fallbacks[0], "late");
    for owner in &owners {
        cluster.restart_and_wait(*owner).await;
    }
    run(&cluster, "wait");
    let item = get(http(&cluster, 0), "Products", "ann");
    assert_eq!(["skus", "entries", "n"].map(|name| count(&item[name])), [Some(6); 3], "{item}");
}
