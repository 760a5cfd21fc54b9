//! `--set` and `--without`: presets that refuse them, and what they switch off on purpose.

use cartwheel_model::{
    cli::{Outcome, single_faults},
    presets::Preset,
};

use crate::{refusal, run_model};

/// Runs `check` with these words, and returns its output, which must have this outcome.
fn check(words: &[&str], expected: Outcome) -> String {
    let (outcome, said) = run_model(&[&["check"], words].concat());
    assert_eq!(outcome, expected, "{words:?}: {said}");
    said
}

#[test]
fn subject_skips_and_names_the_presets_that_refuse_an_override() {
    let said = check(&["ring", "--set=n=3", "--max-states=1"], Outcome::Incomplete);
    assert!(said.contains("\n  ring-join: ") && !said.contains("| ring-join "), "{said}");
    assert!(said.contains("| forward n=3 ") && said.contains(" more skipped), "), "{said}");
}

#[test]
fn refusal_is_an_error_for_a_named_preset_or_if_no_preset_is_left() {
    assert!(refusal(&["check", "forward", "ring-join", "--set=n=3"]).starts_with("ring-join: "));
    assert!(refusal(&["check", "ring", "--set=crush=1"]).contains("did you mean `crash`?"));
    assert!(refusal(&["check", "membership", "--without=read-repair"]).contains("no replicas"));
}

#[test]
fn mechanisms_are_named_as_in_campaigns() {
    for (preset, flag, expected) in [
        ("hints", "--without=read-repairs", "did you mean `read-repair`?"),
        ("hints", "--set=hinted-handoff=0", "switch it off with `--without hinted-handoff`"),
        ("default-cart", "--without=vector-clocks", "needs a preset of a register"),
    ] {
        let message = refusal(&["check", preset, flag]);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn what_is_switched_off_is_a_note() {
    for (preset, flag, event) in [
        ("hints", "--set=handoff=0", "a hint is delivered"),
        ("hints", "--without=hinted-handoff", "a hint is delivered"),
        ("hints", "--without=sloppy-quorums", "w is met by a fallback"),
        ("recover", "--without=read-repair", "a read of every owner follows a loss"),
        ("anti-entropy", "--without=anti-entropy", "owners compare trees"),
    ] {
        let said = check(&[preset, flag], Outcome::Holds);
        let note = format!("note: with these overrides, this never happened: {event}");
        assert!(said.contains(&note), "{said}");
    }
}

#[test]
fn switching_off_excuses_nothing_that_the_command_asks_for() {
    for (line, missing) in [
        ("shows=a hint is delivered", "a hint is delivered"),
        ("repoll=1", "an event of the budget `repoll`"),
        ("client=get at n1 after c2.1", "the task c2.1"),
        ("require=every read sees acknowledged writes", "the premise of"),
    ] {
        let said = check(&["hints", "--set=handoff=0", "--set", line], Outcome::Violated);
        assert!(said.contains(&format!("vacuous; this never happened: {missing}")), "{said}");
    }
}

#[test]
fn zero_switches_off_only_what_the_file_has() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, "client: put at n1\nshows: a node restarts\n").expect("written");
    let said = check(&[&file.path().to_string_lossy(), "--set=crash=0"], Outcome::Violated);
    assert!(said.contains("VACUOUS"), "{said}");
}

#[test]
fn reads_are_fresh_without_sloppy_quorums_and_writes_are_lost_without_vector_clocks() {
    let said = check(&["sloppy-stale-read", "--without=sloppy-quorums"], Outcome::Holds);
    assert!(said.contains("✓ every read sees acknowledged writes"), "{said}");
    let words = ["lww-loses-a-write", "--set=conflict=siblings", "--without=vector-clocks"];
    assert!(check(&words, Outcome::Violated).contains("violates `no acknowledged write is lost`"));
}

/// Their warm-ups, which lose the messages to an owner, cannot finish without a fallback.
#[test]
fn write_that_needs_a_fallback_is_no_violation_without_sloppy_quorums() {
    for preset in ["hint-replaced", "reap-other+drop"] {
        let message = refusal(&["check", preset, "--without=sloppy-quorums"]);
        assert!(message.contains("cannot finish"), "{message}");
    }
}

#[test]
fn single_preset_that_holds_prints_its_cluster_and_budgets() {
    let no_disk = "No disk is lost in this preset";
    let said = check(&["lost-disk", "--set=wipe=0", "--without=read-repair"], Outcome::Holds);
    assert!(said.contains("Cluster:  N=3 R=2 W=1, without read-repair; no faults\n"), "{said}");
    assert!(said.contains(no_disk) && said.contains("--set crash=1"), "{said}");
    let said = check(&["lost-disk", "--set=w=2"], Outcome::Holds);
    assert!(said.contains("W=2; budget: wipe=1\n") && !said.contains(no_disk), "{said}");
    assert!(!said.contains("--set crash=1"), "{said}");
}

#[test]
fn single_faults_lose_a_disk_only_if_that_excuses_no_requirement() {
    let has = |name, fault| {
        let variants = single_faults(Preset::named(name).expect("a preset"));
        variants.iter().any(|variant| variant.overrides == [fault])
    };
    assert!(has("stale-read", "crash=1") && has("unread-value", "wipe=1"));
    assert!(!has("stale-read", "wipe=1") && !has("stale-read", "rollback=1"));
}

#[test]
fn preset_without_mechanisms_round_trips_through_text() {
    let overrides = ["without=hinted-handoff", "without=vector-clocks"].map(String::from);
    let preset = Preset::find("hints", &overrides).expect("a preset");
    let again = Preset::read("again", &preset.to_string(), &[]).expect("a preset");
    assert_eq!(again.world(), preset.world());
}
