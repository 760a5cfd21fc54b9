//! The verdict of `backup --from-stores`: corrupt and absent stores both count against W.

use std::{fs::File, io::Read, os::unix::fs::FileExt, path::Path};

use cartwheel_client::{Client, Options};

use crate::{
    cluster::{TestCluster, run},
    command::cartwheel,
    running::MAX_WAIT,
};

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

#[test]
fn corrupt_and_absent_stores_count_against_w() {
    run(async {
        let dir = tempfile::tempdir().expect("a directory");
        let cluster = TestCluster::start(3).await;
        let node = cluster.nodes.addresses()[0].to_string();
        let client = Client::connect([node.as_str()]).await.expect("it answers");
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
            let is_in_report = |line: &&str| !line.starts_with("warning: a corrupt store can");
            let report: String = said.split_inclusive('\n').filter(is_in_report).collect();
            let verified = format!("all checksums match\n{report}");
            assert_eq!(cartwheel(&["backup", "verify", &to]), (code, verified));
            said
        };

        let said = salvage("whole", &stores, 0);
        assert_eq!(said.lines().count(), 1, "a complete backup needs no remark: {said}");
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
    });
}
