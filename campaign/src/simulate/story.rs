//! The story of a failure: what is wrong, what happened to the entry that it is about, and the
//! operations and faults that it takes.

use std::fmt::Write as _;

use cartwheel_simulator::protocol::rules::Rules;

use super::{Decided, Failure, Scenario, decided, play::play_watching};

/// The number of lines of a life that are shown.
const MAX_LINES: usize = 30;

/// Tells the story of a scenario that fails.
pub fn tell(scenario: &Scenario, failure: &Failure, rules: Rules) -> String {
    let mut story = String::new();
    let mut line = |head: &str, text: &str| {
        // Writing to a string cannot fail.
        let _ = writeln!(story, "  {head:<8} {text}");
    };
    line("failure", &failure.to_string());
    line("", failure.kind.meaning());
    let played = play_watching(scenario, rules, failure.subject.clone());
    if !played.life.is_empty() {
        let skipped = played.life.len().saturating_sub(MAX_LINES);
        let what = "what became of it, node by node";
        line("life", &if skipped == 0 { what.to_owned() } else { format!("{what}, at last") });
        played.life.iter().skip(skipped).for_each(|life| line("", &life.to_string()));
    } else {
        line("nodes", "at the end");
        played.nodes.iter().for_each(|node| line("", node));
    }
    if !played.steps.is_empty() {
        line("steps", "the last ones about its key: what nodes received, stored and answered");
        played.steps.iter().for_each(|step| line("", step));
    }
    if let Some(Decided { at, from_start }) = decided::find(scenario, failure, played.lasted, rules)
    {
        let seconds = at.as_secs_f64();
        let text = "fails whatever is late or lost from then on";
        line("decided", &format!("after {seconds:.3} s, when it {text}"));
        line("", &format!("with other delays and losses from the start {from_start} of 10 fail"));
    }
    if let Some(adversary) = scenario.cluster.adversary {
        line(
            "aimed",
            &format!("{} strikes of an adversary that {adversary}", played.counts.strikes),
        );
    }
    let actions = actions(scenario);
    line("actions", &format!("{} that it takes", actions.len()));
    actions.iter().take(MAX_LINES).for_each(|action| line("", action));
    if actions.len() > MAX_LINES {
        line("", &format!("and {} more", actions.len() - MAX_LINES));
    }
    story
}

/// Operations and faults in the order of time.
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
