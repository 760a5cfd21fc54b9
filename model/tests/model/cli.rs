//! The model's command line: outcomes, refusals and figures.

use std::fs;

use cartwheel_model::cli::Outcome;
use cartwheel_protocol::rules::HAS_MUTANTS;

use crate::run_model;

#[test]
fn an_exploration_that_reaches_a_limit_is_incomplete() {
    let (outcome, said) = run_model(&["check", "owners-crash", "--max-states", "100"]);
    assert_eq!(outcome, Outcome::Incomplete, "{said}");
    let row = said.lines().find(|line| line.starts_with("| owners-crash |"));
    assert!(row.is_some_and(|row| row.ends_with("| INCOMPLETE |")), "{said}");
    assert_eq!(Outcome::Incomplete.code(), 2);
}

#[test]
fn limits_of_time_and_memory_stop_a_large_preset() {
    let mut limits = vec![("--max-time-s", "the limit of time was met")];
    if cfg!(target_os = "linux") {
        limits.push(("--max-memory-mib", "the limit of memory was met"));
    }
    for (flag, reason) in limits {
        let (outcome, said) =
            run_model(&["check", "read-write-three", "--threads", "2", flag, "0"]);
        assert_eq!(outcome, Outcome::Incomplete, "{said}");
        assert!(said.contains(reason), "{said}");
    }
}

#[test]
fn a_vacuous_exploration_fails() {
    let (outcome, said) = run_model(&["check", "restart", "--set", "crash=0"]);
    assert_eq!(outcome, Outcome::Violated, "{said}");
    assert!(said.contains("never seen: a node restarts"), "{said}");
}

#[test]
fn bad_arguments_are_refused_and_named() {
    for (words, said) in [
        (&["check", "nowhere"][..], "`nowhere` is no preset, and no file"),
        (&["check", "restart", "--set", "crush=1"], "--set crush: there is nothing of that name"),
        (&["check", "restart", "--set", "crash=x"], "`x` is not a number from 0 to 255"),
        (&["check", "restart", "--set", "w=9"], "r=2 and w=9 are no strict quorums of 2 owners"),
        (&["check", "restart", "--set", "suspects=n1 n9"], "there is no node n9; there are 2"),
        (&["check", "restart", "--set", "client=put"], "`put` names no node: at n1"),
        (&["check", "restart", "--set", "client=put at n1 after c9.1"], "there is no task c9.1"),
        (&["check", "--mutant", "x"], "there is no mutant `x`; there are counter-per-key"),
        (&["replay", "no-such-file"], "no-such-file"),
        (&["explore", "nowhere"], "`nowhere` is no preset"),
    ] {
        let (outcome, out) = run_model(words);
        assert_eq!((outcome, outcome.code()), (Outcome::BadArguments, 254), "{words:?} {out}");
        assert!(out.contains(said), "{words:?} {out}");
    }
}

#[test]
fn a_preset_can_be_read_from_a_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("mine.preset");
    let path = file.to_str().expect("a path of letters");
    fs::write(&file, "why: Two owners and a write.\nowners: 2\nclient: put at n1\n")
        .expect("written");
    let (outcome, said) = run_model(&["check", path, "--set", "duplicate=1"]);
    assert_eq!(outcome, Outcome::Holds, "{said}");
    assert!(said.contains("mine.preset duplicate=1"), "{said}");
    fs::write(&file, "owners: 2\n\nclient: put on n1\n").expect("written");
    let (outcome, said) = run_model(&["check", path]);
    assert_eq!(outcome, Outcome::BadArguments);
    assert!(said.contains("line 3: client: `on` is not understood"), "{said}");
}

#[test]
fn a_build_without_mutants_explains_how_to_enable_them() {
    if HAS_MUTANTS {
        return;
    }
    for words in [&["check", "--mutant", "ack-before-sync"][..], &["check", "--mutants"]] {
        let (outcome, said) = run_model(words);
        assert_eq!(outcome, Outcome::BadArguments);
        assert!(said.contains("this build has no mutants; run cargo run --release"), "{said}");
    }
    assert!(run_model(&["list"]).1.contains("--features mutants -- model check --mutants"));
}

#[test]
fn a_mutant_that_is_not_caught_is_no_success() {
    if !HAS_MUTANTS {
        return;
    }
    let (outcome, said) = run_model(&["check", "--mutants", "--max-states", "50"]);
    assert_eq!(outcome, Outcome::Incomplete, "{said}");
    assert!(said.contains("NOT CAUGHT |"), "{said}");
    assert!(said.contains("| caught "), "{said}");
}

#[test]
fn a_violation_is_explained_and_saved() {
    if !HAS_MUTANTS {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().to_str().expect("a path of letters");
    let words = ["check", "cart-hint", "--mutant", "hint-without-cancelled", "--save", path];
    let (outcome, said) = run_model(&words);
    assert_eq!(outcome, Outcome::Holds, "{said}");
    let why =
        "was promised on 2 disks at step 6, and n1 alone holds it durably. Step 9 took the copy";
    assert!(said.contains(why), "{said}");
    let stem = dir.path().join("cart-hint-hint-without-cancelled");
    let json = fs::read_to_string(stem.with_extension("json")).expect("it was saved");
    assert!(json.contains("\"property\": \"acknowledged is durable\""), "{json}");
    let diagram = fs::read_to_string(stem.with_extension("svg")).expect("it was saved");
    assert!(diagram.starts_with("<svg"), "{diagram}");
    let replay = stem.with_extension("replay");
    let (outcome, said) = run_model(&["replay", replay.to_str().expect("a path of letters")]);
    assert_eq!(outcome, Outcome::Violated, "{said}");
}

#[test]
fn witnesses_are_counted_and_rules_where_there_are_mutants() {
    let (outcome, said) = run_model(&["check", "cart-bound", "foreign", "--verbose"]);
    assert_eq!(outcome, Outcome::Holds, "{said}");
    assert_eq!(said.matches("| to the end |").count(), 2, "{said}");
    assert!(said.contains(" × a foreign context is refused"), "{said}");
    let count = |text: &str| said.matches(text).count();
    assert_eq!(count("only builds with mutants") + count("Only builds"), usize::from(!HAS_MUTANTS));
    assert_eq!(said.contains(" is asked for (against "), HAS_MUTANTS, "{said}");
}
