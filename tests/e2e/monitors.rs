//! Required monitors in campaigns, `check` and `simulate`. The protocol does not promise monotonic
//! reads, so it is its own control.

use std::fs;

use crate::{
    campaigns::{RELAXED_TIMEOUTS, campaign},
    command::cartwheel,
};

const NAME: &str = "strict reads are monotonic";
/// For seconds, n1's writes reach only n2. A read at n2 finds them, and one at n4 does not. The
/// clients are pinned, because a write that fails over would reach the other owners.
const CONTROL: &str = "--schedule tests/system/controls/monotonic-reads.json --n 5 \
    --strict-fraction 1 --add-fraction 0.1 --concurrency 150 --pinned-clients 150 --carts 10 \
    --cart-size 1";

/// Runs a campaign that requires the monitor, and expects this exit code and text of it and of
/// `check`. Returns its report.
fn judge(flags: &str, expected: i32, text: &str) -> String {
    let store = tempfile::tempdir().expect("a directory");
    let mut arguments = vec!["--require", NAME, "--seed", "1"];
    arguments.extend(flags.split(' ').chain(RELAXED_TIMEOUTS));
    let (code, _, said) = campaign(store.path(), &arguments);
    let run = store.path().join("latest");
    for (code, said) in [(code, said), cartwheel(&["check", &run.to_string_lossy()])] {
        assert!(code == expected && said.contains(text), "{code}: {said}");
    }
    fs::read_to_string(run.join("report.html")).expect("a report")
}

fn schedule_fails(flags: &str) {
    let flags = format!("{flags} {CONTROL}");
    let report = judge(&flags, 1, &format!("✗ \"{NAME}\" failed"));
    assert!(report.contains(">monitor in cart-"), "the timeline lacks the violation");
    for detail in [
        "which an earlier one returned: client ",
        " read it at ",
        " missed it at ",
        "Faults meanwhile: ",
    ] {
        assert!(report.contains(detail), "the story lacks `{detail}`");
    }
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn saved_schedule_fails_on_real_nodes() {
    schedule_fails("--skip-simulator --http-fraction 0");
}

#[test]
fn saved_schedule_fails_on_simulated_nodes() {
    schedule_fails("--on simulator");
}

#[test]
fn scenario_fails_only_if_it_requires_the_monitor() {
    let dir = tempfile::tempdir().expect("a directory");
    let save = dir.path().to_string_lossy();
    let replay = |file: &str, flags: &[&str]| {
        cartwheel(&[&["simulate", "--replay", file, "--save", &save], flags].concat())
    };
    let scenario = "tests/system/controls/monotonic-reads.scenario.json";
    assert_eq!(replay(scenario, &[]).0, 0);
    let saved = format!("{save}/seed-1.json");
    for (code, said) in [replay(scenario, &["--require", NAME]), replay(&saved, &[])] {
        assert!(code == 1 && said.contains("a strict read misses"), "{code}: {said}");
    }

    let (code, said) =
        replay("model/simulator/seeds/client-never-hedges.json", &["--require", NAME]);
    assert!(code == 2 && said.contains("no request exercised"), "{code}: {said}");
}

#[test]
fn verdict_says_that_the_monitor_stopped_judging() {
    let flags = "--on simulator --nemesis wipe --time-limit 10s --carts 2";
    judge(flags, 0, "checked; stopped judging");
}

#[test]
fn history_that_has_lost_a_line_is_unknown() {
    let item = r#"{"add_id":"a1","sku":"milk","quantity":1}"#;
    let items = format!("[{item}]");
    let mut lines = Vec::new();
    for (f, value) in [("add", item), ("read", &items), ("cancel", r#"["a1"]"#), ("read", "[]")] {
        lines.extend(["invoke", "ok"].map(|kind| {
            let value = if (kind, f) == ("invoke", "read") { "null" } else { value };
            format!(
                r#"{{"process":0,"type":"{kind}","f":"{f}","value":["a",{value}],"strict":true}}"#
            )
        }));
    }

    let file = tempfile::NamedTempFile::new().expect("a file");
    for lost in 0..lines.len() {
        fs::write(&file, [&lines[..lost], &lines[lost + 1..]].concat().join("\n")).expect("a file");
        let (code, said) = cartwheel(&["check", &file.path().to_string_lossy(), "--require", NAME]);
        assert_eq!(code, 2, "without line {lost}: {said}");
    }
}

#[test]
fn campaign_is_valid_only_if_it_exercised_the_monitor() {
    let flags = "--on simulator --nemesis none --time-limit 3s --carts 2";
    judge(flags, 0, &format!("✓ {NAME}"));
    judge(&format!("{flags} --strict-fraction 0"), 2, "no request exercised it");
}
