//! Bad input to a live cluster: errors, exit codes, and that nothing is stored.

use cartwheel_campaign::cluster_api::Cluster;
use serde_json::Value;

use crate::{
    cluster::{TestCluster, add_id},
    command::cartwheel,
};

/// Arguments, their exit code, and words that the error must contain.
pub(crate) type Row<'a> = (&'a [&'a str], i32, &'a str);

/// How often a row is tried. If a node's answer comes too late the outcome is unknown, and the
/// refusal of the next node does not change that; nor does an earlier refusal count if the last
/// node is not reached in time.
const TRIES: usize = 5;

/// Runs the command with the arguments of each row against a node.
pub(crate) fn check(node: &str, rows: &[Row<'_>]) {
    for (arguments, code, word) in rows {
        let at = [*arguments, &["--node", node]].concat();
        let (mut exited, mut said) = cartwheel(&at);
        for _ in 1..TRIES {
            let is_late = exited == 2 || exited == 255 && said.contains("timed out after");
            if exited == *code || !is_late {
                break;
            }
            (exited, said) = cartwheel(&at);
        }
        assert_eq!(exited, *code, "{arguments:?} said:\n{said}");
        assert!(said.contains(word), "{arguments:?} does not say {word}:\n{said}");
    }
}

/// Runs a command that must succeed, and returns what it prints as JSON.
pub(crate) fn json(node: &str, arguments: &[&str]) -> Value {
    let (code, said) = cartwheel(&[arguments, &["--json", "--node", node]].concat());
    assert_eq!(code, 0, "{arguments:?} said:\n{said}");
    serde_json::from_str(&said).expect("--json prints JSON")
}

#[tokio::test]
async fn out_of_bounds_input_is_refused_and_stores_nothing() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let long = "k".repeat(1_025);
    let rows: &[Row<'_>] = &[
        (&["put", "", "v"], 1, "1 to 1024 bytes"),
        (&["put", &long, "v"], 1, "1025 bytes"),
        (&["put", "k", "v", "--bucket", "nowhere"], 1, "unknown bucket 'nowhere'"),
        (&["get", "k", "--bucket", "defualt"], 1, "did you mean 'default'?"),
        (&["cart", "show", "k", "--bucket", "cart"], 1, "did you mean 'carts'?"),
        (&["list", "--bucket", "cart"], 254, "did you mean 'carts'?"),
        (&["member", "leave", "N2"], 254, "did you mean 'n2'?"),
        (&["put", "k", "v", "--bucket", "Bad Name"], 254, "1 to 64"),
        (&["put", "k", "v", "--bucket", "carts"], 1, "kind cart"),
        (&["cart", "add", "k", "milk", "--bucket", "default"], 1, "kind register"),
        (&["cart", "add", "k", "milk", "0"], 1, "1 to 1000000"),
        (&["cart", "add", "k", "milk", "1000001"], 1, "1 to 1000000"),
        (&["cart", "add", "k", ""], 1, "sku"),
        (&["put", "k", "v", "-w", "4"], 1, "n = 3"),
        (&["put", "k", "v", "-w", "0"], 1, "n = 3"),
        (&["put", "k", "v", "-w", "1", "--strict"], 1, "at least 2"),
        (&["get", "k", "-r", "1", "--strict"], 1, "at least 2"),
        (&["put", "k", "v", "--context", "zz"], 254, "corrupt"),
        (&["put", "k", "v", "--context", "0102030405"], 254, "corrupt"),
        (&["cart", "change", "k", "--remove", "tea"], 254, "add_id"),
        (&["cart", "add", "k", "milk", "--again", "tea"], 254, "add_id"),
        (&["cart", "add", "k", "milk", "--attributes", "{size"], 254, "not JSON"),
        (&["cart", "add", "k", "milk", "--attributes", "9007199254740993"], 254, "as a string"),
        (&["cart", "change", "k"], 254, "--remove"),
        (&["cart", "change", "k", "--add", "milk=two"], 254, "SKU[=QUANTITY"),
        (&["put", "k", "v", "--bucket", "orders"], 254, "is atomic"),
        (&["delete", "k", "--bucket", "orders"], 254, "is atomic"),
        (&["put", "k", "v", "--if-absent"], 254, "is not atomic"),
        (&["put", "k", "v", "--bucket", "orders", "--if-version", "7"], 1, "at version 0"),
        (&["bucket", "create", "lists", "--kind", "cart", "-w", "1"], 1, "--accept-loss"),
        (&["reap", "--wait", "32d"], 254, "0s to 31d"),
        (&["record", "accept-loss", "default", "k", "--at", "n1"], 1, "not corrupt"),
        (&["record", "accept-loss", "default", "k", "--at", "n9"], 254, "unknown node 'n9'"),
        (&["record", "accept-loss", "nowhere", "k", "--at", "n1"], 1, "no bucket"),
    ];
    check(&node, rows);
    assert_eq!(json(&node, &["get", "k", "-r", "3"])["values"], Value::Array(Vec::new()));
    assert_eq!(json(&node, &["cart", "show", "k"])["items"], Value::Array(Vec::new()));
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn a_context_of_another_key_is_refused_and_the_value_stays() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    json(&node, &["put", "one", "1"]);
    json(&node, &["put", "two", "2"]);
    let read = json(&node, &["get", "one"]);
    let foreign = read["context"].as_str().expect("a context");
    let mut corrupt = foreign.to_owned();
    let last = if corrupt.ends_with('0') { "1" } else { "0" };
    corrupt.replace_range(corrupt.len() - 1.., last);
    let rows: &[Row<'_>] = &[
        (&["put", "two", "3", "--context", foreign], 1, "another cluster, bucket or key"),
        (&["delete", "two", "--context", foreign], 1, "another cluster, bucket or key"),
        (&["put", "one", "3", "--context", &corrupt], 254, "corrupt"),
    ];
    check(&node, rows);
    assert_eq!(json(&node, &["get", "two"])["values"], serde_json::json!(["2"]));
    assert_eq!(json(&node, &["get", "one"])["values"], serde_json::json!(["1"]));
    json(&node, &["put", "one", "3", "--context", foreign]);
    assert_eq!(json(&node, &["get", "one"])["values"], serde_json::json!(["3"]));
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn too_few_slots_in_time_is_an_unknown_outcome_that_says_how_many() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    cluster.kill(1).await;
    cluster.kill(2).await;
    let at = ["put", "k", "v", "-w", "2", "--timeout", "700ms", "--node", &node];
    let (code, said) = cartwheel(&at);
    assert_eq!(code, 2, "{said}");
    assert!(said.contains("unknown") && said.contains("of 2"), "{said}");
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster.nodes.ready().await.expect("all nodes answer again");
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn below_the_reserve_of_free_space_writes_are_refused_and_reads_go_on() {
    // No disk is as large as this reserve: all nodes are short from the start.
    let reserve = [("free-space-reserve", "1PiB")];
    let cluster = TestCluster::start_with(3, &reserve).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let id = add_id();
    let rows: &[&[&str]] =
        &[&["put", "k", "v"], &["put", "k", "v", "--strict"], &["cart", "add", "k", "milk"]];
    let rows: Vec<Row<'_>> = rows.iter().map(|row| (&row[..], 1, "short of space")).collect();
    check(&node, &rows);
    for row in [&["delete", "k"][..], &["cart", "change", "k", "--remove", &id]] {
        let (code, said) = cartwheel(&[row, &["--node", &node]].concat());
        assert_eq!(code, 0, "{said}");
    }
    assert_eq!(json(&node, &["get", "k", "-r", "3"])["values"], Value::Array(Vec::new()));
    assert_eq!(json(&node, &["cart", "show", "k"])["items"], Value::Array(Vec::new()));
    let (code, said) = cartwheel(&["status", "--verbose", "--node", &node]);
    assert!(code == 1 && said.contains("1  short-of-space"), "{said}");
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn stored_control_characters_are_escaped() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let text = "a\u{1b}[2J\r\u{9b}\nforged";
    json(&node, &["put", "k", text, "-w", "3"]);
    json(&node, &["cart", "add", "k", text, "-w", "3"]);
    for command in ["get k", "get k --json", "cart show k"] {
        let said = cluster.run(command);
        assert!(said.contains(r"a\u001b[2J"), "{said:?}");
        assert!(!said.replace('\n', "").contains(char::is_control), "{said:?}");
    }
    assert!(!cluster.run("cart show k").contains("\nforged"));
    assert_eq!(json(&node, &["get", "k"])["values"][0], text);
    assert_eq!(cluster.run("get k --raw"), text);
    cluster.nodes.stop().await;
}
