//! Commands that are interrupted and then repeated at another node. Whenever one exits with 0, its
//! promise in docs/reference/exit-codes.md must hold at that moment.

use std::{path::Path, time::Duration};

use assert_cmd::Command;
use cartwheel_client::{Client, Directory, Options, Target, ports::Reservation};
use cartwheel_protocol::{ring::Layout, wire_version::Formats};

use crate::{
    bootstrap::{reserve, until},
    cluster::TestCluster,
    command::cartwheel,
    refusals::{check, json},
    running::{MAX_WAIT, Running},
};

/// The node whose absence keeps most commands from finishing.
const BLOCKER: usize = 2;
/// The time after which a command is killed while the blocker is down.
const INTERRUPT_AFTER: Duration = Duration::from_millis(1_500);

/// What must hold when a command exits with 0.
enum Promise {
    /// Every layout of the newest view has this property.
    Layout(fn(&Layout) -> bool),
    /// No layout lists this node, not even as draining.
    Gone(&'static str),
    /// The cluster uses this build's wire version.
    Upgraded,
    /// All owners have the writes that were made while the blocker was down.
    Replicated,
    /// This command succeeds, and prints these words.
    Shows(&'static str, &'static str),
}

/// The commands in order, each with its promise. `--force` skips the check of the blocker's disk.
const COMMANDS: &[(&str, Promise)] = &[
    ("init --if-needed --expect 4", Promise::Layout(|of| of.members().len() == 4)),
    ("wait", Promise::Replicated),
    ("backup --to monday", Promise::Shows("backup verify monday", "")),
    ("restore monday --bucket carts --as copy", Promise::Shows("cart show ann --bucket copy", "×")),
    ("restore --abort", Promise::Layout(|of| of.live_buckets().all(|it| !it.is_closed()))),
    ("bucket create lists", Promise::Layout(|of| write_quorum(of, "lists") == Some(2))),
    ("bucket set lists -w 3", Promise::Layout(|of| write_quorum(of, "lists") == Some(3))),
    (
        "bucket set lists --expire-after 30d --remove-idle-keys",
        Promise::Layout(|of| of.live_buckets().any(|it| it.expire_after_s.is_some())),
    ),
    ("expire", Promise::Replicated),
    (
        "bucket delete lists --with-all-keys",
        Promise::Layout(|of| write_quorum(of, "lists").is_none()),
    ),
    ("reap", Promise::Shows("reap --show", "n3: done")),
    ("member finalize-upgrade", Promise::Upgraded),
    ("member join n5 --force", Promise::Layout(|of| of.members().len() == 5)),
    ("member replace n5 n6 --force", Promise::Gone("n5")),
    ("member leave n6 --force", Promise::Gone("n6")),
    (
        "member weight n3 3 --force",
        Promise::Layout(|of| of.members().iter().any(|it| it.weight == 3)),
    ),
    ("member zone n3 z2 --force", Promise::Layout(|of| of.zones().len() == 2)),
    ("member remove n4 --force", Promise::Layout(|of| of.members().len() == 3)),
    ("member forget n4 --accept-loss", Promise::Gone("n4")),
];

fn write_quorum(layout: &Layout, bucket: &str) -> Option<u8> {
    layout.live_buckets().find(|it| it.name.as_str() == bucket).map(|it| it.w)
}

impl Promise {
    async fn holds(&self, client: &Client, writes: usize, dir: &Path) -> bool {
        let (_, directory) = client.newest(MAX_WAIT).await.expect("a node answers");
        let mut layouts = directory.view.layouts();
        match self {
            Self::Layout(has) => layouts.all(|layout| has(layout)),
            Self::Gone(name) => layouts
                .flat_map(|layout| layout.members().iter().chain(layout.draining()))
                .all(|listed| *listed.name != **name),
            Self::Upgraded => directory.view.wire_version() == Formats::SUPPORTED.newest,
            Self::Replicated => is_replicated(client, &directory, writes).await,
            Self::Shows(command, words) => {
                let first = directory.members.iter().find(|member| &*member.name == "n1");
                let node = &first.expect("n1 stays").address;
                let (code, said) = attempt(command, node, dir, MAX_WAIT);
                code == Some(0) && said.contains(words)
            }
        }
    }
}

/// Returns whether every member has this many values of the key that all of them own.
async fn is_replicated(client: &Client, directory: &Directory, values: usize) -> bool {
    for member in &directory.members {
        let options = Options::bucket("everywhere").at(Target::Only(member.id));
        if !client.get_local("key", &options).await.is_ok_and(|of| of.content.len() == values) {
            return false;
        }
    }
    true
}

/// Runs a command for at most `limit`. Returns its exit code unless it was killed, and its output.
fn attempt(command: &str, node: &str, dir: &Path, limit: Duration) -> (Option<i32>, String) {
    let mut process = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    process.args(command.split(' ')).env("CARTWHEEL_NODE", node).current_dir(dir).timeout(limit);
    let output = process.output().expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

/// Starts a node that the cluster knows, but that is not a member.
fn spare(name: &str, seed: &str, dir: &Path) -> (Running, Reservation) {
    let (address, reserved) = reserve();
    let serve = format!(
        "serve --data {name} --name {name} --listen {address} --seed {seed} \
         --free-space-reserve 0B --die-with-parent"
    );
    let node = Running::start(&serve.split(' ').collect::<Vec<_>>(), dir);
    until(&["member", "list", "--node", seed], &address);
    (node, reserved)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: a node restarts for each command"]
async fn exit_code_0_keeps_its_promise_after_an_interruption() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let cluster = TestCluster::start(4).await;
    let [first, second] = [0, 1].map(|node| cluster.nodes.addresses()[node].to_string());
    let _spares = ["n5", "n6"].map(|name| spare(name, &first, dir));
    cluster.run("cart add ann milk");
    cluster.run("bucket create everywhere -n 4 -r 2 -w 2");
    cluster.run("wait");

    for (writes, (command, promise)) in (1..).zip(COMMANDS) {
        cluster.kill(BLOCKER).await;
        cluster.run("put key value --bucket everywhere");

        // A layout change returns at once with `--wait 0s`. Other commands are killed.
        let changes_layout = command.starts_with("member") || command.starts_with("bucket");
        let interrupted = format!("{command}{}", if changes_layout { " --wait 0s" } else { "" });
        let attempts = [
            (&*interrupted, &first, INTERRUPT_AFTER),
            (*command, &second, INTERRUPT_AFTER),
            (*command, &second, 2 * MAX_WAIT),
        ];
        for (command, node, limit) in attempts {
            let is_last = limit > INTERRUPT_AFTER;
            if is_last {
                cluster.restart(BLOCKER).await;
                until(&["status", "--node", node], "healthy: all");
            }
            let (code, said) = attempt(command, node, dir, limit);

            // Only a backup and a deletion are refused once they are complete.
            let is_once_only = command.starts_with("backup") || command.contains("delete");
            assert!(!is_last || code == Some(0) || is_once_only, "{command}: {code:?}: {said}");
            if code == Some(0) || is_last {
                let client = Client::connect([node]).await.expect("the node answers");
                assert!(promise.holds(&client, writes, dir).await, "{command} said:\n{said}");
            }
        }
        cluster.run("wait");
    }
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_leave_follows_the_first_and_is_withdrawn_with_it() {
    let cluster = TestCluster::start(4).await;
    let [first, second] = [0, 1].map(|node| cluster.nodes.addresses()[node].to_string());
    cluster.kill(BLOCKER).await;
    let leave =
        |node| cartwheel(&["member", "leave", "n4", "--force", "--wait", "0s", "--node", node]);
    assert_eq!(leave(&first).0, 2);
    let list = ["member", "list", "--node", &second];
    until(&list, "in progress");
    let (code, said) = leave(&second);
    assert_eq!(code, 2, "{said}");
    let (_, advice) = said.split_once("repeat the command with the node id ").expect(&said);
    let id = advice.split_whitespace().next().expect("an id");

    // Other commands neither wait for that change, nor claim what it makes impossible.
    check(
        &second,
        &[
            (&["member", "weight", "n1", "1", "--wait", "0s"], 0, "already"),
            (&["member", "weight", "n1", "2", "--force", "--wait", "0s"], 2, "timed out"),
            (&["member", "weight", "n1", "1"], 1, "is still staged"),
            (&["member", "weight", "n4", "1"], 1, "n4 is leaving"),
            (&["member", "weight", id, "1"], 1, "n4 is leaving"),
            (&["member", "join", "n4"], 1, "n4 is leaving"),
            (&["member", "join", "n1", "--zone", "z2"], 1, "in zone z1"),
        ],
    );

    let running = &json(&second, &["member", "list"])["view"]["under_way"][0];
    cluster.run(&format!("member withdraw {}", running.as_str().expect("an id")));
    cluster.restart(BLOCKER).await;
    cluster.run("wait");
    assert_eq!(json(&second, &["ring"])["members"].as_array().map(Vec::len), Some(4));

    cluster.kill(3).await;
    assert!(cluster.run("member remove n4 --force").contains("its disk counts as lost"));
    assert_eq!(leave(&second).0, 2, "it has not handed off its data");
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_bucket_command_follows_its_staged_change() {
    let cluster = TestCluster::start(4).await;
    let [first, second] = [0, 1].map(|node| cluster.nodes.addresses()[node].to_string());
    let run = |command: &str, node: &str, code: i32, words: &str| {
        let line = format!("{command} --force --wait 0s --timeout 60s");
        check(node, &[(&line.split(' ').collect::<Vec<_>>(), code, words)]);
    };
    cluster.run("bucket create old");
    cluster.run("wait");

    // Later changes stay staged behind a change that cannot finish.
    cluster.kill(BLOCKER).await;
    run("member leave n4", &first, 2, "timed out");
    let list = ["member", "list", "--node", &second];
    until(&list, "in progress");

    for (command, competitor) in [
        ("bucket create new", "bucket create new --expire-after 30d"),
        ("bucket set carts -w 3", "bucket set carts -r 1"),
        ("bucket set default --expire-after 30d --remove-idle-keys", "bucket set default -w 3"),
        ("bucket delete old --with-all-keys", "bucket set old -w 3"),
    ] {
        run(command, &first, 2, "to follow it, repeat the command");
        run(command, &second, 2, "to follow it, repeat the command");
        run(competitor, &second, 1, "is still staged");
    }
    until(&list, "bucket old deleted");
    let (_, said) = cartwheel(&list);
    assert_eq!(said.lines().filter(|line| line.starts_with("staged")).count(), 4, "{said}");
    cluster.nodes.stop().await;
}
