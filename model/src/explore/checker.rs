//! Runs of stateright's depth-first and breadth-first checkers, with limits and progress reports.

use std::{
    panic::resume_unwind,
    sync::{
        Arc,
        mpsc::{RecvTimeoutError, channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use cartwheel_protocol::mutants::Mutant;
use stateright::{Checker, HasDiscoveries, Model};

use super::{CANCELLED, Limits, Report, STATE_LIMIT, Verdict};
use crate::{
    counterexample::{Counterexample, Describe},
    decrees::Cluster,
    model::ClusterModel,
    observer::monitor::Monitor,
    presets::Plan,
    property::{Behaviour, Property},
    world::World,
};

/// The interval at which the limits of time and memory are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The number of further states in which a search looks for the steps to a lookahead's panic.
const STATES_AFTER_LOOKAHEAD: u64 = 50_000;

/// A callback that receives the number of states checked and the time elapsed, and cancels the run
/// by returning `false`.
pub type OnProgress<'a> = &'a mut dyn FnMut(u64, Duration) -> bool;

#[derive(Clone, Copy)]
pub(super) enum Search {
    DepthFirst { threads: usize },
    BreadthFirst { ignores_lookahead_panics: bool },
}

/// Checks every reachable state of a plan depth-first, up to the first violation.
pub fn exhaust(
    plan: &Plan,
    mutant: Option<Mutant>,
    limits: Limits,
    threads: usize,
    on_progress: OnProgress<'_>,
) -> Report {
    let search = Search::DepthFirst { threads: threads.max(1) };
    check_plan(plan, mutant, search, limits, None, on_progress)
}

/// Like [`exhaust`] on one thread, and records every step in `behaviour` if there is one.
pub fn exhaust_recorded(
    plan: &Plan,
    mutant: Option<Mutant>,
    limits: Limits,
    behaviour: Option<&mut Behaviour>,
    on_progress: OnProgress<'_>,
) -> Report {
    check_plan(plan, mutant, Search::DepthFirst { threads: 1 }, limits, behaviour, on_progress)
}

/// Searches breadth-first for the shortest trace that violates a property. This needs far more
/// memory per state than [`exhaust`].
pub fn shortest(plan: &Plan, mutant: Option<Mutant>, limits: Limits) -> Report {
    match plan {
        Plan::World(plan) => shortest_from(&World::new(plan, mutant), limits),
        Plan::Decrees(plan) => shortest_from(&Cluster::new(plan, mutant), limits),
    }
}

pub(super) fn shortest_from<S: Describe>(start: &S, limits: Limits) -> Report {
    let search = |ignores_lookahead_panics, limits| {
        let search = Search::BreadthFirst { ignores_lookahead_panics };
        check(start, search, limits, None, &mut |_, _| true)
    };
    let nearest = search(false, limits);
    if !matches!(&nearest.verdict, Verdict::Violated(found) if found.panics_in_lookahead) {
        return nearest;
    }

    // A trace does not show the steps of a lookahead. If the budgets allow the same steps, a longer
    // trace has them.
    let states = limits.states.min(nearest.states + STATES_AFTER_LOOKAHEAD);
    let longer = search(true, Limits { states, ..limits });
    match &longer.verdict {
        Verdict::Violated(found) if found.property == Property::NoStepPanics => longer,
        Verdict::Violated(_) | Verdict::Complete | Verdict::Incomplete(_) => nearest,
    }
}

/// Not generic, so that stateright's checkers are compiled in this crate only.
fn check_plan(
    plan: &Plan,
    mutant: Option<Mutant>,
    search: Search,
    limits: Limits,
    behaviour: Option<&mut Behaviour>,
    on_progress: OnProgress<'_>,
) -> Report {
    match plan {
        Plan::World(plan) => {
            check(&World::new(plan, mutant), search, limits, behaviour, on_progress)
        }
        Plan::Decrees(plan) => {
            check(&Cluster::new(plan, mutant), search, limits, behaviour, on_progress)
        }
    }
}

pub(super) fn check<S: Describe>(
    start: &S,
    search: Search,
    limits: Limits,
    behaviour: Option<&mut Behaviour>,
    on_progress: OnProgress<'_>,
) -> Report {
    let monitor = &Arc::new(Monitor::new(limits.states, behaviour.as_deref().cloned()));
    let run = Run { monitor, limits, started: Instant::now(), on_progress };
    let ignores_panics = matches!(search, Search::BreadthFirst { ignores_lookahead_panics: true });
    let model = ClusterModel::monitored(start.clone(), Arc::clone(monitor), ignores_panics);
    let builder = model.checker().finish_when(HasDiscoveries::AnyFailures);
    let report = match search {
        Search::DepthFirst { threads } => run.finish(start, builder.threads(threads).spawn_dfs()),
        // With several threads the first violation need not be the nearest.
        Search::BreadthFirst { .. } => run.finish(start, builder.spawn_bfs()),
    };

    if let Some((behaviour, recorded)) = behaviour.zip(monitor.behaviour.as_ref()) {
        *behaviour = std::mem::take(&mut recorded.lock().expect("a panic ends the run"));
    }
    report
}

/// A run of a checker.
struct Run<'a, 'b> {
    monitor: &'a Arc<Monitor>,
    limits: Limits,
    started: Instant,
    on_progress: OnProgress<'b>,
}

impl Run<'_, '_> {
    /// Waits for the checker and returns its results.
    fn finish<S: Describe>(
        mut self,
        start: &S,
        mut checker: impl Checker<ClusterModel<S>>,
    ) -> Report {
        let limit = self.join(checker.handles());
        let elapsed = self.started.elapsed();
        let witnesses = self.monitor.tally();
        // `Checker::is_done` is also true of a run that was cut short.
        let (mut verdict, states) = match self.monitor.is_stopped() {
            true => (Verdict::Incomplete(limit.unwrap_or(STATE_LIMIT)), self.monitor.checked()),
            false => (Verdict::Complete, checker.unique_state_count() as u64),
        };
        self.monitor.release();
        if let Some(path) = checker.discoveries().into_values().next() {
            let property = path.last_state().violation().expect("the path ends in a violation");
            let found = Counterexample::new(start, &path.into_actions(), property);
            verdict = Verdict::Violated(Box::new(found));
        }
        Report {
            verdict,
            states,
            generated: checker.state_count() as u64,
            // stateright counts the states of a path, not its steps.
            depth: checker.max_depth().saturating_sub(1),
            elapsed,
            witnesses,
        }
    }

    /// Joins the checker's threads. Stops them early at a limit of time or memory or when the run
    /// is cancelled, and then returns the reason.
    fn join(&mut self, threads: Vec<JoinHandle<()>>) -> Option<&'static str> {
        let (running, ended) = channel::<()>();
        let joiner = thread::spawn(move || {
            let joined = threads.into_iter().try_for_each(JoinHandle::join);
            drop(running);
            joined
        });
        let mut reason = None;
        while reason.is_none()
            && ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout)
        {
            let elapsed = self.started.elapsed();
            let is_cancelled = !(self.on_progress)(self.monitor.checked(), elapsed);
            reason = self.limits.exceeded(elapsed).or(is_cancelled.then_some(CANCELLED));
        }
        if reason.is_some() {
            self.monitor.stop();
        }
        if let Err(panic) = joiner.join().flatten() {
            resume_unwind(panic);
        }
        reason
    }
}
