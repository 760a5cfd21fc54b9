//! Quick presets, explored to the end in every test run; the reduction against stateright's own
//! checker; the documented table of rules; saved replays.

use std::{fs, path::Path};

use cartwheel_model::{
    browse::Browsed,
    cli::Outcome,
    coverage::Coverage,
    decrees::DecreeModel,
    explore::{Explorable, Limits, Verdict, exhaust},
    model::WorldModel,
    preset::{Plan, Preset},
    replay::Replay,
};
use cartwheel_protocol::rules::{HAS_MUTANTS, Rules};
use stateright::{Checker, Model};

use crate::run_model;

#[test]
fn quick_presets_are_explored_to_the_end_and_show_their_witnesses() {
    let quick = Preset::all().iter().filter(|preset| preset.is_quick());
    let quick = quick.map(|preset| preset.name.as_str());
    let words: Vec<&str> = ["check"].into_iter().chain(quick).collect();
    assert!(words.len() > 30, "most presets are quick");
    let (outcome, said) = run_model(&words);
    assert_eq!(outcome, Outcome::Holds, "{said}");
    assert_eq!(said.matches("| to the end |").count(), words.len() - 1, "{said}");
}

/// Combinations that only presets show which are too large for every test run; `check` explores
/// those.
const IN_LARGE_PRESETS: &[&str] = &[
    "Sync × a reap round",
    "SyncPage × a reap round",
    "Compare × a reap round",
    "CompareOk × a reap round",
    "Keys × a reap round",
    "KeysOk × a reap round",
    "Mend × a raise",
    "Judge × a raise",
    "Reap × a change of the layout",
    "Reap × a reap round",
    "Outdated × a change of the layout",
    "Outdated × a reap round",
    "the barrier of merged pages × a change of the layout",
    "the barrier of an empty store × a raise",
    "the barrier of an empty store × a change of the layout",
    "the barrier of an empty store × a reap round",
    "the barrier of a verdict × a raise",
    "the barrier of a verdict × a change of the layout",
    "the barrier of a verdict × a reap round",
];

#[test]
fn no_combination_of_object_way_and_event_is_lost() {
    let mut coverage = Coverage::default();
    for preset in Preset::all().iter().filter(|preset| preset.is_quick()) {
        if let Plan::World(plan) = &preset.plan {
            let model = WorldModel::new(plan, Rules::sound());
            coverage.add(&exhaust(&model, true, Limits::default(), &mut |_, _| true).coverage);
        }
    }
    let missing: Vec<String> = coverage.missing().iter().map(ToString::to_string).collect();
    assert_eq!(missing, IN_LARGE_PRESETS, "see model/src/coverage.rs");
    assert_eq!(coverage.needless_exceptions(), [], "they can be shown after all");
}

#[test]
fn presets_know_about_how_many_states_they_have() {
    for preset in Preset::all().iter().filter(|preset| preset.is_quick()) {
        let (_, said) = run_model(&["check", &preset.name]);
        let row = said.lines().find(|line| line.ends_with("| to the end |")).expect("a row");
        let states = row.split('|').nth(2).and_then(|cell| cell.trim().parse::<u64>().ok());
        let states = states.expect("a count");
        let known = preset.states.expect("it is quick");
        let is_near = states <= 2 * known && known <= 2 * states;
        assert!(is_near, "{} has {states} states, and its file says {known}", preset.name);
    }
}

/// Checks that our exploration visits as many states as one that takes every order, and as
/// stateright's.
fn compare<M: Explorable>(name: &str, settings: &[&str], model: fn(&Preset) -> M) {
    let settings: Vec<String> = settings.iter().map(|&setting| setting.into()).collect();
    let preset = &Preset::find(name, &settings).expect("a preset");
    let explore = |reduces| exhaust(&model(preset), reduces, Limits::default(), &mut |_, _| true);
    let reduced = explore(true);
    let whole = explore(false);
    assert!(matches!(reduced.verdict, Verdict::Complete), "{name}");
    assert_eq!(reduced.states, whole.states, "{name}");
    assert!(reduced.generated < whole.generated, "{name}: nothing is left out");
    let referee = Browsed(model(preset)).checker().spawn_dfs().join();
    assert_eq!(referee.unique_state_count() as u64, whole.states, "{name}");
    referee.assert_properties();
}

#[test]
fn steps_that_commute_are_left_out_and_no_state_is() {
    // Crashes, duplicates, hints, retried additions, trees, changes, damage, reaping, zones, votes.
    let worlds = [
        "owners-crash",
        "duplicates",
        "late-owner",
        "cart-retry",
        "cart-clients",
        "wipe-and-crash",
        "anti-entropy",
        "anti-entropy-lost",
        "replace",
        "dead-owner",
        "put-back",
        "zones",
        "reap",
    ];
    let world = |preset: &Preset| WorldModel::new(preset.world(), Rules::sound());
    worlds.into_iter().for_each(|name| compare(name, &[], world));
    // What is sent to a lost node vanishes, so that steps commute there and nowhere else.
    compare("fallback-wipe", &["suspect=0", "handoff=1"], world);
    let votes = |preset: &Preset| match &preset.plan {
        Plan::Decrees(plan) => DecreeModel::new(plan, Rules::sound()),
        Plan::World(_) => panic!("{} has no votes", preset.name),
    };
    ["two-proposers", "one-change", "reap-vote"]
        .into_iter()
        .for_each(|name| compare(name, &[], votes));
}

/// The cells of a row of the table, without the figures of a run.
fn declared(line: &str) -> Option<Vec<&str>> {
    let cells: Vec<&str> = line.strip_prefix('|')?.split('|').map(str::trim).collect();
    Some(cells[..cells.len().min(4)].to_vec())
}

#[test]
fn the_documented_table_of_rules_is_the_printed_one() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/rules.md");
    let text = fs::read_to_string(file).expect("the rules are there");
    let documented = text.split("\n## ").find(|section| section.starts_with("The table"));
    let documented = documented.expect("the table is there");
    let (_, printed) = run_model(&["list"]);
    let rows = |text: &str| -> Vec<Vec<String>> {
        let rows = text.lines().filter_map(declared);
        rows.map(|row| row.into_iter().map(str::to_owned).collect()).collect()
    };
    assert!(rows(&printed).len() > 50);
    assert_eq!(rows(documented), rows(&printed), "run `model check --mutants` and copy its table");
}

#[test]
fn saved_replays_end_as_their_headers_say() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/replays");
    let mut ran = 0;
    for file in fs::read_dir(folder).expect("the folder is there") {
        let path = file.expect("it can be listed").path();
        let replay = Replay::read(&fs::read_to_string(&path).expect("it is text"));
        let replay = replay.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        if replay.scenario.mutant.is_some() && !HAS_MUTANTS {
            continue;
        }
        let ended = replay.run(&mut |_| {});
        let error = ended.err().map(|error| error.to_string());
        let hint = "CARTWHEEL_REGENERATE=1 cargo test -p cartwheel-model --features mutants";
        assert_eq!(error, None, "{}; regenerate on purpose: {hint}", path.display());
        ran += 1;
    }
    assert!(ran > 0, "there are replays");
}
