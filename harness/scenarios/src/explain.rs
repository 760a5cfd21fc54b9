//! Failure reports: the violated property, the trace of the affected entry or of membership, and
//! the operations and faults that remain after shrinking.

use std::fmt::Write as _;

use cartwheel_protocol::mutants::Mutant;
use cartwheel_simulator::Property;

use super::{Failure, Kind, Scenario, play::play_watching};

/// The number of lines of a trace that are shown.
const MAX_LINES: usize = 30;
/// The number of characters of a line that are shown. A value may have a million.
const MAX_COLUMNS: usize = 2_000;

/// Returns the failure report of a scenario.
pub fn explain(scenario: &Scenario, failure: &Failure, mutant: Option<Mutant>) -> String {
    let mut report = String::new();
    let mut line = |head: &str, text: &str| {
        let rest = if text.chars().nth(MAX_COLUMNS).is_some() { "…" } else { "" };
        // Writing to a string cannot fail.
        let _ = writeln!(report, "  {head:<8} {text:.MAX_COLUMNS$}{rest}");
    };

    line("failure", &failure.to_string());
    if let Kind::Violation(property) = failure.kind {
        line("expected", property.meaning());
        for (label, text) in property.origin().in_simulator().lines() {
            line(&label.to_lowercase(), &text);
        }
    } else {
        line("", failure.kind.meaning());
    }

    // The scenario is run again, now tracing the subject of the failure.
    let played = play_watching(scenario, mutant, failure.subject.clone());
    if !played.deployment_log.is_empty() {
        line("machines", "their faults, and what their nodes logged and decided while starting");
        played.deployment_log.iter().for_each(|entry| line("", entry));
        return report;
    }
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

    if let Some(adversary) = scenario.cluster.adversary {
        line(
            "targeted",
            &format!("{} faults from an adversary that {adversary}", played.counts.targeted_faults),
        );
    }
    if let Some(ms) = scenario.cluster.out_of_memory_after_ms {
        line("pauses", &format!("stop only the disk, whose node is out of memory after {ms} ms"));
    }

    if let Some(store) = scenario.cluster.driver.and_then(|driver| driver.store) {
        line("store", &store.to_string());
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
            Property::AcksMatchDisk
                | Property::ResponsesMatchStorage
                | Property::HintsAwaitReceipts
                | Property::RecordsOnlyGrow
                | Property::InadmissibleInputIsRefused
                | Property::RequestsAreForwardedOnce
                | Property::DrainedNodesAreEmpty
                | Property::BackupsAreComplete
                | Property::CatchUpIncludesStrictWrites
                | Property::ReapVerdictsMatchDisk
                | Property::ReapFloorsAreEnforced
                | Property::StoresReadWhatWasWritten
                | Property::InputsComeWhenDue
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
