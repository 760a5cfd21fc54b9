//! Tables and access keys (rule G4): changes reach every node, deletions wait for absent nodes, and
//! a backup restores both.

use std::net::SocketAddr;

use cartwheel_client::Client;
use serde_json::{Value, json};

use crate::{
    access::key,
    bootstrap::until,
    cluster::TestCluster,
    command::cartwheel,
    dynamodb::{ask, exchange, http, post, schema, send, succeed},
    running::{MAX_WAIT, eventually},
};

/// Sends a request with an access key, and returns the status and the answer.
fn call(to: SocketAddr, who: &(String, String), operation: &str, request: &Value) -> (u16, Value) {
    post(to, operation, &format!("authorization: Bearer {}.{}", who.0, who.1), request)
}

/// Returns the status of a `GET` with an access key.
fn get(to: SocketAddr, (id, secret): &(String, String), path: &str) -> u16 {
    let head = format!("GET {path} HTTP/1.1\r\nhost: {to}\r\nconnection: close");
    exchange(to, &format!("{head}\r\nauthorization: Bearer {id}.{secret}\r\n\r\n")).0
}

fn assert_refused((_, answer): (u16, Value), expected: &str) {
    assert!(answer.to_string().contains(expected), "expected {expected}: {answer}");
}

fn time_to_live(attribute: &str) -> Value {
    let wanted = json!({ "Enabled": true, "AttributeName": attribute });
    json!({ "TableName": "Orders", "TimeToLiveSpecification": wanted })
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_wait_for_an_absent_node_and_a_node_that_is_cut_off_remembers() {
    let options = [("http", "127.0.0.1:0"), ("require-keys", "true")];
    let cluster = TestCluster::start_with(3, &options).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let admin = key(&node, &["--right", "admin"]);
    let leaked = key(&node, &[]);
    let at =
        |node, operation, request: &Value| call(http(&cluster, node), &admin, operation, request);
    let ok = |node, operation, request: &Value| succeed(operation, || at(node, operation, request));
    let orders = json!({ "TableName": "Orders" });
    let item = json!({ "id": { "S": "o1" } });
    let put = json!({ "TableName": "Orders", "Item": item });
    let read = json!({ "TableName": "Orders", "Key": item, "ConsistentRead": true });
    ok(0, "CreateTable", &schema("Orders"));
    // The listing completes the third node's memory, from which it then serves table and key.
    assert_eq!(ok(2, "ListTables", &json!({}))["TableNames"], json!(["Orders"]));
    assert_eq!(call(http(&cluster, 2), &leaked, "PutItem", &put).0, 200);

    cluster.kill(2).await;
    ok(0, "DeleteTable", &orders);
    assert_eq!(ok(1, "DescribeTable", &orders)["Table"]["TableStatus"], "DELETING");
    assert_refused(at(1, "PutItem", &put), "ResourceNotFoundException");
    assert_refused(at(1, "CreateTable", &schema("Orders")), "is being deleted");
    until(&["status", "--node", &node], "revocation waits for n3");
    let revoke = ["access-key", "revoke", &leaked.0, "--node", &node];
    let (code, said) = cartwheel(&revoke);
    assert!(code == 2 && said.contains("not confirmed by n3,"), "{code}: {said}");
    assert_eq!(get(http(&cluster, 1), &leaked, "/metrics"), 401);

    // Neither the request nor the command is still there to complete its deletion.
    cluster.restart_and_wait(2).await;
    eventually("the name is free", || at(1, "CreateTable", &schema("Orders")).0 == 200);
    assert_eq!(ok(2, "GetItem", &read), json!({}), "the new table is empty");
    ok(2, "PutItem", &put);
    assert_eq!(ok(0, "GetItem", &read)["Item"], item, "the write went to the new table");
    let list = ["access-key", "list", "--node", &node];
    eventually("the key is gone", || {
        let (code, said) = cartwheel(&list);
        code == 0 && !said.contains(&leaked.0)
    });
    assert_eq!(cartwheel(&revoke).0, 0);
    until(&["status", "--node", &node], "healthy: all 3");

    assert_eq!(get(http(&cluster, 0), &admin, "/v1/buckets/system/keys/table%2FOrders"), 403);
    for change in [&["set", "system", "-w", "1"][..], &["delete", "system", "--with-all-keys"]] {
        let (code, said) = cartwheel(&[&["bucket"], change, &["--node", &node]].concat());
        assert!(code != 0 && said.contains("is reserved"), "{code}: {said}");
    }

    for node in 0..3 {
        cluster.kill(node).await;
    }
    cluster.restart_and_wait(2).await;
    assert_eq!(get(http(&cluster, 2), &admin, "/metrics"), 200, "the file has the key");
    assert_eq!(get(http(&cluster, 2), &leaked, "/metrics"), 401, "the file has the revocation");
    assert_refused(at(2, "CreateTable", &schema("Orders")), "already exists");
    let unknown = json!({ "TableName": "Other", "Key": item });
    assert_eq!(at(2, "GetItem", &unknown).0, 500, "only a quorum knows that there is none");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_left_uses_no_deleted_table_and_no_revoked_key() {
    let options = [("http", "127.0.0.1:0"), ("require-keys", "true")];
    let cluster = TestCluster::start_with(4, &options).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let run = |command: &[&str]| {
        let (code, said) = cartwheel(&[command, &["--node", &node]].concat());
        assert_eq!(code, 0, "{command:?}: {said}");
        said
    };
    let admin = key(&node, &["--right", "admin"]);
    let leaked = key(&node, &[]);
    let ok = |node, operation, request: &Value| {
        succeed(operation, || call(http(&cluster, node), &admin, operation, request))
    };
    ok(0, "CreateTable", &schema("Orders"));
    // The listing completes the fourth node's memory.
    ok(3, "ListTables", &json!({}));

    // Nobody asks a forgotten node to confirm, and its next refresh may be seconds away.
    run(&["member", "leave", "n4"]);
    run(&["wait", "--timeout", "60s"]);
    run(&["access-key", "revoke", &leaked.0, "--timeout", "60s"]);
    ok(0, "DeleteTable", &json!({ "TableName": "Orders" }));
    // The name stays taken until the deletion is confirmed. An attempt that timed out may count.
    eventually("the table exists again", || {
        let (status, answer) = call(http(&cluster, 0), &admin, "CreateTable", &schema("Orders"));
        status == 200 || answer.to_string().contains("already exists")
    });

    let item = json!({ "id": { "S": "o1" } });
    let put = json!({ "TableName": "Orders", "Item": item });
    ok(3, "PutItem", &put);
    let read = json!({ "TableName": "Orders", "Key": item, "ConsistentRead": true });
    assert_eq!(ok(0, "GetItem", &read)["Item"], item, "the write went to the new table");
    assert_refused(call(http(&cluster, 3), &leaked, "PutItem", &put), "access key is not valid");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: creates and restores many tables"]
async fn tables_are_not_limited_together_and_a_backup_restores_them() {
    let old = TestCluster::start_with_gateways().await;
    let [first, second] = [0, 1].map(|node| http(&old, node));
    let orders = json!({ "TableName": "Orders" });
    let id_of = |created: Value| created["TableDescription"]["TableId"].clone();
    let deleted = id_of(ask(first, "CreateTable", &schema("Orders")));
    ask(first, "DeleteTable", &orders);
    assert_ne!(id_of(ask(second, "CreateTable", &schema("Orders"))), deleted);
    for attribute in ["until", "expires"] {
        ask(first, "UpdateTimeToLive", &time_to_live(attribute));
        let described = ask(second, "DescribeTimeToLive", &orders);
        assert_eq!(described["TimeToLiveDescription"]["AttributeName"], attribute);
    }
    assert_refused(send(first, "UpdateTimeToLive", 1, &time_to_live(&"x".repeat(256))), "1 to 255");
    let item = json!({ "id": { "S": "o1" } });
    ask(second, "PutItem", &json!({ "TableName": "Orders", "Item": item }));

    // Together these definitions exceed 1 MiB, the size of the largest record.
    let tag = |n| json!({ "Key": format!("{n:é>128}"), "Value": "é".repeat(256) });
    for number in 0..28 {
        let mut table = schema(&format!("Large{number}"));
        table["Tags"] = (0..50).map(tag).collect();
        ask(first, "CreateTable", &table);
    }

    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup").display().to_string();
    let from = old.nodes.addresses()[0].to_string();
    let (id, _) = key(&from, &[]);
    let (code, said) = cartwheel(&["backup", "--to", &backup, "--node", &from]);
    assert_eq!(code, 0, "{said}");
    let exposed = ["restore", &backup, "--bucket", "system", "--as", "open", "--node", &from];
    let (code, said) = cartwheel(&exposed);
    assert!(code == 1 && said.contains("system is reserved"), "{code}: {said}");
    old.nodes.stop().await;

    let new = TestCluster::start_with_gateways().await;
    let into = new.nodes.addresses()[0].to_string();
    let read = json!({ "TableName": "Orders", "Key": item, "ConsistentRead": true });
    assert_refused(send(http(&new, 1), "GetItem", 1, &read), "ResourceNotFoundException");
    assert_refused(send(http(&new, 1), "DeleteTable", 1, &orders), "ResourceNotFoundException");
    for command in [&["restore", &backup, "--with-access-keys"][..], &["sweep"]] {
        let (code, said) = cartwheel(&[command, &["--node", &into]].concat());
        assert_eq!(code, 0, "{said}");
    }
    assert_eq!(ask(http(&new, 1), "GetItem", &read)["Item"], item);
    let (_, said) = cartwheel(&["access-key", "list", "--node", &into]);
    assert!(said.contains(&id), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_that_is_created_while_a_restore_begins_is_not_merged_with_the_restored_one() {
    let old = TestCluster::start_with_gateways().await;
    ask(http(&old, 0), "CreateTable", &schema("Orders"));
    crate::sort_keys::run(&old, "put colour red");
    let dir = tempfile::tempdir().expect("a directory");
    let backup = dir.path().join("backup").display().to_string();
    let from = old.nodes.addresses()[0].to_string();
    let (code, said) = cartwheel(&["backup", "--to", &backup, "--node", &from]);
    assert_eq!(code, 0, "{said}");
    old.nodes.stop().await;

    let new = TestCluster::start_with_gateways().await;
    let gateway = http(&new, 0);
    ask(gateway, "ListTables", &json!({}));
    let into = new.nodes.addresses()[0].to_string();
    let client = Client::connect([into.clone()]).await.expect("the node answers");
    let restore = std::thread::spawn(move || cartwheel(&["restore", &backup, "--node", &into]));
    // Once its change is staged, the restore has found the name free, but not reserved it.
    while !restore.is_finished()
        && client.members(MAX_WAIT).await.expect("the node answers").staged.is_empty()
    {}
    let (status, answer) = send(gateway, "CreateTable", 1, &schema("Orders"));
    let (code, said) = restore.join().expect("the command ends");
    let is_refused = code == 1 && said.contains("table Orders already exists");
    assert!(is_refused || (code == 0 && status != 200), "{code}: {said}; {answer}");
    crate::sort_keys::run(&new, "restore --abort");
    let buckets = client.refresh().await.expect("the node answers").buckets.clone();
    assert!(buckets.iter().all(|bucket| !bucket.is_closed()), "{buckets:?}");
}
