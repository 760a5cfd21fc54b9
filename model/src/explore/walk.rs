//! Random walks, for models that are too large to check exhaustively.
//!
//! stateright's simulation checker is not used, because in 0.31 it reconstructs wrong paths.

use std::{
    collections::{HashMap, HashSet},
    hash::BuildHasherDefault,
    time::Instant,
};

use cartwheel_protocol::mutants::Mutant;
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus};

use super::{CANCELLED, Limits, OnProgress, Report, STATE_LIMIT, Verdict};
use crate::{
    counterexample::{Counterexample, Describe},
    decrees::Cluster,
    hashed::{IdentityHasher, fingerprint},
    model::State,
    observer::Witnesses,
    presets::Plan,
    property::Behaviour,
    world::World,
};

/// The percentage of steps that are chosen uniformly and not by priority.
const UNIFORM_PERCENT: u32 = 10;
/// The number of steps between two checks of the limits of time and memory.
const POLL_STEPS: u64 = 4_096;

/// Chooses the actions of a random path, as [`random_walks`] describes.
pub(crate) struct Scheduler {
    rng: Xoshiro256PlusPlus,
    priorities: HashMap<u64, u64, BuildHasherDefault<IdentityHasher>>,
}

impl Scheduler {
    pub(crate) fn new(seed: u64) -> Self {
        Self { rng: Xoshiro256PlusPlus::seed_from_u64(seed), priorities: HashMap::default() }
    }

    /// Returns the next action, unless none is enabled.
    pub(crate) fn choose<S: State>(&mut self, state: &S) -> Option<S::Action> {
        let Self { rng, priorities } = self;
        let mut actions = Vec::new();
        state.actions(&mut actions);
        let priority = |action: &&S::Action| {
            *priorities.entry(state.action_id(**action)).or_insert_with(|| rng.random())
        };
        let urgent = actions.iter().max_by_key(priority)?;
        let is_uniform = rng.random_ratio(UNIFORM_PERCENT, 100);
        Some(if is_uniform { actions[rng.random_range(0..actions.len())] } else { *urgent })
    }
}

/// Follows random paths from the initial state for `steps` steps, or up to a violation. Finding
/// none proves nothing.
///
/// On each path every action has a random priority, so some messages and faults come at once and
/// others after everything else (Burckhardt et al., *A Randomized Scheduler with Probabilistic
/// Guarantees of Finding Bugs*, 2010). Uniform choices would rarely delay a message for long.
pub fn random_walks(plan: &Plan, mutant: Option<Mutant>, seed: u64, steps: u64) -> Report {
    walk_plan(plan, mutant, seed, steps, None, None)
}

/// Like [`random_walks`], but reports its progress, and stops early at one of the `limits`.
pub fn random_walks_within(
    plan: &Plan,
    mutant: Option<Mutant>,
    seed: u64,
    steps: u64,
    limits: Limits,
    on_progress: OnProgress<'_>,
) -> Report {
    walk_plan(plan, mutant, seed, steps, Some((limits, on_progress)), None)
}

/// Like [`random_walks`], and records every step in `behaviour` if there is one.
///
/// Priorities are drawn in the order in which actions become enabled, and are not derived from
/// hashes. Two builds of the core therefore take the same paths as long as they behave alike.
pub fn random_walks_recorded(
    plan: &Plan,
    mutant: Option<Mutant>,
    seed: u64,
    steps: u64,
    behaviour: Option<&mut Behaviour>,
) -> Report {
    walk_plan(plan, mutant, seed, steps, None, behaviour)
}

fn walk_plan(
    plan: &Plan,
    mutant: Option<Mutant>,
    seed: u64,
    steps: u64,
    limits: Option<(Limits, OnProgress<'_>)>,
    behaviour: Option<&mut Behaviour>,
) -> Report {
    match plan {
        Plan::World(plan) => walk(&World::new(plan, mutant), seed, steps, limits, behaviour),
        Plan::Decrees(plan) => walk(&Cluster::new(plan, mutant), seed, steps, limits, behaviour),
    }
}

pub(super) fn walk<S: Describe>(
    start: &S,
    seed: u64,
    steps: u64,
    mut limits: Option<(Limits, OnProgress<'_>)>,
    mut behaviour: Option<&mut Behaviour>,
) -> Report {
    let begun = Instant::now();
    let mut scheduler = Scheduler::new(seed);
    let mut witnesses = Witnesses::default();
    let mut seen: HashSet<u64, BuildHasherDefault<IdentityHasher>> = HashSet::default();
    let mut generated = 0;
    let mut depth = 0;
    let mut verdict = match start.violation() {
        Some(property) => Verdict::Violated(Box::new(Counterexample::new(start, &[], property))),
        None => Verdict::Incomplete("the step limit"),
    };

    'paths: while generated < steps && !matches!(verdict, Verdict::Violated(_)) {
        let mut state = start.clone();
        let mut path = Vec::new();
        scheduler.priorities.clear();
        generated += 1;
        loop {
            if let Some((limits, on_progress)) = &mut limits
                && let Some(limit) = reached(*limits, on_progress, seen.len(), generated, begun)
            {
                verdict = Verdict::Incomplete(limit);
                break 'paths;
            }

            let Some(action) = scheduler.choose(&state) else { break };
            path.push(action);
            if let Some(behaviour) = &mut behaviour {
                state.record(action, behaviour);
            }
            state.apply(action, &mut witnesses);
            generated += 1;
            depth = depth.max(path.len());
            if !seen.insert(fingerprint(&state)) {
                continue;
            }
            state.add_to(&mut witnesses);
            if let Some(property) = state.violation() {
                let found = Counterexample::new(start, &path, property);
                verdict = Verdict::Violated(Box::new(found));
                break 'paths;
            }
        }
    }

    Report {
        verdict,
        states: seen.len() as u64,
        generated,
        depth,
        elapsed: begun.elapsed(),
        witnesses,
    }
}

/// Returns the limit that a walk has reached after `steps` steps through `states` unique states.
fn reached(
    limits: Limits,
    on_progress: OnProgress<'_>,
    states: usize,
    steps: u64,
    begun: Instant,
) -> Option<&'static str> {
    if states as u64 >= limits.states {
        Some(STATE_LIMIT)
    } else if steps.is_multiple_of(POLL_STEPS) {
        let is_cancelled = !on_progress(states as u64, begun.elapsed());
        limits.exceeded(begun.elapsed()).or(is_cancelled.then_some(CANCELLED))
    } else {
        None
    }
}
