//! stateright's Explorer, which shows a model in the browser.
//!
//! The text of an action depends on its state, and stateright formats actions without one. The
//! Explorer therefore gets a model whose actions carry their text, which the checkers do not pay
//! for.

use std::{fmt, net::SocketAddr};

use cartwheel_protocol::rules::Rules;
use stateright::{Model, Path};

use crate::{
    counterexample::{Describe, Step},
    decrees::Cluster,
    model::{HasProperties, always_properties},
    presets::Plan,
    property::Property,
    world::World,
};

/// Serves the Explorer for a plan until the process ends.
pub fn serve(plan: &Plan, rules: Rules, address: SocketAddr) {
    match plan {
        Plan::World(plan) => drop(Labelled(World::new(plan, rules)).checker().serve(address)),
        Plan::Decrees(plan) => drop(Labelled(Cluster::new(plan, rules)).checker().serve(address)),
    }
}

/// The model that begins in this state, with labelled actions.
struct Labelled<S>(S);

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
    type State = S;
    type Action = LabelledAction<S::Action>;

    fn init_states(&self) -> Vec<S> {
        vec![self.0.clone()]
    }

    fn actions(&self, state: &S, actions: &mut Vec<Self::Action>) {
        let mut enabled = Vec::new();
        state.actions(&mut enabled);
        let label = |action| LabelledAction { action, label: state.headline(action) };
        actions.extend(enabled.into_iter().map(label));
    }

    fn next_state(&self, state: &S, labelled: Self::Action) -> Option<S> {
        let mut next = state.clone();
        next.apply(labelled.action, &mut ());
        Some(next)
    }

    fn format_step(&self, state: &S, labelled: Self::Action) -> Option<String> {
        let mut next = state.clone();
        let step = Step::take(&mut next, labelled.action, &[]);
        Some(format!("{}\n\n{next:?}", step.lines(false).join("\n  ")))
    }

    fn as_svg(&self, path: Path<S, Self::Action>) -> Option<String> {
        let actions = path.into_actions().into_iter().map(|labelled| labelled.action);
        self.0.diagram(&actions.collect::<Vec<_>>())
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        always_properties()
    }
}

impl<S: Describe> HasProperties for Labelled<S> {
    const PROPERTIES: &'static [Property] = S::PROPERTIES;

    fn holds(&self, state: &S, property: Property) -> bool {
        !state.breaks(property)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::presets::Preset;

    #[test]
    fn actions_steps_and_states_have_the_notation_of_traces() {
        let preset = Preset::named("lost-disk").expect("an example");
        let model = Labelled(World::new(preset.world(), Rules::sound()));
        let (action, next) = model.next_steps(&model.0).remove(0);
        assert_eq!(model.format_action(&action), "client 1 sends c1.1 (put) to n1");
        let step = model.format_step(&model.0, action).expect("the action is enabled");
        assert!(step.contains("n1 now has {c1.1} [n1:1]"), "{step}");
        assert!(format!("{next:#?}").starts_with("n1 (owner) has {c1.1} [n1:1]"), "{next:#?}");
    }
}
