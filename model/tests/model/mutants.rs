//! Mutants: each is caught by the property that the table declares, in a preset in which all
//! properties hold without it.
//!
//! With UPDATE_GOLDENFILES=1 the shortest traces are written to `tests/replays`. Read them before
//! you commit them.

use std::{fs, path::Path};

use cartwheel_model::{
    budget::Budget,
    counterexample::replay::{self, Replay, Scenario},
    explore::{Limits, Report, Verdict, exhaust, shortest},
    model::WorldModel,
    mutants::Caught,
    presets::{Plan, Preset},
    property::Property,
};
use cartwheel_protocol::mutants::Mutant;
use stateright::{Checker, HasDiscoveries, Model};

fn limits() -> Limits {
    // The command's own limits of time and memory: the speed of a machine is not tested here.
    Limits { states: 5_000_000, ..Limits::default() }
}

fn nearest(plan: &Plan, mutant: Option<Mutant>) -> Report {
    shortest(plan, mutant, limits())
}

/// Writes the replay of a mutant's shortest trace.
fn regenerate(entry: &Caught, report: &Report) {
    let preset = entry.preset().clone();
    if let (Verdict::Violated(found), Plan::World(_)) = (&report.verdict, &preset.plan) {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/replays");
        // A mutant that several presets catch has a file for each of them.
        let is_first = Caught::of(entry.mutant).is_some_and(|first| first.preset == entry.preset);
        let suffix = if is_first { String::new() } else { format!("-in-{}", entry.preset) };
        let file = dir.join(format!("{}{suffix}.replay", entry.mutant));
        let scenario = Scenario { preset, mutant: Some(entry.mutant) };
        let text = replay::write(&scenario, found, env!("CARGO_PKG_VERSION"));
        fs::write(file, text).expect("the directory can be written to");
    }
}

