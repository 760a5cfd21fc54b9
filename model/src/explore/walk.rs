//! Random paths: what happens in models that are too large to be explored to the end.

use std::{collections::HashSet, hash::BuildHasherDefault, time::Instant};

use super::{Explorable, Identity, Report, Verdict, fingerprint};
use crate::{counterexample::Counterexample, dice::Dice, footprint::Memory};

/// Percentage of steps that are taken whatever their priority is.
const SURPRISES: usize = 10;

/// Follows random paths from the start for this number of steps, or until one violates a property.
/// That nothing is found proves nothing.
///
/// On each path every action has a random priority, so that some messages and faults come at once
/// and others after everything else (Burckhardt et al., *A Randomized Scheduler with Probabilistic
/// Guarantees of Finding Bugs*, 2010). Where each step is chosen evenly, hardly any message is late
/// by much.
pub fn wander<M: Explorable>(model: &M, seed: u64, steps: u64) -> Report {
    let begun = Instant::now();
    let mut dice = Dice::new(seed);
    let mut memory = Memory::default();
    let mut seen: HashSet<u64, BuildHasherDefault<Identity>> = HashSet::default();
    let mut generated = 0;
    let mut depth = 0;
    let mut verdict = Verdict::Incomplete("the limit of steps");
    'paths: while generated < steps {
        let mut state = model.start().clone();
        let mut path = Vec::new();
        let order = dice.bits();
        generated += 1;
        loop {
            let mut actions = Vec::new();
            model.list(&state, &mut actions);
            let priority =
                |action: &&M::Action| fingerprint(&(model.identity(&state, **action), order));
            let Some(urgent) = actions.iter().max_by_key(priority) else { break };
            let is_surprise = dice.chance(SURPRISES);
            let action = if is_surprise { *dice.pick(&actions) } else { *urgent };
            path.push(action);
            (state, _) = model.step(&state, action, &mut memory);
            generated += 1;
            depth = depth.max(path.len());
            if seen.insert(fingerprint(&state))
                && let Some(property) = model.check(&state, &mut memory)
            {
                let found = Counterexample::new(model, &path, property);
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
        table_bytes: seen.capacity() / 7 * 8 * (size_of::<u64>() + 1),
        witnesses: memory.witnesses,
        coverage: memory.coverage,
    }
}
