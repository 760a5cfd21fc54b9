//! Exploration: of all states that a model can reach, or breadth-first to the nearest violation.

mod all;
mod nearest;
mod walk;

use std::{
    fmt,
    hash::{Hash, Hasher},
    time::Duration,
};

pub use self::{all::exhaust, nearest::shortest, walk::wander};
use crate::{
    counterexample::Counterexample,
    coverage::Coverage,
    footprint::{Footprint, Memory, Parts},
    hashed::{Folding, Identity},
    property::Property,
    witness::{Witness, Witnesses},
};

/// The limits at which an exploration gives up.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Unique states.
    pub states: u64,
    /// Resident memory of the process, in bytes.
    pub memory_bytes: u64,
    /// Duration.
    pub time: Duration,
}

/// A model that can be explored.
pub trait Explorable: Send + Sync + 'static {
    /// A state.
    type State: Clone + fmt::Display + Hash + PartialEq + Send + Sync;
    /// A step from one state to the next.
    type Action: Copy + Send + Sync;

    /// The properties, in the order in which they are reported.
    const PROPERTIES: &'static [Property];

    /// The state in which every path begins.
    fn start(&self) -> &Self::State;

    /// Appends the actions that are enabled in a state, in a fixed order.
    fn list(&self, state: &Self::State, actions: &mut Vec<Self::Action>);

    /// The state after an action, and the parts that the step touched.
    fn step(
        &self,
        before: &Self::State,
        action: Self::Action,
        memory: &mut Memory,
    ) -> (Self::State, Footprint);

    /// A number that names an action, the same in every state that is reached by steps which
    /// commute with it.
    fn identity(&self, state: &Self::State, action: Self::Action) -> u64;

    /// A number that stands for everything on which steps depend that touch only these parts.
    fn locality(&self, state: &Self::State, parts: Parts) -> u64;

    /// The property that a state violates, if there is one. It is called once for each unique
    /// state.
    fn check(&self, state: &Self::State, memory: &mut Memory) -> Option<Property>;

    /// The line that names an action, unique among those enabled in a state.
    fn line(&self, state: &Self::State, action: Self::Action) -> String;

    /// Carries out an action and tells everything that happens.
    fn tell(&self, before: &Self::State, action: Self::Action) -> Told<Self::State>;

    /// The reason why a property is violated after these actions, in a sentence.
    fn explain(&self, _actions: &[Self::Action], property: Property) -> String {
        property.meaning().into()
    }

    /// A diagram of these actions in SVG, if the model draws any.
    fn draw(&self, _actions: &[Self::Action]) -> Option<String> {
        None
    }
}

/// One step, told as text.
#[derive(Clone, Debug)]
pub struct Told<S> {
    /// The line that names the action.
    pub line: String,
    /// The inputs and effects, a line each.
    pub effects: Vec<String>,
    /// The state after it.
    pub after: S,
}

/// The result of an exploration.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// Every reachable state was checked, and all properties hold.
    Complete,
    /// A property is violated.
    Violated(Box<Counterexample>),
    /// This limit was reached before anything was found.
    Incomplete(&'static str),
}

/// The result and the figures of an exploration.
#[derive(Clone, Debug)]
pub struct Report {
    /// The result.
    pub verdict: Verdict,
    /// Number of unique states that were checked.
    pub states: u64,
    /// Number of states that were generated, including repetitions.
    pub generated: u64,
    /// Length of the longest path that was followed.
    pub depth: usize,
    /// Duration of the exploration.
    pub elapsed: Duration,
    /// Size of the table of known states, in bytes.
    pub table_bytes: usize,
    /// Number of times that each witness was seen.
    pub witnesses: Witnesses,
    /// The combinations that were covered.
    pub coverage: Coverage,
}

impl Default for Limits {
    fn default() -> Self {
        Self { states: 100_000_000, memory_bytes: 8 << 30, time: Duration::from_secs(1_800) }
    }
}

impl Limits {
    /// The limit that is reached, if there is one.
    fn exceeded(&self, states: usize, elapsed: Duration) -> Option<&'static str> {
        if states as u64 >= self.states {
            Some("the limit of states")
        } else if resident_bytes().is_some_and(|bytes| bytes >= self.memory_bytes) {
            Some("the limit of memory")
        } else if elapsed >= self.time {
            Some("the limit of time")
        } else {
            None
        }
    }
}

impl Report {
    /// The witnesses that were seen, each with the number of times.
    pub fn seen(&self) -> impl Iterator<Item = (Witness, u64)> {
        let counts =
            Witness::ALL.into_iter().map(|witness| (witness, self.witnesses.count(witness)));
        counts.filter(|(_, count)| *count > 0)
    }
}

/// The resident memory of this process, where `/proc` tells.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes * 1_024)
}

fn fingerprint(state: &impl Hash) -> u64 {
    let mut hasher = Folding::default();
    state.hash(&mut hasher);
    hasher.finish()
}
