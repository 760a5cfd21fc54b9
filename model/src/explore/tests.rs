//! Tests of the searches with a core that panics. A correct core does not, so each test begins in
//! a state that it cannot reach.

use cartwheel_protocol::record::{HintTargets, Storage as _, Stored};

use super::{
    Limits, Report, Verdict,
    checker::{Search, check, shortest_from},
    walk::walk,
};
use crate::{
    counterexample::Counterexample,
    model::State,
    presets::Preset,
    property::{Behaviour, Property},
    world::World,
};

const MESSAGE: &str = "a replica never sends to itself";

/// Returns a world in which the fallback n2 has a hint for itself.
fn hint_for_itself(overrides: &str) -> World {
    let text = "fallbacks: 1\nclient: put at n2\nsuspects: n2 n1\nbegins-after: c1.1\n\
                unreachable: n1\n";
    let preset = Preset::read("doctored", &format!("{text}{overrides}"), &[]).expect("a preset");
    let mut world = World::new(preset.world(), None);
    let key = world.setup.keys[0].clone();
    let targets = HintTargets::new(world.newest().id(), [world.node(1)]);

    let disk = &mut world.hosts[1].make_mut().disk;
    let Stored::Found(mut record) = disk.read(&key) else { panic!("n2 has a hint") };
    record.hint_targets = targets;
    disk.write(key, Some(record));
    disk.end_step(Vec::new());
    disk.sync();
    world
}

/// Returns the counterexample of a report, which must show the panic's message and location once.
fn panic_of(report: Report, message: &str) -> Counterexample {
    let Verdict::Violated(found) = report.verdict else { panic!("{:?}", report.verdict) };
    assert_eq!(found.property, Property::NoStepPanics, "{found}");
    for text in [format!("{found}"), format!("{found:#}")] {
        let text = text.replace('\n', " ");
        assert_eq!(text.matches(message).count(), 1, "{text}");
        assert_eq!(text.matches("protocol/src/").count(), 1, "{text}");
    }
    *found
}

#[test]
fn the_shortest_trace_ends_with_the_step_that_panics() {
    let found = panic_of(shortest_from(&hint_for_itself("handoff: 1"), Limits::default()), MESSAGE);
    let [step] = &found.steps[..] else { panic!("{found}") };
    let [action, panic] = step.lines(false)[..] else { panic!("{found}") };
    assert_eq!(action, "the handoff timer of n2 fires");
    assert!(panic.starts_with("n2 panics at ") && panic.contains(MESSAGE), "{panic}");
}

#[test]
fn every_search_reports_a_panic_that_only_a_lookahead_reaches() {
    let start = hint_for_itself("");
    let depth_first = Search::DepthFirst { threads: 2 };
    for report in [
        check(&start, depth_first, Limits::default(), None, &mut |_, _| true),
        shortest_from(&start, Limits::default()),
        walk(&start, 1, 100, None, None),
    ] {
        let found = panic_of(report, MESSAGE);
        assert!(found.steps.is_empty() && found.why.contains("n2 panics on"), "{found}");
    }
}

#[test]
fn a_later_violation_does_not_hide_a_panic_in_a_lookahead() {
    let stale_read = "client: get at n1\nrequire: every read sees acknowledged writes";
    panic_of(shortest_from(&hint_for_itself(stale_read), Limits::default()), MESSAGE);
}

#[test]
fn a_panic_is_recorded_for_the_baseline_and_ends_the_path() {
    let mut world = hint_for_itself("handoff: 2");
    let fire = world.enabled()[0];
    let mut behaviour = Behaviour::new(Some(0));
    world.record(fire, &mut behaviour);
    let [input, panic] = &behaviour.description[..] else { panic!("{behaviour:?}") };
    assert!(input.contains(" takes ") && panic.contains(MESSAGE), "{behaviour:?}");

    world.apply(fire, &mut ());
    assert_eq!(world.violation(), Some(Property::NoStepPanics));
    assert_eq!(world.enabled(), []);
}
