//! The examples: each violates the property that it expects, and passes once its configuration is
//! fixed.

use cartwheel_model::{cli::Outcome, presets::Preset};

use crate::run_model;

/// Checks a preset with these `--set` values.
fn check(preset: &str, overrides: &[&str]) -> (Outcome, String) {
    let mut words = vec!["check", preset];
    words.extend(overrides.iter().flat_map(|line| ["--set", line]));
    run_model(&words)
}

#[test]
fn every_example_violates_what_it_expects() {
    for example in Preset::examples() {
        let expected = example.expects.expect("an example has an `expect` line");
        let (outcome, said) = check(&example.name, &[]);
        assert_eq!(outcome, Outcome::Violated, "{said}");
        assert!(said.contains(&format!("{} violates `{expected}`", example.name)), "{said}");
        assert!(said.contains("This preset fails on purpose. "), "{said}");
        assert!(!said.contains("Expected: "), "the violation has its own explanation: {said}");
    }
}

#[test]
fn plain_check_skips_the_examples() {
    assert!(Preset::all().iter().all(|preset| preset.expects.is_none()));
    // With a limit of one state, every preset that is selected gets a row at once.
    let (_, said) = run_model(&["check", "--max-states", "1", "--set", "states=0"]);
    let has_row = |preset: &Preset| said.contains(&format!("| {} states=0 ", preset.name));
    assert!(Preset::all().iter().all(has_row), "{said}");
    assert!(!Preset::examples().iter().any(has_row), "{said}");
}

#[test]
fn a_fixed_configuration_passes_and_names_the_property() {
    for (name, overrides) in [
        ("lww-loses-a-write", &["conflict=siblings"][..]),
        ("stale-read", &["r=2", "w=2"]),
        ("sloppy-stale-read", &["replica-timeout=0"]),
        ("lost-disk", &["w=2"]),
        ("clock-truncation", &["clock-entries=2"]),
        ("monotonic-reads", &["owners=2", "r=2"]),
    ] {
        let expected = Preset::named(name).and_then(|example| example.expects).expect("an example");
        let (outcome, said) = check(name, overrides);
        assert_eq!(outcome, Outcome::Holds, "{said}");
        assert!(said.contains(&format!("✓ {expected}")), "{said}");
    }
}

#[test]
fn reads_are_fresh_exactly_if_the_quorums_overlap() {
    for n in 2..=3 {
        for (r, w) in (1..=n).flat_map(|r| (1..=n).map(move |w| (r, w))) {
            let overrides = [&*format!("owners={n}"), &*format!("r={r}"), &*format!("w={w}")];
            let (outcome, said) = check("stale-read", &overrides);
            assert_eq!(outcome == Outcome::Holds, r + w > n, "{said}");
        }
    }
}

#[test]
fn a_write_survives_exactly_w_minus_one_lost_disks() {
    for (w, wipes) in [(1, 0), (1, 1), (2, 1), (2, 2), (3, 2)] {
        let (outcome, said) = check("lost-disk", &[&format!("w={w}"), &format!("wipe={wipes}")]);
        assert_eq!(outcome == Outcome::Holds, wipes < w, "{said}");
    }
}

#[test]
fn opt_in_properties_are_checked_only_on_request() {
    let (outcome, said) = check("last-write", &[]);
    assert_eq!(outcome, Outcome::Holds, "{said}");
    assert!(!said.contains("✓ no acknowledged write is lost"), "{said}");
    let (outcome, said) = check("last-write", &["require=no acknowledged write is lost"]);
    assert_eq!(outcome, Outcome::Violated, "{said}");
}

#[test]
fn a_monitor_that_no_request_exercises_is_no_pass() {
    let (outcome, said) = check("last-write", &["require=strict reads are monotonic"]);
    assert_ne!(outcome, Outcome::Holds, "{said}");
    assert!(said.contains("the premise of `strict reads are monotonic`"), "{said}");
}

#[test]
fn a_monitor_that_stops_at_a_lost_disk_gets_no_tick() {
    let (outcome, said) = check("monotonic-reads", &["owners=2", "r=2", "wipe=1"]);
    assert_eq!(outcome, Outcome::Holds, "{said}");
    assert!(said.contains("`strict reads are monotonic` stopped judging"), "{said}");
    assert!(!said.contains("✓ strict reads are monotonic"), "{said}");
}

#[test]
fn a_monitor_takes_the_loser_of_last_write_wins_for_removed() {
    let overrides = [
        "require=strict reads are monotonic",
        "client=get at n1 strict, get at n1 strict",
        "crash=0",
        "handoff=0",
    ];
    let (_, said) = check("last-write", &overrides);
    assert!(said.contains("✓ strict reads are monotonic"), "{said}");
}

#[test]
fn a_write_that_a_client_removed_is_not_lost() {
    for name in ["replaced", "delete-then-put", "cart-replica"] {
        let (outcome, said) = check(name, &["require=no acknowledged write is lost"]);
        assert_eq!(outcome, Outcome::Holds, "{said}");
    }
}

#[test]
fn a_counterexample_is_narrated_unless_verbose() {
    let (_, said) = check("lost-disk", &[]);
    let story = "  1. client 1 sends c1.1 (put, W=1) to n1
       n1 now has {c1.1} [n1:1]
       n1 acknowledges c1.1
  2. n1 loses its disk
       n1 now has nothing   <-- c1.1 is gone from n1
  3. the messages in flight from n1 are lost
";
    assert!(said.contains(story), "{said}");
    let (_, said) = run_model(&["check", "lost-disk", "--verbose"]);
    assert!(said.contains("n1 → n2 Put b/k"), "{said}");
}
