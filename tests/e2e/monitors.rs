//! Required monitors in campaigns, `check` and `simulate`. The protocol does not promise monotonic
//! reads, so it is its own control.

use std::fs;

use crate::{
    campaigns::{RELAXED_TIMEOUTS, campaign},
    command::cartwheel,
};

const NAME: &str = "strict reads are monotonic";
/// n1's writes reach only n2, whose read repair is slow to reach the other three owners.
const SCHEDULE: &str = "tests/system/controls/monotonic-reads.json";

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
    let flags = format!("{flags} --schedule {SCHEDULE} --n 5 --strict-fraction 0.5 --carts 2");
    let report = judge(&flags, 1, &format!("✗ \"{NAME}\" failed"));
    assert!(report.contains(">monitor in cart-"), "the timeline lacks the violation");
}

#[test]
#[ignore = "slow: runs a live campaign"]
fn saved_schedule_fails_on_real_nodes() {
    schedule_fails("--skip-simulator");
}

#[test]
fn saved_schedule_fails_on_simulated_nodes() {
    schedule_fails("--on simulator");
}

#[test]
fn campaign_is_valid_only_if_it_exercised_the_monitor() {
    let flags = "--on simulator --nemesis none --time-limit 3s --carts 2";
    judge(flags, 0, &format!("✓ {NAME}"));
    judge(&format!("{flags} --strict-fraction 0"), 2, "no request exercised it");
}
