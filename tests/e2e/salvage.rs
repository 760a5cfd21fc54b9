//! The verdict of `backup --from-stores`: corrupt, absent and left-out stores all count against W,
//! and every omitted bucket is named.

use std::{
    fs::{self, File},
    io::Read,
    os::unix::fs::FileExt,
    path::Path,
    process::Command,
};

use cartwheel_campaign::cluster_api::Cluster;
use cartwheel_client::Options;

use crate::{cluster::TestCluster, command::cartwheel, running::MAX_WAIT};

const KEYS: usize = 9;

fn value(number: usize) -> String {
    format!("value number {number}")
}

/// Flips a bit in a value in the journal of a stopped node.
fn corrupt(store: &Path, value: &str) {
    let journal = File::options().read(true).write(true).open(store.join("fjall/0.jnl"));
    let journal = journal.expect("a journal");
    let mut bytes = Vec::new();
    (&journal).take(1 << 20).read_to_end(&mut bytes).expect("it is read");
    let at = bytes.windows(value.len()).position(|part| part == value.as_bytes());
    let at = at.expect("the node has the value");
    journal.write_all_at(&[bytes[at] ^ 1], at as u64).expect("it is written");
}

#[tokio::test]
async fn corrupt_absent_and_left_out_stores_count_against_w() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = TestCluster::start(3).await;
    let client = cluster.client().await;
    let on_all = Options::default().with_quorums(None, Some(3)).with_timeout(MAX_WAIT);
    for number in 0..KEYS {
        let key = format!("k{number}");
        let put = client.put(key.as_bytes(), None, value(number).as_bytes(), &on_all).await;
        put.expect("it is acknowledged");
    }
    cluster.nodes.stop().await;
    let stores = [0, 1, 2].map(|node| cluster.store(node).display().to_string());
    let stores = stores.each_ref().map(String::as_str);
    let salvage = |name: &str, stores: &[&str], exit: i32| {
        let to = dir.path().join(name).display().to_string();
        let command = ["backup", "--to", &to, "--bucket", "default", "--from-stores"];
        let (code, said) = cartwheel(&[&command, stores].concat());
        assert!(code == exit && said.contains(&format!(" {KEYS} records")), "{code}: {said}");
        let is_in_report = |line: &&str| !line.starts_with("warning: ");
        let report: String = said.split_inclusive('\n').filter(is_in_report).collect();
        let verified = format!("all checksums match\n{report}");
        assert_eq!(cartwheel(&["backup", "verify", &to]), (code, verified));
        said
    };

    let said = salvage("whole", &stores, 0);
    assert_eq!(said.lines().count(), 1, "a complete backup needs no remark: {said}");

    // A directory without an identity may be any node's, so it counts beside an absent node.
    let [first, second, third] = stores;
    let others = ["empty", "also-empty", "only-identity"].map(|name| {
        fs::create_dir(dir.path().join(name)).expect("a directory");
        dir.path().join(name).display().to_string()
    });
    let [empty, also_empty, only_identity] = others.each_ref().map(String::as_str);
    let said = salvage("two-left-out", &[first, second, third, empty, also_empty], 2);
    assert!(said.contains(&format!("unavailable: {empty} is left out: no store here")), "{said}");
    assert!(said.contains("a new --to"), "{said}");
    salvage("one-left-out-one-absent", &[first, second, empty], 2);
    let identity = Path::new(only_identity).join("node.toml");
    fs::copy(cluster.store(2).join("node.toml"), identity).expect("it is copied");
    let said = salvage("absent-because-left-out", &[first, second, only_identity], 0);
    assert!(said.contains("fjall is missing"), "{said}");

    corrupt(&cluster.store(0), &value(1));
    let said = salvage("one-corrupt", &stores, 0);
    assert!(said.contains("corrupt: n1 ") && said.contains("present W"), "{said}");
    assert!(said.contains("bring back deleted data"), "{said}");
    let said = salvage("one-corrupt-one-absent", &stores[..2], 2);
    assert!(said.contains("unavailable: n3 ") && said.contains("may be missing"), "{said}");
    corrupt(&cluster.store(1), &value(3));
    corrupt(&cluster.store(2), &value(5));
    let said = salvage("all-corrupt", &stores, 2);
    let corrupt = said.lines().filter(|line| line.starts_with("corrupt: n"));
    assert_eq!(corrupt.count(), 3, "{said}");

    // A corrupt store counts even if the view does not list its node.
    fs::remove_file(cluster.store(2).join("node.toml")).expect("it is removed");
    let said = salvage("unknown-node", &stores, 2);
    assert!(said.contains(&format!("corrupt: the unknown node of {third}")), "{said}");
}

