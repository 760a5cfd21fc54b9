//! Explorations side by side: one thread for each, since a single one gains little from more.

use std::{
    io,
    sync::{
        atomic::{AtomicBool, AtomicUsize, Ordering},
        mpsc::{Sender, channel},
    },
    thread,
    time::Duration,
};

use super::Check;
use crate::{
    counterexample::replay::Scenario,
    explore::{Report, Verdict, exhaust, random_walks, shortest},
    report::PROGRESS_INTERVAL,
};

/// A message from an exploration, by the number of its scenario.
pub(super) enum RunEvent {
    /// It goes on.
    Progress {
        /// The scenario.
        at: usize,
        /// Number of states so far.
        states: u64,
        /// Time so far.
        elapsed: Duration,
    },
    /// It has ended.
    Done {
        /// The scenario.
        at: usize,
        /// The result.
        report: Box<Report>,
    },
}

/// Explores the scenarios in their order, as many at a time as the arguments say, and passes on
/// what happens. The first violation cancels the others, except with `--mutants`.
///
/// Errors: those of `on_event`.
pub(super) fn explore_all(
    check: &Check,
    scenarios: &[Scenario],
    mut on_event: impl FnMut(RunEvent) -> io::Result<()>,
) -> io::Result<()> {
    let next = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let (sender, events) = channel();
        for _ in 0..check.jobs.clamp(1, scenarios.len().max(1)) {
            let sender = sender.clone();
            let next = &next;
            let is_over = &is_over;
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(scenario) = scenarios.get(at) else { return };
                    let report = explore(check, scenario, at, is_over, &sender);
                    let found = matches!(report.verdict, Verdict::Violated(_));
                    if found && !check.mutants {
                        is_over.store(true, Ordering::Relaxed);
                    }
                    // Nobody listens any more once the output has failed.
                    drop(sender.send(RunEvent::Done { at, report: Box::new(report) }));
                }
            });
        }
        drop(sender);
        let result = events.iter().try_for_each(&mut on_event);
        is_over.store(true, Ordering::Relaxed);
        result
    })
}

/// Checks a scenario exhaustively; with a mutant, only up to the nearest violation.
fn explore(
    check: &Check,
    scenario: &Scenario,
    at: usize,
    is_over: &AtomicBool,
    events: &Sender<RunEvent>,
) -> Report {
    let rules = scenario.rules().expect("the arguments were checked");
    let mut reported_at = Duration::ZERO;
    let mut on_progress = |states, elapsed| {
        if elapsed >= reported_at + PROGRESS_INTERVAL {
            reported_at = elapsed;
            drop(events.send(RunEvent::Progress { at, states, elapsed }));
        }
        !is_over.load(Ordering::Relaxed)
    };
    let plan = &scenario.preset.plan;
    let limits = check.limits_of(scenario);
    if let Some(steps) = check.steps {
        return random_walks(plan, rules, check.seed(), steps);
    }
    if scenario.mutant.is_some() {
        return shortest(plan, rules, limits);
    }
    let mut report = exhaust(plan, rules, limits, check.threads, &mut on_progress);
    if matches!(report.verdict, Verdict::Violated(_)) {
        // A depth-first trace is long, so that a shorter one is worth a second search.
        let nearest = shortest(plan, rules, limits);
        if matches!(nearest.verdict, Verdict::Violated(_)) {
            report.verdict = nearest.verdict;
        }
    }
    report
}
