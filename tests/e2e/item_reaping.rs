//! Garbage collection of DynamoDB items: the schedule, and retries that a cancellation hides.

use std::time::Instant;

use cartwheel_client::{AddId, Client, Options};
use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    dynamodb::{ask, create, http, schema, seconds_ago},
    running::{MAX_WAIT, eventually},
    sort_keys::{create_lines, run},
};

#[tokio::test(flavor = "multi_thread")]
async fn nodes_sweep_and_then_reap_their_shares_on_a_schedule() {
    const ITEMS: u64 = 12;
    let cluster = TestCluster::start_with_gateways_and(&[("reap-every", "1s")]).await;
    let node = http(&cluster, 0);
    create(node);
    let expires = json!({ "TableName": "Products",
        "TimeToLiveSpecification": { "Enabled": true, "AttributeName": "until" } });
    ask(node, "UpdateTimeToLive", &expires);
    for id in 0..ITEMS {
        let until = seconds_ago(7_200).to_string();
        let item = json!({ "id": { "S": id.to_string() }, "until": { "N": until } });
        ask(node, "PutItem", &json!({ "TableName": "Products", "Item": item }));
    }
    eventually("every copy of the expired items is reaped", || {
        let shown: Value =
            serde_json::from_str(&run(&cluster, "reap --show --json")).expect("JSON");
        let nodes = shown.as_array().expect("nodes").iter();
        let freed = nodes.filter_map(|node| node["reaping"]["freed"]["records"].as_u64());
        freed.sum::<u64>() >= 3 * ITEMS
    });
    assert_eq!(run(&cluster, "list --bucket default").trim(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn reap_does_not_revive_a_deleted_item_through_a_late_retry() {
    let cluster = TestCluster::start_with_gateways().await;
    let node = http(&cluster, 0);
    let address = cluster.nodes.addresses()[0].to_string();
    create_lines(node);
    let key = |line: &str| json!({ "id": { "S": "ann" }, "line": { "N": line } });
    let request = |field: &str, line| json!({ "TableName": "Lines", field: key(line) });
    ask(node, "PutItem", &request("Item", "1"));

    let client = Client::connect([address.clone()]).await.expect("a client");
    let options = Options::bucket("carts").strict().with_timeout(MAX_WAIT);
    let listed = client.list([], &options).all().await.expect("a listing");
    let cart = client.cart_with(listed[0].key.clone(), options);
    let mut retry = cart.show().await.expect("the cart").items[0].additions[0].clone();
    retry.add_id = AddId(retry.add_id.0 + (1 << 80));

    ask(node, "PutItem", &request("Item", "2"));
    for line in ["1", "2"] {
        ask(node, "DeleteItem", &request("Key", line));
    }
    // A second attempt of the first write, made a millisecond later, arrives only now.
    cart.change(&[], &[retry]).await.expect("the retry is stored");
    let began = Instant::now();
    // Two entries and two deletions.
    while cart.show().await.expect("the cart").cancelled.len() == 4 {
        let (_, said) = cartwheel(&["reap", "--older-than", "0s", "--node", &address]);
        assert!(began.elapsed() < MAX_WAIT, "nothing is reaped: {said}");
    }
    assert_eq!(ask(node, "GetItem", &request("Key", "1")).get("Item"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_and_sweeps_skip_an_undecodable_record() {
    let cluster = TestCluster::start_with_gateways_and(&[("atomic-prefix", "Locks")]).await;
    let node = http(&cluster, 0);
    for table in ["Products", "Locks"] {
        let created = ask(node, "CreateTable", &schema(table));
        let id = created["TableDescription"]["TableId"].as_str().expect("an id").replace('-', "");
        ask(node, "PutItem", &json!({ "TableName": table, "Item": { "id": { "S": "milk" } } }));
        run(&cluster, &format!("put --key-hex ff{id}61 junk"));
        assert_eq!(ask(node, "Scan", &json!({ "TableName": table }))["Count"], 1, "{table}");
    }
    assert!(run(&cluster, "sweep").contains("skipped 2 undecodable records"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for a barrier to time out"]
async fn sweep_keeps_expired_items_while_an_absent_node_may_hold_a_renewal() {
    let cluster = TestCluster::start_with_gateways().await;
    let node = http(&cluster, 0);
    create(node);
    let expires = json!({ "TableName": "Products",
        "TimeToLiveSpecification": { "Enabled": true, "AttributeName": "until" } });
    ask(node, "UpdateTimeToLive", &expires);
    let item = json!({ "id": { "S": "milk" }, "until": { "N": seconds_ago(7_200).to_string() } });
    ask(node, "PutItem", &json!({ "TableName": "Products", "Item": item }));
    cluster.kill(2).await;
    let address = cluster.nodes.addresses()[0].to_string();
    eventually("a sweep gives up on its barrier", || {
        let (code, said) = cartwheel(&["sweep", "--timeout", "1s", "--node", &address]);
        assert_ne!(code, 0, "{said}");
        said.contains("were kept")
    });
    assert!(run(&cluster, "list --bucket default").contains("milk"));
}
