//! Failure reports: the violated property, the trace of the affected entry or of membership, the
//! turning point, and the operations and faults that remain after shrinking.
//!
//! The turning point is found by bisection. The run is forked at some time with different random
//! delays, losses and crashes; few forks fail before the turning point, and most fail after it.

use std::{fmt::Write as _, time::Duration};

use cartwheel_simulator::{Property, protocol::rules::Rules};

use super::{
    Failure, Kind, Scenario,
    play::{play_in_future, play_watching},
};

/// The number of lines of a trace that are shown.
const MAX_LINES: usize = 30;
/// The number of characters of a line that are shown. A value may have a million.
const MAX_COLUMNS: usize = 2_000;
/// The number of forks that are run from each candidate time.
const FORKS: u64 = 10;
/// The number of bisection steps.
const BISECTION_STEPS: u32 = 7;

/// Returns the failure report of a scenario.
pub fn explain(scenario: &Scenario, failure: &Failure, rules: Rules) -> String {
    let mut report = String::new();
    let mut line = |head: &str, text: &str| {
        let rest = if text.chars().nth(MAX_COLUMNS).is_some() { "…" } else { "" };
        // Writing to a string cannot fail.
        let _ = writeln!(report, "  {head:<8} {text:.MAX_COLUMNS$}{rest}");
    };
    line("failure", &failure.to_string());
    if let Kind::Violation(property) = failure.kind {
        line("expected", property.meaning());
    } else {
        line("", failure.kind.meaning());
    }
    let played = play_watching(scenario, rules, failure.subject.clone());
    if !played.entry_events.is_empty() {
        let skipped = played.entry_events.len().saturating_sub(MAX_LINES);
        let which = if skipped == 0 { "every step" } else { "the last steps" };
        line("entry", &format!("{which} at which a node stored, synced or dropped it"));
        played
            .entry_events
            .iter()
            .skip(skipped)
            .for_each(|entry_events| line("", &entry_events.to_string()));
    } else if !is_false_claim(failure.kind) && failure.kind != Kind::Nonlinearizable {
        line("nodes", "at the end");
        played.nodes.iter().for_each(|node| line("", node));
    }
    if !played.proposer_steps.is_empty() {
        line("rounds", "the last requests of proposers for its key");
        played.proposer_steps.iter().for_each(|step| line("", step));
    }
    if !played.steps.is_empty() {
        line("steps", "the last ones about its key: what nodes received, stored and answered");
        played.steps.iter().for_each(|step| line("", step));
    }
    if !played.member_steps.is_empty() {
        line("steps", "the last ones about views, votes and the progress of shards");
        played.member_steps.iter().for_each(|step| line("", step));
    }
    if let Some(TurningPoint { at, from_start }) =
        find_turning_point(scenario, failure, played.lasted, rules)
    {
        let seconds = at.as_secs_f64();
        line("reruns", &format!("with other delays and losses from {seconds:.3} s on, most fail"));
        line("", &format!("with others from the start, {from_start} of {FORKS} fail"));
    }
    if let Some(adversary) = scenario.cluster.adversary {
        line(
            "aimed",
            &format!("{} strikes of an adversary that {adversary}", played.counts.strikes),
        );
    }
    if let Some(ms) = scenario.cluster.out_of_memory_after_ms {
        line("pauses", &format!("stop only the disk, whose node is out of memory after {ms} ms"));
    }
    let actions = actions(scenario);
    line("actions", &format!("client operations and faults: {}", actions.len()));
    actions.iter().take(MAX_LINES).for_each(|action| line("", action));
    if actions.len() > MAX_LINES {
        line("", &format!("and {} more", actions.len() - MAX_LINES));
    }
    report
}

/// Whether one step made a claim that its node's disk contradicts. The state of the other nodes
/// does not explain such a failure.
fn is_false_claim(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::Violation(
            Property::AcknowledgementsAreTrue
                | Property::AnswersAreTrue
                | Property::DrainedIsEmpty
                | Property::BackupsAreComplete
                | Property::CaughtUpHoldsStrictWrites
                | Property::VerdictsAreTrue
                | Property::FloorsBind
        )
    )
}

/// Lists the scenario's operations and faults in time order.
fn actions(scenario: &Scenario) -> Vec<String> {
    let operations = scenario.operations.iter().flatten();
    let operations = operations.map(|operation| (operation.at_us, operation.to_string()));
    let faults = scenario.schedule.faults.iter().map(|planned| {
        let text = format!("{} for {} ms", planned.fault, planned.for_ms);
        (planned.at_ms * 1_000, text)
    });
    let mut actions: Vec<(u64, String)> = operations.chain(faults).collect();
    actions.sort();
    let line = |(at_us, text): (u64, String)| {
        format!("{}.{:03} s {text}", at_us / 1_000_000, at_us / 1_000 % 1_000)
    };
    actions.into_iter().map(line).collect()
}

/// The earliest time from which most forks fail.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct TurningPoint {
    at: Duration,
    /// The number of failures among the forks that start at time zero.
    from_start: u64,
}

/// Finds the turning point by bisection. Returns `None` if all forks from time zero fail, which
/// means that the failure does not depend on timing.
fn find_turning_point(
    scenario: &Scenario,
    failure: &Failure,
    lasted: Duration,
    rules: Rules,
) -> Option<TurningPoint> {
    let fails = |at_us: u64| {
        let failing = (1..=FORKS).filter(|fork| {
            let played = play_in_future(scenario, rules, (at_us, scenario.seed ^ (fork << 40)));
            played.failure.is_some_and(|other| other.is_like(failure))
        });
        failing.count() as u64
    };
    let from_start = fails(0);
    if from_start == FORKS {
        return None;
    }
    let mut low = 0;
    let mut high = lasted.as_micros() as u64;
    for _ in 0..BISECTION_STEPS {
        let middle = low + (high - low) / 2;
        if fails(middle) * 2 > FORKS {
            high = middle;
        } else {
            low = middle;
        }
    }
    Some(TurningPoint { at: Duration::from_micros(high), from_start })
}
