//! The command in a build with mutants: it says so, runs nodes that break a rule, and campaigns
//! notice.
//!
//! Without the feature `mutants` this program has no tests; `.ci/nightly` has a stage with it.
#![cfg(feature = "mutants")]

mod isolation;

use std::{path::Path, time::Duration};

use assert_cmd::Command;
use cartwheel_harness::cluster::process::{ClusterSpec, ProcessCluster};
use serde_json::Value;

/// Runs the command. Returns its exit code and its output.
fn cartwheel(arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cartwheel"));
    let output = command.args(arguments).timeout(Duration::from_secs(180)).output();
    let output = output.expect("it runs");
    let said = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    let code = output.status.code();
    let code = code.unwrap_or_else(|| panic!("{arguments:?}: {}; it said:\n{said}", output.status));
    (code, said)
}

/// The output of `cartwheel status` for one node with these options, as text and as JSON.
fn status(options: &[(&str, &str)]) -> (String, Value) {
    let folder = tempfile::tempdir().expect("a folder");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        let options = options.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        let program = Path::new(env!("CARGO_BIN_EXE_cartwheel"));
        let spec = ClusterSpec::in_dir(program, 1, folder.path());
        let spec = ClusterSpec { options, ..spec };
        let cluster = ProcessCluster::start(&spec).await.expect("the node starts");
        let address = cluster.addresses()[0].to_string();
        let (code, text) = cartwheel(&["status", "--node", &address]);
        assert_eq!(code, 1, "one node is no quorum: {text}");
        let (code, json) = cartwheel(&["status", "--json", "--node", &address]);
        assert_eq!(code, 1, "{json}");
        cluster.stop().await;
        (text, serde_json::from_str(&json).expect("--json prints JSON"))
    })
}

#[test]
fn version_and_status_say_that_it_is_a_build_with_mutants() {
    let (code, said) = cartwheel(&["--version"]);
    assert!(code == 0 && said.contains("MUTANT BUILD"), "{code}: {said}");
    let (text, json) = status(&[]);
    assert!(text.contains("MUTANT BUILD"), "{text}");
    assert_eq!(json["nodes"][0]["mutant"], Value::Null, "no rule is broken unless asked: {json}");
}

#[test]
fn the_mutant_of_a_node_stands_in_its_status() {
    let (text, json) = status(&[("mutant", "expire-hints")]);
    assert!(text.contains("expire-hints"), "{text}");
    assert_eq!(json["nodes"][0]["mutant"], "expire-hints", "{json}");
}

#[test]
fn a_live_campaign_on_a_broken_rule_loses_additions_and_says_so() {
    let store = tempfile::tempdir().expect("a folder");
    let folder = store.path().to_str().expect("a path in UTF-8");
    let campaign = ["campaign", "--mutant", "replicate-only-new-entry", "--seed", "1"];
    let (code, said) =
        cartwheel(&[&campaign[..], &["--time-limit", "12s", "--store", folder]].concat());
    let results = std::fs::read(store.path().join("latest/results.json"));
    let results = results.unwrap_or_else(|error| panic!("no results ({error}); it said:\n{said}"));
    let results: Value = serde_json::from_slice(&results).expect("results are JSON");
    assert_eq!((code, &results["valid?"]), (1, &Value::Bool(false)), "{said}");
    assert!(results["lost-count"].as_u64() > Some(0), "{said}");
    assert!(results["acknowledged-count"].as_u64() > Some(30), "too little was tried: {said}");
    // It says why: which node took an addition in, and which one dropped it.
    let traces = results["traces"].as_object().expect("traces of what was lost");
    let trace = traces.values().next().and_then(Value::as_array).expect("one trace");
    assert!(trace.iter().any(|step| step["stored"] == true), "{said}");
    let simulated = results["simulated"].as_str();
    assert!(simulated.is_some_and(|said| said.contains("--on simulator")), "{said}");
}

#[test]
fn a_replayed_scenario_catches_its_mutant() {
    let store = tempfile::tempdir().expect("a directory");
    let saved = store.path().to_str().expect("a path in UTF-8");
    let mutant = "hint-without-cancelled";
    let replay = format!("{}/model/simulator/seeds/{mutant}.json", env!("CARGO_MANIFEST_DIR"));
    let (code, said) =
        cartwheel(&["simulate", "--replay", &replay, "--mutant", mutant, "--save", saved]);
    assert!(code == 1 && said.contains("cartwheel simulate --replay"), "{code}: {said}");
}

/// Runs `campaign --replay`. Returns its exit code and output, and those of `check` on its history.
fn replay(arguments: &[&str]) -> [(i32, String); 2] {
    let store = tempfile::tempdir().expect("a directory");
    let store = store.path().to_str().expect("a path in UTF-8");
    let replayed =
        cartwheel(&[&["campaign", "-v", "--store", store, "--replay"], arguments].concat());
    [replayed, cartwheel(&["check", "-v", &format!("{store}/latest")])]
}

#[test]
fn nodes_that_alone_have_a_mutant_differ_from_the_model() {
    for (mutant, preset, fact) in [
        ("flip-bit", "siblings", "only on nodes Sent("),
        ("ack-one-copy-early", "siblings", "only on nodes n1 replies"),
        ("background-skips-cache", "hints", "only on nodes n2 sends"),
        ("forget-cancelled", "cart-retry", "only on nodes n1 stores"),
        ("targets-only-cached", "hint-for-all-owners", "as a hint for n1 n2"),
    ] {
        for (code, said) in replay(&[preset, "--seeds", "1..50", "--mutant", mutant]) {
            let differs = said.contains("✗ the nodes differed") && said.contains(fact);
            assert!(code == 1 && differs, "{mutant}: {code}: {said}");
        }
    }
}

#[test]
fn mutated_nodes_follow_the_saved_paths_of_their_mutants() {
    let saved = Path::new(env!("CARGO_MANIFEST_DIR")).join("model/tests/replays");
    let mut followed = 0;
    for file in saved.read_dir().expect("the saved paths") {
        let file = file.expect("an entry").path();
        let [(code, said), (checked, _)] = replay(&[file.to_str().expect("a path in UTF-8")]);
        if code == 254 && said.contains("real nodes cannot follow") {
            continue;
        }
        // Most of these violations show only on the disks.
        let expected = i32::from(said.contains(", mutant "));
        let matches = said.contains("✓ the nodes matched") && !said.contains("ended early");
        assert!([code, checked] == [expected; 2] && matches, "{}: {code}: {said}", file.display());
        followed += 1;
    }
    assert!(followed >= 50, "only {followed} paths were followed");
}
