//! Short campaigns end to end, with their exit codes and files.

use std::{fs, path::Path};

use assert_cmd::Command;
use serde_json::Value;

use crate::{
    command::{cartwheel, finish},
    running::Running,
};

/// Flags for a campaign that must be valid. At this rate several campaigns of a debug build fit on
/// two processors, and have time to converge.
pub(crate) const RELAXED_TIMEOUTS: [&str; 4] = ["--rate", "100", "--quiet-within", "3m"];

/// Runs a campaign in a directory of its own. Returns its exit code, its results and its output.
pub(crate) fn campaign(store: &Path, arguments: &[&str]) -> (i32, Value, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    let command = command.arg("campaign").args(arguments).arg("--store").arg(store);
    let (code, said) = finish(command, std::time::Duration::from_secs(600));
    let results = fs::read(store.join("latest/results.json")).unwrap_or_else(|error| {
        panic!("no results ({error}); it said:\n{said}");
    });
    let results = serde_json::from_slice(&results).expect("results are JSON");
    (code, results, said)
}

#[test]
fn short_campaign_with_faults_is_valid_and_writes_all_its_files() {
    let store = tempfile::tempdir().expect("a directory");
    let arguments = ["--time-limit", "12s", "--nodes", "5", "--seed", "11", "--fault-every", "1s"];
    let (code, results, said) =
        campaign(store.path(), &[&arguments[..], &RELAXED_TIMEOUTS, &["--verbose"]].concat());
    assert_eq!((code, &results["valid?"]), (0, &Value::Bool(true)), "{said}");
    assert_eq!(results["seed"], 11);
    let acknowledged = results["acknowledged-count"].as_u64().expect("a count");
    assert!(acknowledged >= 100, "only {acknowledged} additions were acknowledged\n{said}");
    for kind in ["kill", "pause", "partition"] {
        assert!(results["faults"][kind].as_u64() > Some(0), "no {kind} was applied\n{said}");
    }
    let keys = ["lost", "resurrected", "phantom", "duplicated", "recovered", "diverged"];
    for key in keys {
        let count = format!("{key}-count");
        assert!(results[key].is_array() && results[&count].is_u64(), "{key} is missing: {results}");
    }
    for key in ["stale", "availability", "command", "workload", "attempt-count"] {
        assert!(!results[key].is_null(), "{key} is missing: {results}");
    }
    for file in ["history.jsonl", "results.json", "schedule.json", "summary.md", "report.css"] {
        assert!(store.path().join("latest").join(file).exists(), "{file} is missing");
    }
    let check = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
        command.current_dir(store.path().join("latest")).arg("check").args(arguments);
        command.output().expect("it runs").status.code()
    };
    assert_eq!(check(&["history.jsonl", "--write-edn", "history.edn"]), Some(0));
    assert_eq!(check(&["history.edn"]), Some(0), "the EDN history is judged the same");
    let onto_itself = check(&["history.edn", "--write-edn", "history.edn"]);
    assert_eq!(onto_itself, Some(254), "no file is overwritten");

    assert!(results["audit"]["full-count"].as_u64() > Some(0), "{said}");
    assert!(said.contains("✓ every acknowledged addition was on W disks"), "{said}");
    assert!(!store.path().join("latest/snapshots").exists());
    let history = fs::read_to_string(store.path().join("latest/history.jsonl")).expect("a history");
    let origin = history.lines().nth(1).expect("a second event");
    assert!(origin.contains(r#""f":"origin","value":"2"#), "{origin}");
    let page = fs::read_to_string(store.path().join("latest/report.html")).expect("a page");
    assert!(page.contains(r#".log","node":"n1","lines":[["#), "the timeline lacks n1's log");
    for (finding, code) in [(r#""short-count":1"#, 1), (r#""error":"unreadable""#, 2)] {
        let edited = history.replace(r#""short-count":0"#, finding);
        fs::write(store.path().join("latest/edited.jsonl"), edited).expect("it is written");
        assert_eq!(check(&["edited.jsonl"]), Some(code), "{finding}");
    }

    assert!(said.contains("the audit delayed commits from"), "{said}");
    assert!(store.path().join("latest/commits/n5").exists(), "the nodes took no part");
    assert!(!store.path().join("latest/commits/slow").exists(), "commits stayed slow");
    let has_checked = said.contains("✓ commits were fsynced");
    assert_ne!(has_checked, results["fsync"].is_string(), "{said}");
    let edited = store.path().join("latest/edited.jsonl");
    fs::write(&edited, history.replace(r#""unsynced":[]"#, r#""unsynced":["n4"]"#))
        .expect("a file");
    let (code, said) = cartwheel(&["check", &edited.to_string_lossy()]);
    assert!(code == 1 && said.contains("✗ commits were not fsynced on n4"), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn a_campaign_in_which_nothing_happened_proves_nothing() {
    let store = tempfile::tempdir().expect("a directory");
    let arguments = ["--nemesis", "kill", "--time-limit", "1s", "--seed", "1"];
    let (code, results, said) =
        campaign(store.path(), &[&arguments[..], &RELAXED_TIMEOUTS].concat());
    assert_eq!((code, &results["valid?"]), (2, &Value::String("unknown".into())), "{said}");
    assert!(said.contains("kill was asked for and never acted"), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn the_control_that_must_fail_fails_without_any_fault() {
    let store = tempfile::tempdir().expect("a directory");
    let arguments =
        ["--workload", "lww-cart", "--nemesis", "none", "--time-limit", "5s", "--seed", "3"];
    let enough = ["--rate", "800"];
    let (code, results, said) = campaign(store.path(), &[&arguments[..], &enough].concat());
    assert_eq!((code, &results["valid?"]), (1, &Value::Bool(false)), "{said}");
    assert!(results["lost-count"].as_u64() > Some(0), "{said}");
    let verdict = &said[said.find("INVALID").expect("the verdict is printed")..];
    assert!(verdict.lines().count() <= 24, "it does not fit on a terminal:\n{said}");
    for part in ["✗", "for example   client", "report.html", "cartwheel campaign --seed 3 "] {
        assert!(verdict.contains(part), "{part} is missing:\n{said}");
    }
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn atomic_registers_are_linearizable_under_faults() {
    let store = tempfile::tempdir().expect("a directory");
    let arguments =
        ["--workload", "cas-register", "--nodes", "3", "--time-limit", "16s", "--seed", "11"];
    let faults = ["--nemesis", "kill,partition", "--fault-every", "2s", "--timeout", "5s"];
    let (code, results, said) =
        campaign(store.path(), &[&arguments[..], &faults, &RELAXED_TIMEOUTS, &["-v"]].concat());
    assert_eq!((code, &results["valid?"]), (0, &Value::Bool(true)), "{said}");
    assert!(results["condition-failed-count"].as_u64() > Some(0), "{results}");
    assert!(said.contains("over HTTP"), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn sloppy_gets_and_puts_are_not_linearizable_even_without_faults() {
    let store = tempfile::tempdir().expect("a directory");
    let arguments = "--workload cas-sloppy --nodes 3 --nemesis none --time-limit 3s --rate 2000";
    let (code, results, said) = campaign(store.path(), &arguments.split(' ').collect::<Vec<_>>());
    assert_eq!((code, &results["valid?"]), (1, &Value::Bool(false)), "{said}");
    assert!(results["invalid-key-count"].as_u64() > Some(0), "{said}");
}

/// The paper's cart keeps every addition. What was removed may come back, which the checker calls
/// invalid.
#[test]
#[ignore = "slow: runs a live campaign"]
fn the_papers_cart_loses_no_addition_and_at_most_brings_removed_ones_back() {
    let store = tempfile::tempdir().expect("a directory");
    let arguments = ["--workload", "paper-cart", "--nemesis", "kill,pause", "--time-limit", "8s"];
    let more = ["--seed", "5", "--fault-every", "1500ms", "--rate", "400"];
    let (code, results, said) = campaign(store.path(), &[&arguments[..], &more].concat());
    assert_eq!(results["workload"], "paper-cart");
    assert!(results["acknowledged-count"].as_u64() > Some(30), "too little was tried: {said}");
    for kind in ["lost", "phantom", "duplicated", "diverged"] {
        assert_eq!(results[format!("{kind}-count")], 0, "{kind}: {said}");
    }
    let resurrected = results["resurrected-count"].as_u64().expect("a count") > 0;
    let verdict = (code, &results["valid?"]);
    let is_little = results["acknowledged-count"].as_u64() < Some(100);
    let expected = match (resurrected, is_little) {
        (true, _) => (1, Value::Bool(false)),
        (false, true) => (2, Value::String("unknown".into())),
        (false, false) => (0, Value::Bool(true)),
    };
    assert_eq!(verdict, (expected.0, &expected.1), "{said}");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn ctrl_c_ends_a_campaign_with_verdict_unknown_and_keeps_its_files() {
    let store = tempfile::tempdir().expect("a directory");
    let at = store.path().to_str().expect("a name of letters");
    let arguments = ["campaign", "--time-limit", "600s", "--seed", "9", "--store", at];
    let campaign = Running::start(&arguments, store.path());
    assert_eq!(campaign.until("seed"), ["seed 9"], "the seed comes first");
    campaign.until("additions acknowledged");
    let (said, code) = campaign.interrupt();
    assert_eq!(code, Some(2), "{said}");
    let file = |name: &str| {
        let path = store.path().join("latest").join(name);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    let results: Value = serde_json::from_str(&file("results.json")).expect("results are JSON");
    assert_eq!(results["valid?"], "unknown", "{results}");
    let acknowledged = results["acknowledged-count"].as_u64().expect("a count");
    assert!(acknowledged > 0, "{results}");
    assert!(file("history.jsonl").lines().count() as u64 >= 2 * acknowledged, "{said}");
    assert!(said.contains("interrupted") && said.contains("--seed 9"), "{said}");
    let rate = if cartwheel_node::IS_OPTIMIZED { "--rate 400" } else { "--rate 40" };
    assert!(results["command"].as_str().is_some_and(|it| it.ends_with(rate)), "{results}");
    let data = fs::read_dir(store.path().join("latest/data")).expect("data folders are kept");
    for node in data {
        // A node that still runs holds the lock of its store.
        let dir = node.expect("an entry").path();
        let lock = fs::File::open(dir.join("lock")).expect("a store");
        assert!(lock.try_lock().is_ok(), "{} is still open", dir.display());
    }
}

#[test]
fn ctrl_c_after_a_verdict_ends_the_series() {
    let store = tempfile::tempdir().expect("a directory");
    let at = store.path().to_str().expect("a name of letters");
    let short = "campaign --seeds 1..5 --nodes 3 --nemesis none --time-limit 1s --timeout 500ms \
        --rate 20 --add-fraction 0 --store";
    let arguments: Vec<_> = short.split_whitespace().chain([at]).collect();
    let series = Running::start(&arguments, store.path());
    series.until("cart workload");
    let (said, code) = series.interrupt();
    assert_eq!(code, Some(2), "{said}");
    assert!(!said.contains("\nseed 3\n"), "{said}");
}

/// Runs simulated campaigns that lose additions with or without their faults.
fn fail_in_the_simulator(store: &Path, seeds: &str) {
    let flags = "campaign --on simulator --workload lww-cart --nodes 3 --carts 1 --rate 100 \
        --time-limit 3s --nemesis pause --fault-every 500ms --store";
    let at = store.to_str().expect("a name of letters");
    let (code, said) = cartwheel(&flags.split(' ').chain([at, seeds]).collect::<Vec<_>>());
    assert_eq!(code, 1, "{said}");
}

#[test]
fn series_writes_one_junit_file_and_one_summary() {
    let store = tempfile::tempdir().expect("a directory");
    fail_in_the_simulator(store.path(), "--seeds=1..3");
    for (name, failure) in [("junit.xml", "<failure"), ("summary.md", "0 of 2 seeds valid")] {
        let text = fs::read_to_string(store.path().join("latest").join(name)).expect(name);
        for part in [", seed 1", ", seed 2", failure] {
            assert!(text.contains(part), "{part} is missing:\n{text}");
        }
    }

    let check = |dir: &Path| cartwheel(&["check", dir.to_str().expect("UTF-8")]);
    let (code, said) = check(&store.path().join("latest"));
    assert!(code == 254 && said.contains("for a series, check a run"), "{said}");

    let mut runs = fs::read_dir(store.path().join("lww-cart")).expect("the runs");
    let run = runs.next().expect("a run").expect("its entry").path();
    assert_eq!(check(&run).0, 1);
    fs::remove_file(run.join("history.jsonl")).expect("a history");
    let (code, said) = check(&run);
    assert!(code == 254 && said.contains("a series deleted the file"), "{said}");
}

#[test]
fn shrinking_reruns_with_the_same_flags_and_counts_only_the_same_failure() {
    let store = tempfile::tempdir().expect("a directory");
    let latest = store.path().join("latest");
    let shrink = |dir: &Path| cartwheel(&["campaign", "--shrink", dir.to_str().expect("UTF-8")]);
    assert_eq!(shrink(&latest).0, 254, "there is no campaign yet");

    fail_in_the_simulator(store.path(), "--seed=1");
    let (code, said) = shrink(&latest);
    assert!(!said.contains("shrinking 0 faults"), "{said}");
    assert!(code == 1 && said.contains("0 faults in 3 s, failed in 3 of 3 runs"), "{said}");

    let smallest = latest.join("shrink/latest");
    let file = smallest.join("failure.json");
    let mut failure: Value =
        serde_json::from_slice(&fs::read(&file).expect("a file")).expect("JSON");
    failure["violated"][0] = "another property".into();
    fs::write(&file, failure.to_string()).expect("written");
    let (code, said) = shrink(&smallest);
    assert!(code == 2 && said.contains("violated only") && said.contains("not recur"), "{said}");
}

#[test]
fn a_campaign_that_cannot_write_what_it_finds_has_crashed() {
    let store = tempfile::NamedTempFile::new().expect("a file");
    let at = store.path().to_str().expect("a name of letters");
    let (code, said) = cartwheel(&["campaign", "--time-limit", "1s", "--store", at]);
    assert_eq!(code, 255, "{said}");
    assert!(said.contains(at), "{said} does not name {at}");
}
