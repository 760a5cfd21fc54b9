//! Commands that change members and buckets: plans, changes that are followed until they are done,
//! and bad input.

use std::time::{Duration, Instant};

use cartwheel_campaign::fault::{NodeNumber, ZoneNumber};
use cartwheel_client::{
    NodeId, NodeReport,
    members::{Command, NewChange},
};
use cartwheel_protocol::bucket::{Bucket, BucketName, Kind};
use serde_json::{Value, json};

use crate::{
    cluster::TestCluster,
    command::cartwheel,
    refusals::{Row, check, json},
    running::{MAX_WAIT, Running, poll},
};

/// Runs a command that must succeed, and returns its output.
fn done(node: &str, arguments: &[&str]) -> String {
    let (code, said) = cartwheel(&[arguments, &["--node", node]].concat());
    assert_eq!(code, 0, "{arguments:?} said:\n{said}");
    said
}

/// A field of a member, as `ring` shows it; null if the member is not listed.
fn ring_field(node: &str, name: &str, field: &str) -> Value {
    let ring = json(node, &["ring"]);
    let members = ring["members"].as_array().expect("members");
    let member = members.iter().find(|member| member["name"] == name);
    member.map_or(Value::Null, |member| member[field].clone())
}

/// Reads a value until it is as expected, and returns it. A change is done when one node has the
/// new layout, and the asked node may be the last to follow.
async fn until(
    what: &str,
    read: impl Fn() -> Value,
    is_expected: impl Fn(&Value) -> bool,
) -> Value {
    poll(MAX_WAIT, what, async || read(), is_expected).await
}

#[tokio::test]
async fn member_list_plan_weight_and_leave() {
    let cluster = TestCluster::start(4).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let names = ["n1", "n2", "n3", "n4"];
    let all_up = |list: &Value| {
        let nodes = list["nodes"].as_array().expect("nodes");
        nodes.iter().all(|row| row["status"] == "up")
    };
    let list = until("all are up", || json(&node, &["member", "list"]), all_up).await;
    let nodes = list["nodes"].as_array().expect("nodes");
    let mut listed: Vec<_> = nodes.iter().filter_map(|row| row["name"].as_str()).collect();
    listed.sort_unstable();
    assert_eq!(listed, names);

    done(&node, &["cart", "add", "ann", "milk"]);
    let fits = |receiver: &Value| {
        receiver["live_bytes"].as_u64() > Some(0) && receiver["disk"]["spare_bytes"].is_u64()
    };
    // Three nodes own the cart, so one of any two would send it to the fourth.
    let plans =
        || Value::from_iter(["n1", "n2"].map(|n| json(&node, &["member", "leave", n, "--plan"])));
    let moves_cart = |plans: &Value| (0..2).any(|at| fits(&plans[at]["receivers"][0]));
    until("a plan names the receiver of the cart", plans, moves_cart).await;
    let plan = json(&node, &["member", "weight", "n2", "2", "--plan"]);
    let size = &plan["sizes"][0];
    assert!(size["moves"].as_u64() > Some(0), "{plan}");
    assert_eq!(json(&node, &["ring"])["layout"], 1, "a plan changes nothing");

    done(&node, &["member", "weight", "n2", "2"]);
    until("n2 weighs 2", || ring_field(&node, "n2", "weight"), |weight| *weight == 2).await;
    assert!(ring_field(&node, "n2", "slots").as_u64() > ring_field(&node, "n3", "slots").as_u64());
    // With W = 3, the quorum check would refuse the second departure below.
    done(&node, &["bucket", "set", "catalogue", "-w", "2", "--accept-loss"]);
    done(&node, &["member", "leave", "n4"]);
    let are_three = |ring: &Value| ring["members"].as_array().map(Vec::len) == Some(3);
    let ring = until("three members are left", || json(&node, &["ring"]), are_three).await;
    assert_eq!(json(&node, &["cart", "show", "ann"])["items"][0]["sku"], "milk");
    assert_eq!(json(&node, &["wait", "--timeout", "60s"])["quiet"], true);

    let rows: &[Row<'_>] = &[
        (&["member", "leave", "n9"], 254, "unknown node 'n9'; expected one of n1, n2, n3"),
        (&["member", "weight", "n2", "0"], 1, "expected 1 to 1000000"),
        (&["member", "weight", "n2", "heavy"], 254, "invalid digit"),
        (&["member", "withdraw", "abc"], 254, "no change with id abc"),
        (&["member", "zone", "n1", ""], 254, "zone"),
        (&["member", "leave", "n3"], 1, "will have only 2 replicas (needs --force)"),
        (&["member", "remove", "n3", "--plan"], 0, "will have only 2 replicas"),
    ];
    check(&node, rows);
    assert_eq!(json(&node, &["ring"])["layout"], ring["layout"], "nothing was changed");
    cluster.nodes.stop().await;
}

