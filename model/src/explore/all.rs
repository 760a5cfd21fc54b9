//! Exhaustive exploration, depth-first, in which steps that commute are taken in one order only.
//!
//! Two messages that reach different nodes lead to the same state in either order. So once one of
//! them was followed, it *sleeps* while the other one is: its step is skipped until a step touches
//! what it touches. These are Godefroid's sleep sets (*Partial-Order Methods for the Verification
//! of Concurrent Systems*, 1996, figure 5.2). They leave out steps and no states: every reachable
//! state is still visited and checked. A state that is reached again with fewer sleepers than
//! before is explored further, by the steps that slept then and do not now.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::BuildHasherDefault,
    time::{Duration, Instant},
};

use super::{Explorable, Identity, Limits, Report, Verdict, fingerprint};
use crate::{
    counterexample::Counterexample,
    footprint::{Footprint, Memory, Parts},
    property::Property,
};

/// Number of actions of a state that may sleep: those after them are always followed.
const SLEEPERS: usize = u64::BITS as usize;
/// Number of comparisons that are remembered: about a hundred megabytes.
const MAX_COMPARED: usize = 1 << 21;
/// Number of steps between two checks of the limits of time and memory.
const CHECK_EVERY: u64 = 1 << 13;

/// For each known state, by its fingerprint, the positions of the actions that have slept in it
/// ever since.
type Seen = HashMap<u64, u64, BuildHasherDefault<Identity>>;

/// An action that was followed before and sleeps until another step touches what it touches.
#[derive(Clone, Copy)]
struct Sleeper {
    identity: u64,
    footprint: Footprint,
}

/// A state on the path that is being followed.
struct Frame<S, A> {
    state: S,
    actions: Vec<A>,
    asleep: Vec<Sleeper>,
    /// The positions, below [`SLEEPERS`], of the actions that are still to be followed.
    awake: u64,
    /// The next action beyond them.
    next: usize,
    /// The action that is being followed.
    chosen: usize,
}

struct Search<'a, M: Explorable> {
    model: &'a M,
    reduces: bool,
    seen: Seen,
    path: Vec<Frame<M::State, M::Action>>,
    commuting: Commuting,
    memory: Memory,
}

/// Explores all states that a model can reach and checks each of them once. With `reduces` steps
/// that commute are taken in one order only.
///
/// `goes_on` is called now and then with the number of states so far and the time, and ends the
/// exploration early by returning `false`.
pub fn exhaust<M: Explorable>(
    model: &M,
    reduces: bool,
    limits: Limits,
    goes_on: &mut dyn FnMut(u64, Duration) -> bool,
) -> Report {
    let begun = Instant::now();
    let mut search = Search {
        model,
        reduces,
        seen: Seen::default(),
        path: Vec::new(),
        commuting: Commuting::default(),
        memory: Memory::default(),
    };
    let mut generated = 1_u64;
    let mut depth = 0;
    let mut limit = None;
    let mut found = search.visit(model.start().clone(), Vec::new());
    while found.is_none() && limit.is_none() {
        depth = depth.max(search.path.len());
        let Some((after, asleep)) = search.advance() else { break };
        generated += 1;
        found = search.visit(after, asleep);
        let is_full = search.seen.len() as u64 >= limits.states;
        if is_full || generated % CHECK_EVERY == 0 {
            let states = search.seen.len();
            let elapsed = begun.elapsed();
            limit = limits.exceeded(states, elapsed);
            if !goes_on(states as u64, elapsed) {
                limit = Some("the end of another exploration");
            }
        }
    }
    let path = || search.path.iter().map(|frame| frame.actions[frame.chosen]);
    let verdict = match (found, limit) {
        (Some(property), _) => {
            let actions: Vec<M::Action> = path().collect();
            Verdict::Violated(Box::new(Counterexample::new(model, &actions, property)))
        }
        (None, Some(limit)) => Verdict::Incomplete(limit),
        (None, None) => Verdict::Complete,
    };
    Report {
        verdict,
        states: search.seen.len() as u64,
        generated,
        depth,
        elapsed: begun.elapsed(),
        // One byte of control for each entry; a table is at most seven eighths full.
        table_bytes: search.seen.capacity() / 7 * 8 * (size_of::<(u64, u64)>() + 1),
        witnesses: search.memory.witnesses,
        coverage: search.memory.coverage,
    }
}

