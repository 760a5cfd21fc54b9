//! stateright's Explorer, which shows a model in the browser.
//!
//! The Explorer prints states and actions with `Debug`, and formats an action without its state, on
//! which its text depends. It therefore gets a model of its own, whose states and actions print in
//! the notation of counterexamples. The checkers do not pay for that.
//!
//! The page lists every property above the path, and a list of forty would push the path and the
//! diagram off the screen. This model has one property for them all, and a state names the one that
//! it violates.

use std::{fmt, net::SocketAddr};

use cartwheel_protocol::mutants::Mutant;
use stateright::{Model, Path};

use crate::{
    counterexample::{Describe, Step},
    decrees::Cluster,
    presets::Plan,
    world::World,
};

/// Serves the Explorer for a plan until the process ends.
pub fn serve(plan: &Plan, mutant: Option<Mutant>, address: SocketAddr) {
    match plan {
        Plan::World(plan) => drop(Labelled(World::new(plan, mutant)).checker().serve(address)),
        Plan::Decrees(plan) => drop(Labelled(Cluster::new(plan, mutant)).checker().serve(address)),
    }
}

/// The model that begins in this state, with labelled actions.
struct Labelled<S>(S);

#[derive(Clone, Hash, PartialEq)]
struct LabelledState<S>(S);

impl<S: Describe> fmt::Debug for LabelledState<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.overview())
    }
}

#[derive(Clone, PartialEq)]
struct LabelledAction<A> {
    action: A,
    label: String,
}

impl<A> fmt::Debug for LabelledAction<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label)
    }
}

impl<S: Describe> Model for Labelled<S> {
    type State = LabelledState<S>;
    type Action = LabelledAction<S::Action>;

    fn init_states(&self) -> Vec<Self::State> {
        vec![LabelledState(self.0.clone())]
    }

    fn actions(&self, LabelledState(state): &Self::State, actions: &mut Vec<Self::Action>) {
        let mut enabled = Vec::new();
        state.actions(&mut enabled);
        let label = |action| LabelledAction { action, label: state.headline(action) };
        actions.extend(enabled.into_iter().map(label));
    }

    fn next_state(
        &self,
        LabelledState(state): &Self::State,
        labelled: Self::Action,
    ) -> Option<Self::State> {
        let mut next = state.clone();
        next.apply(labelled.action, &mut ());
        Some(LabelledState(next))
    }

    fn format_step(
        &self,
        LabelledState(state): &Self::State,
        labelled: Self::Action,
    ) -> Option<String> {
        let mut next = state.clone();
        let step = Step::take(&mut next, labelled.action, &[]);
        Some(format!("{}\n\n{}", step.lines(false).join("\n  "), next.overview()))
    }

    fn as_svg(&self, path: Path<Self::State, Self::Action>) -> Option<String> {
        let actions = path.into_actions().into_iter().map(|labelled| labelled.action);
        self.0.diagram(&actions.collect::<Vec<_>>())
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        let holds = |_: &Self, state: &Self::State| state.0.violation().is_none();
        vec![stateright::Property::always("every property holds", holds)]
    }
}

#[cfg(test)]
mod tests {
    use stateright::Checker as _;

    use super::*;
    use crate::presets::Preset;

    #[test]
    fn actions_steps_and_states_have_the_notation_of_traces() {
        let preset = Preset::named("lost-disk").expect("an example");
        let model = Labelled(World::new(preset.world(), None));
        let start = model.init_states().remove(0);
        let (action, next) = model.next_steps(&start).remove(0);
        assert_eq!(model.format_action(&action), "client 1 sends c1.1 (put, W=1) to n1");
        let step = model.format_step(&start, action).expect("the action is enabled");
        assert!(step.contains("n1 now has {c1.1} [n1:1]"), "{step}");
        assert!(format!("{next:#?}").starts_with("n1 (owner) has {c1.1} [n1:1]"), "{next:#?}");
    }

    #[test]
    fn the_one_property_fails_in_a_state_that_names_the_violation() {
        let preset = Preset::named("sloppy-stale-read").expect("an example");
        let model = Labelled(World::new(preset.world(), None));
        let path = model.checker().spawn_bfs().join().assert_any_discovery("every property holds");
        let state = format!("{:?}", path.last_state());
        assert!(state.contains("violated: every read sees acknowledged writes\n"), "{state}");
    }
}