/// Starts a node that knows the cluster and is no member, and waits until every member knows it.
async fn newcomer(cluster: &TestCluster, number: usize) {
    let place = NodeNumber(number - 1);
    let zone = ZoneNumber(0);
    cluster.nodes.start_fresh(place, zone, false).await.expect("it starts");
    let name = format!("n{number}");
    let client = cluster.client().await;
    let survey = async || client.survey(MAX_WAIT).await.expect("a node lists the others");
    let knows = |report: &NodeReport| {
        let members = report.members.as_ref();
        members.is_ok_and(|members| members.rows.iter().any(|row| row.name == name))
    };
    poll(MAX_WAIT, &format!("all know {name}"), survey, |reports| reports.iter().all(knows)).await;
}

/// The number of former members that the layout lists as draining.
fn draining(node: &str) -> Value {
    let list = json(node, &["member", "list"]);
    json!(list["view"]["draining"].as_array().map_or(0, Vec::len))
}

#[tokio::test]
#[ignore = "slow: changes the members of a live cluster many times"]
async fn newcomers_join_and_replace_and_the_dead_are_removed_and_forgotten() {
    let cluster = TestCluster::start(4).await;
    let node = cluster.nodes.addresses()[0].to_string();
    done(&node, &["cart", "add", "ann", "milk"]);
    newcomer(&cluster, 5).await;
    let plan = json(&node, &["member", "join", "n5", "--plan"]);
    let nodes = plan["sizes"][0]["nodes"].as_array().expect("nodes").iter();
    let gets = nodes.map(|row| row["gets"].as_array().map_or(0, Vec::len)).sum::<usize>();
    assert_eq!(plan["sizes"][0]["moves"], gets, "the plan names what moves: {plan}");
    done(&node, &["member", "join", "n5"]);
    let has_some = |slots: &Value| slots.as_u64() > Some(0);
    until("n5 has slots", || ring_field(&node, "n5", "slots"), has_some).await;

    newcomer(&cluster, 6).await;
    cluster.kill(1).await;
    let seats = ring_field(&node, "n2", "slots");
    assert!(seats.as_u64() > Some(0), "{seats}");
    done(&node, &["member", "replace", "n2", "n6"]);
    until("n6 has n2's seat", || ring_field(&node, "n6", "slots"), |slots| *slots == seats).await;
    let only_copy = "n2 drains: it may hold the only copy of something";
    until(only_copy, || draining(&node), |count| *count == 1).await;
    let lost = "writes that only n2 has will be lost (needs --accept-loss)";
    check(&node, &[(&["member", "forget", "n2"], 1, lost)]);
    done(&node, &["member", "forget", "n2", "--accept-loss"]);
    until("n2 is given up", || draining(&node), |count| *count == 0).await;

    cluster.kill(2).await;
    done(&node, &["member", "remove", "n3"]);
    done(&node, &["member", "forget", "n3", "--accept-loss"]);
    done(&node, &["member", "zone", "n4", "z2"]);
    until("n4 is in z2", || ring_field(&node, "n4", "zone"), |zone| *zone == "z2").await;
    let said = done(&node, &["status", "--verbose"]);
    assert!(said.contains("2 zones"), "status says how many zones hold a partition:\n{said}");
    assert_eq!(json(&node, &["wait", "--timeout", "60s"])["quiet"], true);
    assert_eq!(json(&node, &["cart", "show", "ann"])["items"][0]["sku"], "milk");

    let rows: &[Row<'_>] = &[
        (&["member", "join", "n9"], 254, "unknown node 'n9'"),
        (&["member", "replace", "n1", "n9"], 254, "unknown node 'n9'"),
        (&["member", "replace", "n1", "n4"], 1, "n4 is a member already"),
        (&["member", "forget", "n1"], 1, "n1"),
        (&["member", "zone", "n4", "z1"], 1, "will span only 1 zone (needs --accept-loss)"),
    ];
    check(&node, rows);
    cluster.nodes.stop().await;
}