impl<M: Explorable> Search<'_, M> {
    /// Follows the next action of the path. Returns the state after it and what sleeps there;
    /// `None` when everything was explored.
    fn advance(&mut self) -> Option<(M::State, Vec<Sleeper>)> {
        let frame = loop {
            let frame = self.path.last_mut()?;
            if let Some(next) = frame.take_next() {
                frame.chosen = next;
                break frame;
            }
            self.path.pop();
        };
        let action = frame.actions[frame.chosen];
        let (after, footprint) = self.model.step(&frame.state, action, &mut self.memory);
        if !self.reduces || footprint == Footprint::EVERYTHING {
            return Some((after, Vec::new()));
        }
        let taken = Sleeper { identity: self.model.identity(&frame.state, action), footprint };
        let sleeps_on = |sleeper: &Sleeper| {
            let shared = sleeper.footprint.conflict(footprint);
            if shared.is_empty() {
                return Some(*sleeper);
            }
            if footprint.is_last_crash() || sleeper.footprint.is_last_crash() {
                return None;
            }
            let mut compare = || self.commuting.after(self.model, frame, shared, taken, *sleeper);
            if shared.is_local() { compare() } else { None }
        };
        let asleep = frame.asleep.iter().filter_map(sleeps_on).collect();
        frame.asleep.push(taken);
        Some((after, asleep))
    }

    /// Checks a state if it is new, and puts it on the path if there is anything to follow.
    fn visit(&mut self, state: M::State, mut asleep: Vec<Sleeper>) -> Option<Property> {
        let entry = self.seen.entry(fingerprint(&state));
        if let Entry::Occupied(known) = &entry
            && *known.get() == 0
        {
            return None;
        }
        let mut actions = Vec::new();
        self.model.list(&state, &mut actions);
        let slept = positions_of(self.model, &state, &actions, &asleep);
        let (awake, next) = match entry {
            Entry::Vacant(vacant) => {
                vacant.insert(slept);
                if let Some(property) = self.model.check(&state, &mut self.memory) {
                    return Some(property);
                }
                let all =
                    if actions.len() < SLEEPERS { (1 << actions.len()) - 1 } else { u64::MAX };
                (all & !slept, SLEEPERS)
            }
            Entry::Occupied(mut known) => {
                let before = *known.get();
                *known.get_mut() &= slept;
                let slept_before = |sleeper: &Sleeper| {
                    before & positions_of(self.model, &state, &actions, &[*sleeper]) != 0
                };
                asleep.retain(slept_before);
                (before & !slept, actions.len())
            }
        };
        if awake != 0 || next < actions.len() {
            self.path.push(Frame { state, actions, asleep, awake, next, chosen: 0 });
        }
        None
    }
}

/// Steps that touch the same parts and were compared in both orders.
#[derive(Default)]
struct Commuting {
    /// By the state of these parts and both steps: the second step's footprint after the first, if
    /// they commute.
    known: HashMap<u64, Option<Footprint>, BuildHasherDefault<Identity>>,
    memory: Memory,
}

impl Commuting {
    /// A sleeper after a step, if the two commute.
    fn after<M: Explorable>(
        &mut self,
        model: &M,
        frame: &Frame<M::State, M::Action>,
        shared: Parts,
        taken: Sleeper,
        sleeper: Sleeper,
    ) -> Option<Sleeper> {
        let touched = |of: Footprint| of.hosts().and(of.facts());
        let parts = shared.and(touched(taken.footprint)).and(touched(sleeper.footprint));
        let locality = model.locality(&frame.state, parts);
        let key = fingerprint(&(locality, taken.identity, sleeper.identity));
        let compare = || {
            let mut take = |state: &M::State, identity: u64| {
                let mut actions = Vec::new();
                model.list(state, &mut actions);
                let action = actions.into_iter().find(|a| model.identity(state, *a) == identity)?;
                Some(model.step(state, action, &mut self.memory))
            };
            let (taken_first, _) = take(&frame.state, taken.identity)?;
            let (one, footprint) = take(&taken_first, sleeper.identity)?;
            let (slept_first, _) = take(&frame.state, sleeper.identity)?;
            let (other, _) = take(&slept_first, taken.identity)?;
            let commute = fingerprint(&one) == fingerprint(&other);
            (commute && footprint != Footprint::EVERYTHING).then_some(footprint)
        };
        if self.known.len() == MAX_COMPARED {
            self.known.clear();
        }
        let footprint = *self.known.entry(key).or_insert_with(compare);
        footprint.map(|footprint| Sleeper { footprint, ..sleeper })
    }
}

/// The positions, among the first [`SLEEPERS`] actions of a state, of those that sleep.
fn positions_of<M: Explorable>(
    model: &M,
    state: &M::State,
    actions: &[M::Action],
    asleep: &[Sleeper],
) -> u64 {
    if asleep.is_empty() {
        return 0;
    }
    let mut positions = 0;
    for (at, action) in actions.iter().take(SLEEPERS).enumerate() {
        let identity = model.identity(state, *action);
        positions |= u64::from(asleep.iter().any(|a| a.identity == identity)) << at;
    }
    positions
}

impl<S, A> Frame<S, A> {
    /// The position of the next action to follow.
    fn take_next(&mut self) -> Option<usize> {
        if self.awake != 0 {
            let at = self.awake.trailing_zeros() as usize;
            self.awake &= self.awake - 1;
            return Some(at);
        }
        (self.next < self.actions.len()).then(|| {
            self.next += 1;
            self.next - 1
        })
    }
}