/// Restarts both nodes of a cluster, runs these commands, and waits until the nodes agree.
async fn restart_and_run(cluster: &TestCluster, commands: &[&str]) {
    cluster.restart(0).await;
    cluster.restart(1).await;
    cluster.nodes.ready().await.expect("both nodes answer");
    for command in commands {
        cluster.run(command);
    }
    cluster.run("wait");
}

#[tokio::test]
#[ignore = "slow: salvages the stores of a live cluster"]
async fn buckets_that_do_not_fit_the_newest_layout_are_named_with_their_stores() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let cluster = TestCluster::start(2).await;
    let real = ["real-1", "real-2"].map(path);
    let copies = ["copy-1", "copy-2"].map(path);

    // Two histories begin with the same stores. The copies' gets the higher layout number.
    cluster.run("bucket create logs");
    cluster.run("put monday sunny --bucket logs");
    for node in 0..2 {
        cluster.kill(node).await;
    }
    for (node, copy) in copies.iter().enumerate() {
        let copied = Command::new("cp").arg("-a").arg(cluster.store(node)).arg(copy).status();
        assert!(copied.expect("cp runs").success());
    }
    restart_and_run(
        &cluster,
        &[
            "bucket create lists --kind cart",
            "bucket create notes --kind cart",
            "cart add ann milk --bucket lists",
            "cart add ann milk --bucket notes",
        ],
    )
    .await;
    for node in 0..2 {
        cluster.kill(node).await;
        fs::rename(cluster.store(node), &real[node]).expect("it is moved");
        fs::rename(&copies[node], cluster.store(node)).expect("it is moved");
    }
    restart_and_run(
        &cluster,
        &[
            "bucket create notes --conflict last-write-wins",
            "bucket create unused",
            "bucket delete logs --with-all-keys",
        ],
    )
    .await;

    let copies = [0, 1].map(|node| cluster.store(node).display().to_string());
    let stores = [&real[0], &real[1], &copies[0], &copies[1]].map(String::as_str);
    let salvage = |name: &str, options: &[&str]| {
        let to = path(name);
        cartwheel(&[&["backup", "--to", &to], options, &["--from-stores"], &stores].concat())
    };
    cluster.nodes.stop().await;
    let (code, said) = salvage("all", &[]);
    assert!(code == 2 && said.contains(": 0 records"), "{code}: {said}");
    let (code, verified) = cartwheel(&["backup", "verify", &path("all")]);
    assert!(code == 2 && verified.contains("disagree on the buckets"), "{code}: {verified}");

    let advice = format!("to keep its records, salvage separately: {}\n", real.join(" "));
    assert!(said.contains(&format!("has deleted bucket logs; {advice}")), "{said}");
    for cause in [
        "lists: the newest layout does not list it",
        "notes: the newest layout has another type of bucket with this name",
    ] {
        let line = format!("omitted: bucket {cause}; {advice}");
        assert!(said.contains(&line) && verified.contains(&line), "{said}\n{verified}");
    }
    for store in stores {
        assert!(said.contains(&format!("{store}: it was rolled back")), "{said}");
    }

    let (_, said) = salvage("only-carts", &["--bucket", "carts"]);
    assert!(said.contains("buckets: carts\n") && !said.contains("separately"), "{said}");
}
