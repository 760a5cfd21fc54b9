//! Garbage collection of tombstones and deleted buckets, by `cartwheel reap` and on a schedule.

use serde_json::Value;

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    refusals::{Row, check},
    running::eventually,
};

fn records(said: &Value) -> u64 {
    said["freed"]["records"].as_u64().unwrap_or_else(|| panic!("no records in {said}"))
}

/// Has all nodes reap, and returns the number of records that this freed.
fn reaped(node: &str, arguments: &[&str]) -> u64 {
    let (code, said) = cartwheel(&[&["reap", "--json", "--node", node], arguments].concat());
    assert_eq!(code, 0, "{said}");
    records(&serde_json::from_str(&said).expect("a report"))
}

#[tokio::test]
#[ignore = "slow: waits for reaps"]
async fn tombstones_are_reaped_unless_a_node_is_down() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let strictly = ["--strict", "-w", "3", "--node", node.as_str()];
    for arguments in [&["cart", "add", "ann", "milk"][..], &["cart", "remove", "ann", "milk"]] {
        let (code, said) = cartwheel(&[arguments, &strictly].concat());
        assert_eq!(code, 0, "{arguments:?} said:\n{said}");
    }
    let rows: &[Row<'_>] = &[
        (&["reap", "--at", "n9"], 254, "unknown node 'n9'; expected one of n1, n2, n3"),
        (&["reap", "--older-than", "long"], 254, "--older-than"),
    ];
    check(&node, rows);

    assert_eq!(reaped(&node, &[]), 0, "nothing is older than a day");
    let mut freed = 0;
    for _ in 0..10 {
        // The first run learns which runs of the nodes go on, and may give up pages for the
        // next one.
        freed += reaped(&node, &["--older-than", "0s"]);
        if freed > 0 {
            break;
        }
    }
    assert_eq!(freed, 3, "the cart is gone from each owner");
    let log = cluster.read_log(0);
    let mut views = log.lines().filter_map(|line| line.split_once(" view=v"));
    assert!(views.all(|(_, id)| id.matches('.').count() < 2), "a view bump is logged:\n{log}");
    let (code, said) = cartwheel(&["reap", "--show", "--node", &node]);
    assert!(code == 0 && said.contains("n3: done"), "{said}");

    cluster.kill(2).await;
    // The first command leaves a run behind that waits for n3, and the second outlasts it.
    let (code, said) = cartwheel(&["reap", "--wait", "0s", "--node", &node]);
    assert_ne!(code, 0, "{said}");
    let (code, said) = cartwheel(&["reap", "--node", &node]);
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("n3 is unreachable"), "it does not name n3:\n{said}");
    // Of the dead node alone: no other one can have noticed for it.
    let (code, said) = cartwheel(&["reap", "--at", "n3", "--node", &node]);
    assert!(code == 1 && said.contains("stopped at n3: n3 is unreachable"), "{code}: {said}");
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: waits for reaps"]
async fn nodes_reap_their_shares_on_a_schedule() {
    const KEYS: u64 = 12;
    let cluster = TestCluster::start_with(3, &[("reap-every", "1s")]).await;
    for key in 0..KEYS {
        cluster.run(&format!("put key-{key} value --strict -w 3"));
        cluster.run(&format!("delete key-{key} --strict"));
    }
    eventually("every copy of the tombstones is reaped", || {
        let shown: Value = serde_json::from_str(&cluster.run("reap --show --json")).expect("JSON");
        let nodes = shown.as_array().expect("nodes").iter();
        let freed = nodes.filter_map(|node| node["reaping"]["freed"]["records"].as_u64());
        freed.sum::<u64>() >= 3 * KEYS
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_is_listed_in_pages_deleted_and_purged() {
    let cluster = TestCluster::start(3).await;
    cluster.run("bucket create notes");
    cluster.run("wait");
    cluster.run("put kept yes");
    ["a", "b", "c"]
        .iter()
        .for_each(|key| drop(cluster.run(&format!("put {key} v --bucket notes"))));
    let all = cluster.run("list --bucket notes");
    let all: Vec<&str> = all.lines().collect();
    let page = cluster.run(&format!("list --bucket notes --limit 1 --after {}", all[0]));
    assert!(all.len() == 3 && page.starts_with(all[1]) && page.contains("more keys"), "{page}");
    cluster.run("bucket delete notes --with-all-keys");
    cluster.run("wait");
    assert!(!cluster.run("bucket list").contains("notes"));
    cluster.run("reap");
    let freed = cluster.run("reap --show");
    assert_eq!(freed.matches("freed 3 records").count(), 3, "three keys at each owner: {freed}");
    assert!(cluster.run("get kept").contains("yes"));
}
