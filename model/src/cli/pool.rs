//! The pool that checks `--jobs` presets in parallel. This scales better than several threads on
//! one preset (`--threads`), which get only the cores that are left over.

use std::{
    io,
    sync::{
        atomic::{AtomicBool, AtomicUsize, Ordering},
        mpsc::{RecvTimeoutError, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use super::Check;
use crate::{
    counterexample::{Counterexample, replay::Scenario},
    explore::{Report, Verdict, exhaust, random_walks_within, shortest},
    report::PROGRESS_INTERVAL,
};

/// A message from a run, which names its scenario by index.
pub(super) enum RunEvent {
    /// The run is still in progress.
    Progress {
        /// The scenario.
        at: usize,
        /// Number of states so far.
        states: u64,
        /// Time so far.
        elapsed: Duration,
    },
    /// The run has found a violation, and searches for a shorter trace.
    Found {
        /// The scenario.
        at: usize,
        /// The first counterexample.
        found: Box<Counterexample>,
    },
    /// The run has ended.
    Done {
        /// The scenario.
        at: usize,
        /// The result.
        report: Box<Report>,
    },
}

/// Checks the scenarios in order, `--jobs` at a time, and passes their events to `on_event`. The
/// first violation cancels the other runs, except with `--mutants`.
///
/// Errors: those of `on_event`.
pub(super) fn explore_all(
    check: &Check,
    scenarios: &[Scenario],
    mut on_event: impl FnMut(RunEvent) -> io::Result<()>,
) -> io::Result<()> {
    let next = AtomicUsize::new(0);
    let is_over = AtomicBool::new(false);
    let workers = check.jobs().clamp(1, scenarios.len().max(1));
    let threads = check.threads.map_or(check.jobs() / workers, usize::from);
    thread::scope(|scope| {
        let (sender, events) = channel();
        for _ in 0..workers {
            let sender = sender.clone();
            let next = &next;
            let is_over = &is_over;
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    let Some(scenario) = scenarios.get(at) else { return };
                    let report = explore(check, scenario, at, threads, is_over, &sender);
                    let found = matches!(report.verdict, Verdict::Violated(_));
                    check
                        .is_violated
                        .fetch_or(found && scenario.mutant.is_none(), Ordering::SeqCst);
                    if found && !check.mutants {
                        is_over.store(true, Ordering::Relaxed);
                    }
                    // The receiver is gone if writing the output has failed.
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

/// Runs `work` on `jobs` threads, and periodically passes the elapsed time to `report`.
pub(super) fn in_parallel(
    jobs: usize,
    work: impl Fn() + Sync,
    mut report: impl FnMut(Duration) -> io::Result<()>,
) -> io::Result<()> {
    let begun = Instant::now();
    let (running, ended) = channel::<()>();
    thread::scope(|scope| {
        for running in vec![running; jobs.max(1)] {
            scope.spawn(|| {
                work();
                drop(running);
            });
        }
        while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            report(begun.elapsed())?;
        }
        Ok(())
    })
}

/// Checks a scenario exhaustively; with a mutant, only up to the nearest violation.
fn explore(
    check: &Check,
    scenario: &Scenario,
    at: usize,
    threads: usize,
    is_over: &AtomicBool,
    events: &Sender<RunEvent>,
) -> Report {
    let mutant = scenario.mutant;
    let mut reported_at = Duration::ZERO;
    let mut on_progress = |states, elapsed| {
        if elapsed >= reported_at + PROGRESS_INTERVAL {
            reported_at = elapsed;
            drop(events.send(RunEvent::Progress { at, states, elapsed }));
        }
        !is_over.load(Ordering::Relaxed)
    };

    let plan = &scenario.preset.plan;
    let limits = check.limits();
    if let Some(steps) = check.steps {
        return random_walks_within(plan, mutant, check.seed(), steps, limits, &mut on_progress);
    }
    if mutant.is_some() {
        return shortest(plan, mutant, limits);
    }

    let mut report = exhaust(plan, mutant, limits, threads, &mut on_progress);
    if let Verdict::Violated(found) = &report.verdict {
        check.is_violated.store(true, Ordering::SeqCst);
        drop(events.send(RunEvent::Found { at, found: found.clone() }));
        // A depth-first trace is long, so a shorter one is worth a second search.
        let nearest = shortest(plan, mutant, limits);
        if matches!(nearest.verdict, Verdict::Violated(_)) {
            report.verdict = nearest.verdict;
        }
    }
    report
}
