//! Ways to explore a model.
//!
//! * [`exhaust`] checks every reachable state with stateright's depth-first checker.
//! * [`shortest`] finds the shortest counterexample with its breadth-first checker.
//! * [`random_walks`] samples models that are too large for either.
//! * [`browser`] serves stateright's Explorer.
//!
//! The first three return a [`Report`]. A run that reaches one of its [`Limits`] is
//! [`Verdict::Incomplete`], never a success.

pub mod browser;
mod checker;
pub mod recorded;
#[cfg(test)]
mod tests;
mod walk;

use std::time::Duration;

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

pub(crate) use self::walk::Scheduler;
pub use self::{
    checker::{OnProgress, exhaust, exhaust_recorded, shortest},
    walk::{random_walks, random_walks_recorded, random_walks_within},
};
use crate::{
    counterexample::Counterexample,
    observer::{Witness, Witnesses},
};

// The reasons why an exploration is incomplete.
pub(crate) const STATE_LIMIT: &str = "the state limit";
pub(crate) const MEMORY_LIMIT: &str = "the memory limit";
pub(crate) const TIME_LIMIT: &str = "the time limit";
const CANCELLED: &str = "a violation in another preset";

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

/// The verdict and statistics of an exploration.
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
    /// Number of times that each witness was seen.
    pub witnesses: Witnesses,
}

impl Default for Limits {
    fn default() -> Self {
        Self { states: 100_000_000, memory_bytes: 8 << 30, time: Duration::from_secs(1_800) }
    }
}

impl Limits {
    /// Returns the limit of memory or time if one is reached.
    fn exceeded(&self, elapsed: Duration) -> Option<&'static str> {
        if resident_bytes().is_some_and(|bytes| bytes >= self.memory_bytes) {
            Some(MEMORY_LIMIT)
        } else if elapsed >= self.time {
            Some(TIME_LIMIT)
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

/// Returns the resident memory of this process, if the system reports it.
fn resident_bytes() -> Option<u64> {
    let pid = Pid::from_u32(std::process::id());
    let mut system = System::new().ok()?;
    let memory = ProcessRefreshKind::nothing().without_tasks().with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, memory);
    Some(system.process(pid)?.memory())
}
