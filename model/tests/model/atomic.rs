//! `model atomic`. `.ci/nightly presets` checks all of its presets in a release build.

use cartwheel_model::cli::Outcome;

use crate::{refusal, run_model};

#[test]
fn small_presets_are_linearizable() {
    let (outcome, output) = run_model(&["atomic", "lock-then-read", "two-readers"]);
    assert_eq!((outcome, output.matches("holds").count()), (Outcome::Holds, 2), "{output}");
    assert!(output.contains("✓ the history is linearizable"), "{output}");
}

#[test]
fn mistyped_names_get_a_suggestion() {
    assert!(refusal(&["atomic", "lokcs"]).contains("did you mean `locks`"));
    assert!(refusal(&["atomic", "--mutant", "no-final-got"]).contains("`no-final-get`"));
}

#[cfg(not(feature = "mutants"))]
#[test]
fn a_build_without_mutants_says_how_to_get_them() {
    assert!(refusal(&["atomic", "--mutant", "no-final-get"]).contains("--features mutants"));
}

#[cfg(feature = "mutants")]
#[test]
fn every_mutant_is_caught_with_a_trace() {
    for mutant in cartwheel_atomic::Mutant::ALL {
        let (outcome, output) = run_model(&["atomic", "--mutant", mutant.name()]);
        assert_eq!(outcome, Outcome::Holds, "{mutant:?}: {output}");
        if *mutant == cartwheel_atomic::Mutant::SharedBallots {
            assert!(output.contains("depends on their order"), "{output}");
            continue;
        }
        // The history of this mutant is linearizable.
        let is_unsettled = *mutant == cartwheel_atomic::Mutant::ConditionIgnoresPromise;
        let conclusion = if is_unsettled { "took effect after it" } else { "No order of" };
        assert!(output.contains("returns: ") && output.contains(conclusion), "{output}");
    }
}

#[cfg(feature = "mutants")]
#[test]
fn a_mutant_that_survives_fails_the_command() {
    let words = ["atomic", "lock-then-read", "--mutant", "retry-applied-twice"];
    let (outcome, output) = run_model(&words);
    assert_eq!(outcome, Outcome::Violated, "{output}");
    assert!(output.contains("NOT CAUGHT") && !output.contains('✓'), "{output}");
}
