//! `cartwheel compare`: its exit codes and files, and its agreement with real nodes.

use std::{
    fs,
    io::Read as _,
    path::Path,
    process::{Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::command::cartwheel;

/// Runs a comparison. Returns its exit code, its output and its `results.json`.
fn compare(line: &str, dir: &Path) -> (Option<i32>, String, Value) {
    let mut command = assert_cmd::Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    command.arg("compare").args(line.split_whitespace()).current_dir(dir);
    let output = command.output().expect("it runs");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let results = fs::read(dir.join("store/latest/results.json")).expect(&said);
    (output.status.code(), said, serde_json::from_slice(&results).expect("JSON"))
}

#[test]
#[ignore = "slow: runs five campaigns, and measures freshness"]
fn loss_is_a_measurement_that_its_command_repeats() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said, results) = compare("w=1 --seeds 1..2 -- --time-limit 15s", dir.path());
    assert_eq!(code, Some(0), "{said}");
    let run = &results["settings"][1]["runs"][0];
    assert!(run["measurements"]["lost-count"].as_u64() > Some(0), "{said}");
    let (above_verdict, below_verdict) = said.split_once("\nVALID: ").expect(&said);
    let loss =
        r#"(3,2,1), 1 of 1 run (first: seed 1): gave up "no acknowledged addition was lost""#;
    assert!(above_verdict.contains(loss) && !said.contains("violated"), "{said}");
    assert!(said.contains("Faults: kill, partition and wipe, with up to 1 lost disk."), "{said}");
    assert!(!said.contains("(3,2,2), 1 of") && !below_verdict.contains("(3,"), "{said}");
    let page = fs::read_to_string(dir.path().join("store/latest/report.html")).expect("a page");
    assert_eq!(page.matches("<svg").count(), 3);
    let check = |path| cartwheel(&["check", dir.path().join(path).to_str().expect("UTF-8")]);
    assert!(check("store/latest").1.contains("runs/ROW-SEED/latest"));
    assert_eq!(check("store/latest/runs/2-1/latest").0, 1);

    let command = run["command"].as_str().expect("a command");
    assert!(said.contains(command), "{said}");
    let mut campaign = assert_cmd::Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    campaign.args(command.split(' ').skip(1)).current_dir(dir.path()).assert().code(1);
    let again = fs::read(dir.path().join("store/latest/results.json")).expect("results");
    let again: Value = serde_json::from_slice(&again).expect("JSON");
    assert_eq!(again["measurements"]["lost-count"], run["measurements"]["lost-count"]);

    // Only the default runs, because no configuration differs from it.
    for (flags, expected) in [("--time-limit 10s --sla p99<1ms", 1), ("--time-limit 1s", 2)] {
        let (code, said, _) = compare(&format!("w=2 --seeds 1..2 -- {flags}"), dir.path());
        assert_eq!(code, Some(expected), "{said}");
    }
}

/// The other build is a script that runs this one with N = 5, so a write takes twice the messages.
#[test]
#[ignore = "slow: runs two campaigns, and measures freshness"]
fn another_binary_is_measured_in_its_own_simulator() {
    let dir = tempfile::tempdir().expect("a directory");
    let own = env!("CARGO_BIN_EXE_cartwheel");
    let script =
        format!("#!/bin/sh\n[ $1 = campaign ] && set -- \"$@\" --n 5\nexec '{own}' \"$@\"\n");
    fs::write(dir.path().join("script"), script).expect("a file");
    // A file written here cannot run while another test's child has inherited its descriptor.
    let mut install = assert_cmd::Command::new("install");
    install.args(["-m", "755", "script", "old"]).current_dir(&dir).assert().success();

    let line = "binary=old,r=3 --seeds 1..2 -- --time-limit 10s --nemesis none --add-fraction 1";
    let (code, said, results) = compare(line, dir.path());
    assert_eq!(code, Some(0), "{said}");
    let runs = [0, 1].map(|row| &results["settings"][row]["runs"][0]);
    let messages = runs.map(|run| run["measurements"]["request-messages-per-operation"].as_f64());
    assert!(messages[1] > messages[0].map(|messages| 1.5 * messages), "{said}");
    assert!(said.contains("/old campaign --seed 1 --on simulator"), "{said}");
    assert_eq!(results["freshness"].as_array().map(Vec::len), Some(1), "only of this binary");
}

#[test]
fn file_that_is_not_cartwheel_is_refused() {
    for file in ["missing", "/usr/bin/true"] {
        let (code, said) = cartwheel(&["compare", &format!("binary={file}")]);
        assert!(code == 254 && said.contains("Cartwheel binary"), "{file}: {code}: {said}");
    }
}

#[test]
fn interrupt_ends_any_number_of_seeds_with_a_report() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    command.args(["compare", "w=1", "--seeds", "1..1000000000"]).current_dir(&dir);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    // It handles signals before it prints anything.
    child.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("its first line");
    kill_process(Pid::from_child(&child), Signal::INT).expect("it runs");

    assert_eq!(child.wait().expect("it ends").code(), Some(2));
    let page = fs::read_to_string(dir.path().join("store/latest/report.html")).expect("a page");
    assert!(page.contains(">UNKNOWN</h1>") && page.contains("interrupted after"), "{page}");
}

/// Regression test: the campaign's invalid verdict hid that its SLA was undecided.
#[test]
#[ignore = "slow: runs two campaigns, and measures freshness"]
fn waived_loss_does_not_hide_an_undecided_gate() {
    let dir = tempfile::tempdir().expect("a directory");
    let (code, said, _) = compare("w=1,sla=p99.99<1s --seeds 1..2 -- --time-limit 20s", dir.path());
    assert_eq!(code, Some(2), "{said}");
}

/// Regression test: the correction for coordinated omission put the median below every latency.
#[test]
#[ignore = "slow: runs a campaign, and measures freshness"]
fn median_of_writes_between_zones_is_at_least_their_round_trip() {
    let dir = tempfile::tempdir().expect("a directory");
    let line = "w=2 --seeds 1..2 -- --zones 3 --zone-latency 70ms --time-limit 10s --nemesis none \
                --add-fraction 1 --rate 1000";
    let (_, said, results) = compare(line, dir.path());
    let median = results["settings"][0]["runs"][0]["measurements"]["p50-ms"].as_f64();
    assert!(median >= Some(70.0), "{said}");
}

#[test]
#[ignore = "slow: runs three live campaigns"]
fn real_nodes_rank_the_configurations_as_the_simulator_does() {
    for backend in ["simulator", "processes"] {
        let dir = tempfile::tempdir().expect("a directory");
        let line = format!(
            "r=1,w=1 without=sloppy-quorums --seeds 1..2 --on {backend} -- --nodes 5 \
             --time-limit 30s"
        );
        let (code, said, results) = compare(&line, dir.path());
        assert_eq!(code, Some(0), "{said}");
        let of = |figure: &str| {
            let runs = [0, 1, 2].map(|row| &results["settings"][row]["runs"][0]);
            runs.map(|run| run["measurements"][figure].as_f64().expect(figure))
        };

        let [default, single, strict] = of("lost-count");
        assert!(default == 0.0 && single > 0.0 && strict == 0.0, "{said}");
        let [default, single, strict] = of("stale-read-fraction");
        assert!(strict < default && default < single, "{said}");
        let [default, single, strict] = of("write-availability");
        assert!(strict < default && strict < single, "{said}");
    }
}