#[test]
fn every_mutant_is_caught_as_declared() {
    let regenerates = std::env::var("UPDATE_GOLDENFILES").is_ok_and(|value| value == "1");
    let caught = |entry: &Caught| {
        let report = nearest(&entry.preset().plan, Some(entry.mutant));
        if regenerates {
            regenerate(entry, &report);
        }
        match report.verdict {
            Verdict::Violated(found) if found.property == entry.property => {
                let trace = found.to_string();
                let exact = ["seen [", "@i", "i11.", "i12.", "i21.", "=milk", "hint targets:"];
                let left = exact.iter().find(|notation| trace.contains(**notation))?;
                Some(format!("{}: the trace has the exact notation `{left}`", entry.mutant))
            }
            Verdict::Violated(found) => Some(format!("{}: {}", entry.mutant, found.property)),
            Verdict::Complete => Some(format!("{}: not caught", entry.mutant)),
            Verdict::Incomplete(limit) => Some(format!("{}: {limit}", entry.mutant)),
        }
    };
    let wrong: Vec<String> = Caught::all().filter_map(caught).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn counterexamples_of_the_membership_model_replay() {
    let is_of_membership = |entry: &&Caught| matches!(entry.preset().plan, Plan::Decrees(_));
    let entry = Caught::all().find(is_of_membership).expect("it catches a mutant");
    let scenario = Scenario { preset: entry.preset().clone(), mutant: Some(entry.mutant) };
    let report = nearest(&scenario.preset.plan, scenario.mutant);
    let Verdict::Violated(found) = report.verdict else { panic!("{scenario} holds") };

    let replay = Replay::read(&replay::write(&scenario, &found, "test")).expect("a valid file");
    let replayed = replay.run(&mut |_| {}).expect("it violates the same property");
    assert_eq!(replayed.state, found.end);
}

/// `model check` searches depth-first, so it must find what the breadth-first search finds.
#[test]
fn the_depth_first_search_catches_every_mutant() {
    let holds = |entry: &&Caught| {
        let mutant = Some(entry.mutant);
        let verdict = exhaust(&entry.preset().plan, mutant, limits(), 1, &mut |_, _| true).verdict;
        !matches!(verdict, Verdict::Violated(_))
    };
    let missed: Vec<String> =
        Caught::all().filter(holds).map(|entry| entry.mutant.to_string()).collect();
    assert_eq!(missed, [""; 0]);
}

#[test]
fn a_message_that_is_never_resent_is_missed_only_if_messages_are_lost() {
    for mutant in [Mutant::HintSentOnce, Mutant::ExchangeNeverTimesOut] {
        let plan = Caught::of(mutant).expect("it is in the table").preset().world().clone();
        let plan = Plan::World(Box::new(plan.may(Budget::Drop, 0)));
        let verdict = nearest(&plan, Some(mutant)).verdict;
        assert!(matches!(verdict, Verdict::Complete), "{mutant}: {verdict:?}");
    }
}

#[test]
fn a_warm_up_excuses_only_the_acknowledgements_that_it_loses() {
    // The write follows the warm-up, belongs to another client, or has a reachable coordinator.
    for tasks in [
        "client: get at n2 quorum 1, put at n2\nbegins-after: c1.1\nunreachable: n2",
        "client: put at n2\nclient: get at n2 quorum 1\nbegins-after: c2.1\nunreachable: n2",
        "client: put at n1\nbegins-after: c1.1\nunreachable: n4\noutsiders: 1\npartitions: 4\n\
         key-owners: n1 n3\nzones: 0 0 1 0\nsuspects: n1 n3",
    ] {
        let cluster = "owners: 2\nfallbacks: 1\nzones: 0 1 1\nspread: zone\nreplica-timeout: 1";
        let text = format!("{cluster}\n{tasks}\n");
        let preset = Preset::read("late", &text, &[]).expect("a valid preset");
        let verdict = nearest(&preset.plan, Some(Mutant::LateOwnerIgnored)).verdict;
        let Verdict::Violated(found) = verdict else { panic!("{tasks}: {verdict:?}") };
        assert_eq!(found.property, Property::ReplicatedWritesAreAcked, "{tasks}");
    }
}

/// The mutant's shortest trace ends at a false acknowledgement. This one goes on to the harm.
#[test]
fn a_change_that_is_merged_across_a_gap_loses_an_acknowledged_addition() {
    let plan = Preset::named("delta-gap").expect("a preset").world().clone().may(Budget::Drop, 0);
    let model = WorldModel::new(&plan, Some(Mutant::ChangeIgnoresGaps));
    let checker = model.checker().spawn_bfs().join();
    checker.assert_any_discovery(Property::NoAcknowledgedWriteIsLost.name());
}

/// The shortest traces of these mutants end where the hint is settled. These go on to the harm.
#[test]
fn a_hint_that_is_settled_without_a_receipt_costs_an_acknowledged_write_a_copy() {
    let harm = Property::AcknowledgedIsDurable.name();
    for entry in Caught::all().filter(|entry| entry.property == Property::HintsAwaitReceipts) {
        let model = WorldModel::new(entry.preset().world(), Some(entry.mutant));
        let checker = model.checker().finish_when(HasDiscoveries::AnyOf([harm].into()));
        assert!(checker.spawn_bfs().join().discovery(harm).is_some(), "{}", entry.mutant);
    }
}

#[test]
fn an_enumerated_preset_that_fails_is_printed_with_a_command_that_repeats_it() {
    let (_, said) = crate::run_model(&["check", "--enumerated=3000", "--mutant=expire-hints"]);
    assert!(said.contains("client: add at") && said.contains("the mutant is caught"), "{said}");
    let command = said.lines().find_map(|line| line.strip_prefix("Repeat: cartwheel model "));
    let (_, again) = crate::run_model(&Vec::from_iter(command.expect(&said).split(' ')));
    assert!(again.contains("Violated: "), "{again}");
}
