//! Startup: the state machine that decides which cluster a node belongs to, and whether its store
//! may serve (rules I3 and I4).
//!
//! The caller opens the store, describes it as a [`StoreState`], and executes [`Effect`]s until one
//! is a [`Decision`]. Files, sockets and DNS are the caller's. The state of the store selects a
//! phase:
//!
//! | store | phase | outcomes |
//! | --- | --- | --- |
//! | empty | `discovery.rs` waits for a cluster, or for `init` | bind |
//! | bound to a cluster | `claim.rs` asks whether it is current | serve, erase, become unusable |
//! | unusable | `replacement.rs` asks the members for a successor | set aside, exit |
//!
//! After a store was set aside or erased, the caller begins a new [`Startup`] with the empty one.
//!
//! A node that serves keeps finding its peers. [`SeedWatch`] chooses which seeds it probes.

mod advice;
mod claim;
mod discovery;
mod first_layout;
mod predecessor;
mod probes;
mod replacement;
mod roster;
mod seed_watch;
mod step;
#[cfg(test)]
mod tests;

use std::time::Duration;

use cartwheel_protocol::{
    id::ClusterId,
    membership::{LastSeenIncarnation, bootstrap::WaitingNode},
};

pub use self::{
    advice::Advice,
    claim::{BoundStore, has_left},
    discovery::CONTACT_TTL,
    first_layout::{FirstLayout, Objection},
    predecessor::Predecessor,
    replacement::Successor,
    roster::{Roster, RosterRow, ViewSummary, suspected_peers},
    seed_watch::SeedWatch,
    step::{Answer, Caller, Decision, Effect, Exit, Input, Lookup, Question, Reply, Task},
};
use self::{claim::Claimant, discovery::Discovery, replacement::Replacement};

/// A node's start, from the opening of a store until it serves, is replaced, or the node exits.
#[derive(Clone, Debug)]
pub struct Startup {
    config: Config,
    phase: Phase,
}

/// The node's options that affect its start.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The seeds as `host:port`. A host name may stand for many nodes.
    pub seeds: Vec<String>,
    /// Whether the node has `--name`, without which it creates no store.
    pub has_name: bool,
    /// Whether the node has `--join`.
    pub joins: bool,
    /// The address of `--advertise`.
    pub advertise: Option<String>,
    /// Whether to serve a store that was rolled back (`--accept-rollback`).
    pub accepts_rollback: bool,
}

/// What the node has found in its data directory.
#[derive(Clone, Debug)]
pub enum StoreState {
    /// The store has never served.
    Empty {
        /// The node's description for other waiting nodes.
        me: WaitingNode,
        /// The cluster that has decided on this store as a successor. It joins no other.
        pinned: Option<ClusterId>,
    },
    /// The store has served a cluster, and has opened.
    Bound(BoundStore),
    /// The store has served, but its records or its identity are missing or unreadable.
    Unusable(Predecessor),
}

#[derive(Clone, Debug)]
enum Phase {
    Discovering(Discovery),
    Claiming(Claimant),
    /// The store cannot serve, and the caller has been asked for a successor or told to exit.
    Unusable(Predecessor),
    Replacing(Replacement),
}

impl Startup {
    /// Creates the machine for a store. Its first input must be [`Input::Begin`].
    pub fn new(config: Config, store: StoreState) -> Self {
        let phase = match store {
            StoreState::Empty { me, pinned } => Phase::Discovering(Discovery::new(me, pinned)),
            StoreState::Bound(store) => Phase::Claiming(Claimant::new(store)),
            StoreState::Unusable(old) => Phase::Unusable(old),
        };
        Self { config, phase }
    }

    /// Handles an input, and appends the effects. `now` is read from any monotonic clock.
    ///
    /// # Panics
    /// Panics if the input is the result of a task that is not the current one.
    pub fn step(&mut self, now: Duration, input: Input, effects: &mut Vec<Effect>) {
        let env = &mut Env { config: &self.config, now, effects };
        match (&mut self.phase, input) {
            (Phase::Discovering(discovery), input) => discovery.step(input, env),
            (Phase::Claiming(claimant), input) => {
                if let Some(known) = claimant.step(input, env) {
                    self.phase = Phase::Unusable(claimant.as_predecessor());
                    env.give_up_store(Some(known));
                }
            }
            (Phase::Unusable(_), Input::Begin) => env.give_up_store(None),
            (Phase::Unusable(old), Input::Successor(successor)) => {
                let mut replacement = Replacement::new(old.clone(), successor, now);
                replacement.step(Input::Begin, env);
                self.phase = Phase::Replacing(replacement);
            }
            (Phase::Unusable(_), input) => unexpected(&input),
            (Phase::Replacing(replacement), input) => replacement.step(input, env),
        }
    }
}

impl Config {
    /// Whether the node can be replaced without an operator. That needs a name for the new node,
    /// and a seed.
    fn can_replace(&self) -> bool {
        self.has_name && !self.seeds.is_empty()
    }
}

/// The context of one step.
struct Env<'a> {
    config: &'a Config,
    now: Duration,
    effects: &'a mut Vec<Effect>,
}

impl Env<'_> {
    fn begin(&mut self, task: Task) {
        self.effects.push(Effect::Begin(task));
    }

    fn ask(&mut self, question: Question, addresses: impl IntoIterator<Item = String>) {
        self.begin(Task::Ask { question, addresses: addresses.into_iter().collect() });
    }

    fn resolve_seeds(&mut self) {
        self.begin(Task::Resolve(self.config.seeds.clone()));
    }

    fn reply(&mut self, call: u64, reply: Reply) {
        self.effects.push(Effect::Reply { call, reply });
    }

    fn decide(&mut self, decision: Decision) {
        self.effects.push(Effect::Decide(decision));
    }

    fn info(&mut self, text: String) {
        self.effects.push(Effect::Info(text));
    }

    fn warn(&mut self, text: String) {
        self.effects.push(Effect::Warn(text));
    }

    /// Reports why the node waits and what to do, both in the log and as its status.
    fn wait_for(&mut self, why: String, advice: Advice) {
        let status = format!("{why}. {advice}");
        self.effects.push(Effect::Advise { why, advice });
        self.effects.push(Effect::Status(status));
    }

    /// Asks for a successor of a store that cannot serve, or exits if that needs an operator.
    /// `behind` is what the store lacks, if it was rolled back.
    fn give_up_store(&mut self, behind: Option<LastSeenIncarnation>) {
        self.decide(if self.config.can_replace() {
            Decision::ChooseSuccessor { behind }
        } else {
            Decision::Exit(behind.map_or(Exit::Unusable, Exit::Behind))
        });
    }
}

/// Reports a caller that has broken the contract of [`Startup::step`].
fn unexpected(input: &Input) -> ! {
    panic!("the caller of Startup passed an input that no task or decision asked for: {input:?}")
}