/// Adds to a cart in a new bucket. A node refuses that until it has the layout with the bucket.
async fn first_addition(node: &str, bucket: &str) {
    let add = ["cart", "add", "ann", "milk", "--bucket", bucket, "--node", node];
    let is_known = |(code, said): &(i32, String)| *code != 1 || !said.contains("unknown bucket");
    let (code, said) =
        poll(MAX_WAIT, "the bucket is known", async || cartwheel(&add), is_known).await;
    assert_eq!(code, 0, "{said}");
}

#[tokio::test]
async fn buckets_are_created_listed_and_set() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let list = || json(&node, &["bucket", "list"]);
    let wishes = |buckets: &Value| {
        let wishes = buckets.as_array()?.iter().find(|bucket| bucket["name"] == "wishes")?;
        Some((wishes["r"].clone(), wishes["w"].clone()))
    };
    done(&node, &["bucket", "create", "wishes", "--kind", "cart"]);
    until("the bucket is listed", list, |buckets| wishes(buckets).is_some()).await;
    first_addition(&node, "wishes").await;
    done(&node, &["bucket", "set", "wishes", "-r", "1", "-w", "3"]);
    let are_set = |buckets: &Value| wishes(buckets) == Some((json!(1), json!(3)));
    let buckets = until("r and w are set", list, are_set).await;
    let idle = "keys idle for 6 minutes will be removed at once (needs --remove-idle-keys)";
    let rows: &[Row<'_>] = &[
        (&["bucket", "create", "Bad Name"], 254, "1 to 64"),
        (&["bucket", "create", "x", "--kind", "list"], 254, "register, cart"),
        (&["bucket", "create", "x", "-n", "0"], 254, "n"),
        (&["bucket", "create", "x", "--strict-r", "1", "--strict-w", "1"], 254, "strict"),
        (&["bucket", "create", "x", "--atomic", "--kind", "cart"], 254, "atomic bucket must"),
        (&["bucket", "set", "nowhere", "-r", "1"], 254, "unknown bucket 'nowhere'"),
        (&["bucket", "set", "wishes", "-w", "4"], 1, "expected 1 to n"),
        (&["bucket", "set", "wishes", "-w", "2"], 1, "lost with 2 nodes (needs --accept-loss)"),
        (&["bucket", "set", "wishes", "--expire-after", "6m", "--plan"], 0, idle),
        (&["bucket", "set", "wishes", "--expire-after", "6m"], 1, idle),
        (&["bucket", "set", "wishes", "--expire-after", "6m", "--accept-loss"], 1, idle),
        (&["bucket", "delete", "wishes"], 1, "deleted permanently (needs --with-all-keys)"),
    ];
    check(&node, rows);
    let after = json(&node, &["bucket", "list"]);
    assert_eq!(after, buckets, "nothing was changed");
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn parallel_leaves_never_go_below_n_unnoticed() {
    let cluster = TestCluster::start(4).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let leave = |name| cartwheel(&["member", "leave", name, "--node", &node]);
    let results = std::thread::scope(|scope| {
        let commands = ["n3", "n4"].map(|name| scope.spawn(move || leave(name)));
        commands.map(|command| command.join().expect("the command ends"))
    });
    done(&node, &["wait"]);

    // Only an exit with 2 admits that a withdrawal may have come too late.
    let exits = |code| results.iter().filter(|(exit, _)| *exit == code).count();
    assert!(exits(0) < 2, "{results:?}");
    let status = json(&node, &["status"]);
    let members = json(&node, &["ring"])["members"].as_array().expect("members").len();
    assert!(members >= 3 || exits(2) > 0, "{results:?}");
    assert_eq!(status["warning"].is_string(), members < 3, "{status}");
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn command_withdraws_its_change_if_that_is_refused_after_it_was_staged() {
    let cluster = TestCluster::start(4).await;
    let node = cluster.nodes.addresses()[0].to_string();
    let client = cluster.client().await;
    let members = client.members(MAX_WAIT).await.expect("a response");
    let id = |name| NodeId(members.node(name).expect("a member").node);
    let stage = async |id, command| {
        let change = NewChange { id, skips_disk_check: true, ..NewChange::of(command) };
        let staged = client.stage(vec![change], false, MAX_WAIT).await.expect("a response");
        staged.expect("the change is valid");
    };
    let list = || json(&node, &["member", "list"]);

    // All later changes stay staged, because this one waits for a dead node.
    cluster.kill(3).await;
    stage(1, Command::Weight(id("n4"), 5)).await;
    until("the change is under way", list, |list| list["view"]["under_way"][0].is_string()).await;

    let dir = tempfile::tempdir().expect("a directory");
    let start = |line: &str| {
        let line = format!("{line} --node {node}");
        let command = Running::start(&line.split(' ').collect::<Vec<_>>(), dir.path());
        command.until("staged: ");
        command
    };
    let owners = ["member leave n3", "bucket create lists"].map(start);
    let duplicate = start("bucket create same");
    drop(start("bucket create wishes"));
    let follower = start("bucket create wishes");

    // Lower ids are tried first, so these changes displace those of the commands.
    let create = |name, kind| {
        Command::BucketCreate(Bucket::new(BucketName::new(name).expect("a name"), kind, 3))
    };
    stage(2, create("same", Kind::Register)).await;
    stage(3, create("lists", Kind::Cart)).await;
    stage(4, create("wishes", Kind::Cart)).await;
    stage(5, Command::Leave(id("n2"))).await;
    for owner in &owners {
        owner.until("withdrawing this change");
    }
    assert_eq!(follower.finish().1, Some(2), "it leaves another command's change staged");

    // Any member may propose the next layout, so each must know of the withdrawals by then.
    let staged_at = |node: &str| -> Value {
        let list = json(node, &["member", "list"]);
        list["staged"].as_array().expect("changes").iter().map(|it| it["id"].clone()).collect()
    };
    let staged = staged_at(&node);
    for other in &cluster.nodes.addresses()[1..3] {
        let read = || staged_at(&other.to_string());
        until("gossip has spread the withdrawals", read, |ids| *ids == staged).await;
    }
    cluster.restart(3).await;
    for (said, code) in owners.map(Running::finish) {
        assert_eq!(code, Some(1), "{said}");
    }
    assert_eq!(duplicate.finish().1, Some(0), "an equal change has the same effect");
    until("only the followed change stays staged", list, |list| {
        matches!(&list["staged"].as_array().expect("changes")[..],
            [change] if change.to_string().contains("wishes"))
    })
    .await;
    assert_eq!(ring_field(&node, "n3", "weight"), 1);
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn change_withdrawn_in_progress_is_not_reported_as_done() {
    let cluster = TestCluster::start(4).await;
    let node = cluster.nodes.addresses()[0].to_string();
    cluster.kill(3).await;
    // The node would have to catch up, and is dead: the change stays under way.
    let weigh = {
        let node = node.clone();
        let weight = ["member", "weight", "n4", "5", "--node"];
        std::thread::spawn(move || cartwheel(&[&weight[..], &[node.as_str()]].concat()))
    };
    let began = Instant::now();
    let id = loop {
        let list = json(&node, &["member", "list"]);
        if let Some(id) = list["view"]["under_way"][0].as_str() {
            break id.to_owned();
        }
        assert!(began.elapsed() < MAX_WAIT, "the change is not under way: {list}");
        assert!(!weigh.is_finished(), "it ended by itself: {:?}", weigh.join());
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let said = done(&node, &["member", "withdraw", &id]);
    assert!(said.contains("done: layout"), "{said}");
    let (code, said) = weigh.join().expect("the command ends");
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("not applied"), "{said}");
    assert_eq!(ring_field(&node, "n4", "weight"), 1);
    cluster.nodes.stop().await;
}

#[tokio::test]
async fn quiet_says_what_it_waits_for() {
    let cluster = TestCluster::start(3).await;
    let node = cluster.nodes.addresses()[0].to_string();
    cluster.kill(2).await;
    let (code, said) = cartwheel(&["wait", "--timeout", "1s", "--node", &node]);
    assert_eq!(code, 2, "{said}");
    assert!(said.contains("n3"), "it does not name n3:\n{said}");
    cluster.nodes.stop().await;
}
