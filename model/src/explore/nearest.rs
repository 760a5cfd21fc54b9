//! Breadth-first search for the nearest violation.

use std::{collections::HashSet, hash::BuildHasherDefault, time::Instant};

use super::{Explorable, Identity, Limits, Report, Verdict, fingerprint};
use crate::{counterexample::Counterexample, footprint::Memory};

/// How a state was first reached.
#[derive(Clone, Copy)]
struct Origin {
    /// The number of the state before.
    state: u32,
    /// The index of the action among those enabled there.
    action: u16,
}

/// Searches breadth-first for the nearest state that violates a property: no trace is shorter.
pub fn shortest<M: Explorable>(model: &M, limits: Limits) -> Report {
    let begun = Instant::now();
    let mut memory = Memory::default();
    let mut seen: HashSet<u64, BuildHasherDefault<Identity>> = HashSet::default();
    let mut origins: Vec<Origin> = vec![Origin { state: 0, action: 0 }];
    let mut layer: Vec<(u32, M::State)> = vec![(0, model.start().clone())];
    seen.insert(fingerprint(model.start()));
    let mut depth = 0;
    let mut generated = 1;
    let mut actions = Vec::new();
    let mut verdict = None;
    'search: while !layer.is_empty() {
        depth += 1;
        let mut next = Vec::new();
        for (number, state) in layer {
            actions.clear();
            model.list(&state, &mut actions);
            for (index, action) in actions.iter().enumerate() {
                let (after, _) = model.step(&state, *action, &mut memory);
                generated += 1;
                if !seen.insert(fingerprint(&after)) {
                    continue;
                }
                let reached = origins.len() as u32;
                origins.push(Origin { state: number, action: index as u16 });
                if let Some(property) = model.check(&after, &mut memory) {
                    let actions = path_to(model, &origins, reached);
                    let found = Counterexample::new(model, &actions, property);
                    verdict = Some(Verdict::Violated(Box::new(found)));
                    break 'search;
                }
                next.push((reached, after));
            }
        }
        if let Some(limit) = limits.exceeded(origins.len(), begun.elapsed()) {
            verdict = Some(Verdict::Incomplete(limit));
            break;
        }
        layer = next;
    }
    Report {
        verdict: verdict.unwrap_or(Verdict::Complete),
        states: origins.len() as u64,
        generated,
        depth,
        elapsed: begun.elapsed(),
        table_bytes: seen.capacity() / 7 * 8 * (size_of::<u64>() + 1),
        witnesses: memory.witnesses,
        coverage: memory.coverage,
    }
}

/// The actions that lead from the start to the state with number `reached`.
fn path_to<M: Explorable>(model: &M, origins: &[Origin], reached: u32) -> Vec<M::Action> {
    let mut indices = Vec::new();
    let mut at = reached;
    while at != 0 {
        let Origin { state, action } = origins[at as usize];
        indices.push(action);
        at = state;
    }
    let mut state = model.start().clone();
    let mut path = Vec::new();
    for index in indices.into_iter().rev() {
        let mut actions = Vec::new();
        model.list(&state, &mut actions);
        let action = actions[usize::from(index)];
        (state, _) = model.step(&state, action, &mut Memory::default());
        path.push(action);
    }
    path
}
