//! Tables and access keys (rule G4): changes reach every node, and deletions wait for absent nodes.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::{
    access::key,
    bootstrap::until,
    cluster::TestCluster,
    command::cartwheel,
    dynamodb::{exchange, http, post, schema, succeed},
    running::eventually,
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
