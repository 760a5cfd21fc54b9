//! The model of item storage: property tests of rules G1, G2, G5 and G8 on the real [`Record`].
//!
//! A *story* is a sequence of reads and writes by three writers with arbitrary clocks, on one
//! register or cart. Each read merges any subset of the earlier commits. The oracle is written from
//! the rules and from DynamoDB's documentation; it uses the parser's syntax tree, but nothing that
//! evaluates it. These properties are checked:
//!
//! - **Sequential semantics.** Writes that have read each other give exactly DynamoDB's items and
//!   errors ([`sequential`]). So does any write, relative to the item that it was shown.
//! - **Nothing is lost, doubled or invented.** Every item that a read shows is the replay of the
//!   writes' edits, each once, in an order that the clocks and reads permit ([`history`],
//!   [`replay`]). Only a sweep or an overwrite may drop an edit, and a timely renewal counts.
//! - **Idempotence.** A retry that reads an earlier attempt's commit changes nothing.
//! - **Availability.** The always-writable forms never ask for a strict read, and answers that
//!   depend on the old value never come from a sloppy one ([`run`]).
//! - **Merging** is commutative, idempotent and associative ([`laws`]).
//!
//! The seed is fixed unless `PROPTEST_CASES` is set, which asks for a longer run with a random
//! seed. A failure prints the transcript of a minimal story.

mod cluster;
mod document;
mod edit;
mod history;
mod laws;
mod replay;
mod run;
mod sequential;
mod story;
mod witness;

use std::{collections::BTreeMap, env, fmt::Debug};

use proptest::{
    prelude::*,
    strategy::ValueTree,
    test_runner::{RngSeed, TestError, TestRunner},
};
use serde_json::json;

use self::{
    history::TTL,
    run::{Run, Violation},
    story::Story,
    witness::Witness,
};
use crate::{mutants::Mutant, tables::Table};

/// The number of stories per property in a default run.
const CASES: u32 = 400;
/// The number of stories within which each mutant must be caught, and each witness reached.
const MAX_CASES: u32 = 2_000;

#[test]
fn writes_that_read_each_other_give_the_sequential_result() {
    holds(story::sequential(), is_sequential);
}

#[test]
fn concurrent_writes_lose_nothing_and_count_once() {
    holds(story::concurrent(), is_explained);
}

#[test]
fn late_attempts_lose_nothing() {
    late_attempts_are_explained().unwrap_or_else(|report| panic!("{report}"));
}

#[test]
fn renewal_survives_a_write_that_missed_it() {
    missed_renewals_are_explained().unwrap_or_else(|report| panic!("{report}"));
}

#[test]
fn superseded_edits_need_not_count() {
    let reports = story::superseded_edits().map(|story| is_explained(&story).err());
    let reports: Vec<_> = reports.into_iter().flatten().collect();
    assert!(reports.is_empty(), "{}", reports.join("\n\n"));
}

#[test]
fn merging_is_commutative_idempotent_and_associative() {
    holds(laws::cases(), laws::check);
}

#[test]
fn every_mutant_is_caught() {
    let survivors = Mutant::ITEMS.iter().filter(|mutant| {
        if mutant
            .with(|| late_attempts_are_explained().and(missed_renewals_are_explained()))
            .is_err()
        {
            return false;
        }
        let mut runner = TestRunner::deterministic();
        let strategy = (story::sequential(), story::concurrent(), laws::cases());
        !(0..MAX_CASES).any(|_| {
            let (sequential, concurrent, merges) = draw(&strategy, &mut runner);
            let check = || {
                is_sequential(&sequential)?;
                is_explained(&concurrent)?;
                laws::check(&merges)
            };
            // A story that also fails without the mutant proves nothing about it.
            mutant.with(check).is_err() && check().is_ok()
        })
    });
    assert_eq!(survivors.collect::<Vec<_>>(), Vec::<&Mutant>::new());
}

#[test]
fn stories_reach_every_situation_in_both_kinds_of_table() {
    let mut missing: BTreeMap<bool, Vec<Witness>> = [false, true]
        .map(|sorted| (sorted, Witness::ALL.into_iter().filter(|of| of.applies(sorted)).collect()))
        .into();
    let mut runner = TestRunner::new(fixed_config());
    let stories = story::concurrent();
    for _ in 0..MAX_CASES {
        let story = draw(&stories, &mut runner);
        let table = table(story.has_sort_key);
        let mut run = Run::new(&table, false);
        assert_eq!(run.play(&story), Ok(()), "{run}");
        missing.entry(story.has_sort_key).or_default().retain(|of| !run.witnesses.contains(of));
        if missing.values().all(Vec::is_empty) {
            return;
        }
    }
    panic!("never reached, by whether the table has a sort key: {missing:?}");
}

fn late_attempts_are_explained() -> Result<(), Violation> {
    story::late_attempts().iter().chain(&story::repeated_overwrites()).try_for_each(is_explained)
}

fn missed_renewals_are_explained() -> Result<(), Violation> {
    story::missed_renewals().iter().try_for_each(is_explained)
}

fn is_sequential(story: &Story) -> Result<(), Violation> {
    play(story, true)
}

fn is_explained(story: &Story) -> Result<(), Violation> {
    play(story, false)
}

fn play(story: &Story, is_sequential: bool) -> Result<(), Violation> {
    let table = table(story.has_sort_key);
    let mut run = Run::new(&table, is_sequential);
    run.play(story).map_err(|violation| format!("{run}Violation: {violation}"))
}

/// Checks a property on generated cases, and panics with the report of a minimal failing one.
fn holds<T: Debug>(cases: impl Strategy<Value = T>, check: fn(&T) -> Result<(), Violation>) {
    let mut config = fixed_config();
    if env::var_os("PROPTEST_CASES").is_some() {
        let ProptestConfig { cases, rng_seed, .. } = ProptestConfig::default();
        config = ProptestConfig { cases, rng_seed, ..config };
    }
    match TestRunner::new(config).run(&cases, |case| check(&case).map_err(TestCaseError::fail)) {
        Ok(()) => {}
        Err(TestError::Fail(report, _) | TestError::Abort(report)) => panic!("{report}"),
    }
}

fn fixed_config() -> ProptestConfig {
    ProptestConfig {
        cases: CASES,
        rng_seed: RngSeed::Fixed(0),
        max_shrink_iters: 5_000,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

fn draw<S: Strategy>(strategy: &S, runner: &mut TestRunner) -> S::Value {
    strategy.new_tree(runner).expect("the generator rejects nothing").current()
}

/// Returns a table whose items expire.
fn table(has_sort_key: bool) -> Table {
    let mut table = json!(Table::example("Items"));
    table["expires"] = json!(TTL);
    if has_sort_key {
        table["sort"] = json!({ "key": "sort", "key_type": "S" });
    }
    serde_json::from_value(table).expect("the fields are those of a table")
}
