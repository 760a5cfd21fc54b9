//! Upgrades: campaigns that roll nodes between two binaries, and binaries that are refused.

use std::{fs, path::Path};

use assert_cmd::Command;
use cartwheel_protocol::wire_version::Formats;
use serde_json::json;

use super::campaigns::{RELAXED_TIMEOUTS, campaign};

const BINARY: &str = env!("CARGO_BIN_EXE_cartwheel");

/// Writes an executable shell script, and returns its path.
///
/// A child process writes it. If this process did, a child that another test is spawning could
/// inherit the open file, and executing the script would fail with `ETXTBSY`.
fn script(dir: &Path, name: &str, body: &str) -> String {
    let path = dir.join(name);
    let mut write = Command::new("sh");
    write.args(["-c", r#"cat >"$0" && chmod +x "$0""#]).arg(&path);
    write.write_stdin(format!("#!/bin/sh\n{body}\n")).assert().success();
    path.to_str().expect("a path in UTF-8").to_owned()
}

/// Runs a valid campaign in which n2 is upgraded and downgraded, and checks its record of that.
fn roll_one_node(dir: &Path, more: &[&str]) {
    let roll = |at_ms: u64, to: &str| {
        let fault = json!({ "kind": "upgrade", "to": to, "nodes": ["n2"] });
        json!({ "at_ms": at_ms, "for_ms": 2_000, "fault": fault })
    };
    let schedule = json!({
        "seed": 1, "nodes": 3, "zones": 1, "time_limit_ms": 8_000,
        "faults": [roll(1_000, "new"), roll(5_000, "old")], "quiet_at_ms": [],
    });
    let path = dir.join("schedule.json");
    fs::write(&path, schedule.to_string()).expect("a file");
    let path = path.to_str().expect("a path in UTF-8");
    let arguments = ["--time-limit", "8s", "--nodes", "3", "--schedule", path];
    let (code, results, said) = campaign(dir, &[&arguments[..], more, &RELAXED_TIMEOUTS].concat());
    assert_eq!((code, &results["faults"]["upgrade"]), (0, &json!(2)), "{said}");
    assert!(said.contains("n1 n3 old; n2 old→new→old"), "{said}");
    assert_eq!(results["node-versions"]["old"]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(results["node-versions"]["nodes"]["n2"][1]["build"], "new");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn a_node_rolls_between_two_copies_of_this_build() {
    roll_one_node(tempfile::tempdir().expect("a directory").path(), &[]);
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn a_node_is_upgraded_and_downgraded_under_load() {
    let dir = tempfile::tempdir().expect("a directory");
    // The same build, behind a script that logs each start.
    let old = script(dir.path(), "old", &format!("echo $1 >> \"$0.log\"; exec '{BINARY}' \"$@\""));
    roll_one_node(dir.path(), &["--binary", &old]);
    let log = fs::read_to_string(format!("{old}.log")).expect("the script's log");
    let starts = log.lines().filter(|command| *command == "serve").count();
    assert_eq!(starts, 4, "three nodes and one downgrade:\n{log}");
}

#[test]
fn unusable_binaries_are_refused_before_anything_starts() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = dir.path().join("store");
    let future =
        script(dir.path(), "future", "echo 'cartwheel 9.0.0 (formats 200 to 201 on the wire)'");
    let ancient =
        script(dir.path(), "ancient", "echo 'cartwheel 0.0.1 (formats 0 to 0 on the wire)'");
    let other = script(dir.path(), "other", "echo 'etcd 3.5'");
    let Formats { oldest, newest } = Formats::SUPPORTED;
    let ranges = format!("formats 200 to 201 and this binary {oldest} to {newest}");
    for (arguments, expected) in [
        (&["--nemesis", "upgrade", "--binary", &future][..], ranges.as_str()),
        (&["--binary", &ancient], "formats 0 to 0"),
        (&["--binary", &other], "it printed 'etcd 3.5'"),
        (&["--binary", "missing"], "expected the path of a Cartwheel binary"),
        (&["--binary", BINARY, "--on", "simulator"], "needs --on processes"),
    ] {
        let mut command = Command::new(BINARY);
        command.arg("campaign").args(arguments).arg("--store").arg(&store);
        let output = command.output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(254), "{arguments:?}: {said}");
        assert!(said.contains(expected), "{arguments:?}: {said}");
        assert!(!store.exists(), "{arguments:?}");
    }
}
