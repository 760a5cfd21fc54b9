//! The model of atomic registers: the real proposer of `cartwheel-atomic` over an abstract strict
//! register, checked with stateright's [`LinearizabilityTester`].
//!
//! The register has siblings and causal contexts, but no nodes. It promises only what the data
//! model checks of strict quorums: a get sees every put that was acknowledged before the get began.
//! It may see any of the other puts, and the next get may miss them again.
//!
//! A crashed client needs no action of its own, because every state is checked, including those in
//! which a client has stopped halfway. Backoff is not modelled, and neither is liveness.
//!
//! [`LinearizabilityTester`]: stateright::semantics::LinearizabilityTester

mod presets;
mod register;
mod settlement;
mod spec;
mod trace;
mod world;

use std::time::{Duration, Instant};

use cartwheel_atomic::Config;
pub use presets::{PRESETS, Preset, preset_catching};
use stateright::{Checker, HasDiscoveries, Model, Property};
use world::{Action, Witness, World};

use crate::{property::Origin, reduction::Reductions};

const LINEARIZABLE: &str = "the history is linearizable";
const SETTLED: &str = "a failed condition settles earlier attempts";
const COMMUTES: &str = "siblings merge in any order";

/// The name of each property, with the rules that it checks.
pub const PROPERTIES: [(&str, &str); 3] =
    [(LINEARIZABLE, "A1 A2 A4 A5"), (SETTLED, "A2"), (COMMUTES, "A1")];

/// The result of checking one preset.
#[derive(Debug)]
pub struct Report {
    /// What the checker found.
    pub verdict: Verdict,
    /// The number of unique states visited.
    pub states: usize,
    /// The duration of the check.
    pub elapsed: Duration,
}

/// What the checker found in a preset.
#[derive(Debug, Eq, PartialEq)]
pub enum Verdict {
    /// The properties hold in every reachable state, and every witness occurred.
    Holds,
    /// A history violates a property.
    Violated {
        /// The name of the property.
        property: &'static str,
        /// A shortest trace, one step per line.
        trace: String,
    },
    /// No history is wrong, but these witnesses never occurred, so the preset tests too little.
    Vacuous(Vec<&'static str>),
}

/// Explores every reachable state of `preset` breadth-first, up to the first violation.
pub fn check(preset: &'static Preset, config: Config, reductions: Reductions) -> Report {
    let started = Instant::now();
    let builder = AtomicModel { preset, config, reductions }.checker();
    let checker = builder.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    let discoveries = checker.discoveries();
    let witnesses = preset.witnesses.iter().map(|witness| witness.property().name);
    let missing: Vec<_> = witnesses.filter(|name| !discoveries.contains_key(name)).collect();
    let violated = preset.properties().find_map(|name| Some((name, discoveries.get(name)?)));
    let verdict = match violated {
        Some((property, path)) => {
            let trace = trace::narrate(checker.model(), &path.clone().into_actions());
            let rules = PROPERTIES.iter().filter(|(name, _)| *name == property);
            let rules = rules.flat_map(|(_, rules)| rules.split(' '));
            let origin = Origin { rules: rules.collect(), files: vec!["src/atomic/world.rs"] };
            Verdict::Violated {
                property,
                trace: format!("{trace}\n\n{origin}").trim_end().to_owned(),
            }
        }
        None if missing.is_empty() => Verdict::Holds,
        None => Verdict::Vacuous(missing),
    };
    Report { verdict, states: checker.unique_state_count(), elapsed: started.elapsed() }
}

struct AtomicModel {
    preset: &'static Preset,
    config: Config,
    reductions: Reductions,
}

impl Model for AtomicModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(self, actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.apply(self, action);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let linearizable = Property::always(LINEARIZABLE, |_, world: &World| world.is_linearizable);
        let settled = Property::always(SETTLED, |_, world: &World| !world.settlement.is_violated);
        let commutes = Property::always(COMMUTES, |_, world: &World| world.merges_commute);
        let witnesses = self.preset.witnesses.iter().copied().map(Witness::property);
        witnesses.chain([linearizable, settled, commutes]).collect()
    }
}
