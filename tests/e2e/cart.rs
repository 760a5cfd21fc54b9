//! `cartwheel cart`: lines, settings, sessions, and degraded reads, also those of `delete`.

use cartwheel_campaign::cluster_api::Cluster;
use serde_json::{Value, json};

use crate::{
    access::{mode, public_file},
    cluster::TestCluster,
    refusals::{check, json},
};

const MEDIUM: &str = r#"{"size":"M"}"#;

fn quantities(node: &str) -> Vec<Value> {
    let shown = json(node, &["cart", "show", "ann", "-r", "3"]);
    let lines = shown["items"].as_array().expect("a list of lines");
    lines.iter().map(|line| line["quantity"].clone()).collect()
}

/// Returns a key of `bucket` whose first owner is the node `owner`.
async fn key_owned_by(cluster: &TestCluster, bucket: &str, owner: usize) -> String {
    for key in (0..1_000).map(|number| format!("k{number}")) {
        if cluster.nodes.owners(bucket, &key).await.expect("owners")[0].0 == owner {
            return key;
        }
    }
    panic!("node {owner} owns no key");
}

#[tokio::test]
async fn lines_are_added_set_removed_and_cleared() {
    let cluster = TestCluster::start(3).await;
    let node = &cluster.nodes.addresses()[0].to_string();
    let shirt = format!("shirt=4={MEDIUM}");
    let add = ["cart", "change", "ann", "--add", "milk=2", "--add", "shirt", "--add", &shirt];
    let added = json(node, &add);
    assert_eq!(quantities(node), [2, 1, 4]);

    let seen = added["add_ids"][0].as_str().expect("an add_id");
    json(node, &["cart", "set", "ann", "milk", "3", "--seen", seen]);
    json(node, &["cart", "set", "ann", "milk", "3", "--seen", seen]);
    assert_eq!(quantities(node), [3, 1, 4], "concurrent settings do not add up");
    json(node, &["cart", "set", "ann", "milk", "1"]);
    json(node, &["cart", "set", "ann", "shirt", "2", "--attributes", r#"{"size": "M"}"#]);
    assert_eq!(quantities(node), [1, 1, 2], "every spelling names the same line");
    json(node, &["cart", "remove", "ann", "shirt", "--attributes", r#" {"size":"\u004d"}"#]);
    assert_eq!(quantities(node), [1, 1]);
    json(node, &["cart", "clear", "ann"]);
    assert_eq!(quantities(node), [0; 0]);
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn degraded_read_says_so_and_no_removal_after_it_reports_success() {
    // The only owner has the cart, so the only fallback answers without it.
    let cluster = TestCluster::start(2).await;
    cluster.run("bucket create single --kind cart -n 1 --accept-loss");
    cluster.run("bucket create plain -n 1");
    cluster.run("wait");
    let owner = cluster.nodes.owners("single", "ann").await.expect("owners")[0].0;
    let node = &cluster.nodes.addresses()[1 - owner].to_string();
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("token").display().to_string();
    let session = ["--bucket", "single", "--session", &file];
    public_file(file.as_ref());
    json(node, &[&["cart", "add", "ann", "milk"], &session[..]].concat());
    assert_eq!(mode(file.as_ref()), 0o600);
    let saved = std::fs::read_to_string(&file).expect("a token");
    std::fs::write(&file, format!("\u{feff}{}\r\n", saved.trim())).expect("it is written");
    let key = key_owned_by(&cluster, "plain", owner).await;
    json(node, &["put", &key, "old", "--bucket", "plain"]);
    cluster.kill(owner).await;

    let shown = json(node, &[&["cart", "show", "ann"], &session[..]].concat());
    assert_eq!((&shown["degraded"], &shown["owners"]), (&json!(true), &json!(0)));
    assert_eq!(shown["items"][0]["additions"][0]["from_session"], true, "{shown}");
    check(
        node,
        &[
            (&["cart", "show", "ann", "--bucket", "single"], 0, "read was degraded"),
            (&["cart", "remove", "ann", "milk", "--bucket", "single"], 2, "nothing was removed"),
            (&[&["cart", "show", "bob"], &session[..]].concat(), 254, "a file for each cart"),
        ],
    );

    // The fallback stores the setting, but the owner's addition still counts.
    let set = ["cart", "set", "ann", "milk", "3", "--bucket", "single"];
    let clear = [&["cart", "clear", "ann"], &session[..]].concat();
    let token = || std::fs::read_to_string(&file).expect("a token");
    let before = token();
    check(node, &[(&set, 2, "may remain"), (&clear, 2, "may remain")]);
    assert_ne!(token(), before, "the session keeps the acknowledged removal");

    let delete = ["delete", &key, "--bucket", "plain"];
    check(node, &[(&delete, 2, "nothing was deleted")]);
    json(node, &["put", &key, "new", "--bucket", "plain"]);
    check(node, &[(&delete, 2, "only the values found were deleted")]);
    check(node, &[(&["get", &key, "--bucket", "plain"], 0, "no value")]);
    cluster.nodes.stop().await;
}
