//! The stateright [`Model`]. One `impl` serves both kinds of state: a [`World`] in the data model
//! and a [`Cluster`] in the membership model.

use std::{fmt, hash::Hash, sync::Arc};

use cartwheel_protocol::mutants::Mutant;
use stateright::Model;

use crate::{
    decrees::{Cluster, DecreePlan, Event},
    observer::{Observer, Witness, Witnesses, monitor::Monitor},
    property::{Behaviour, Property, panics},
    world::{World, action::Action, plan::WorldPlan},
};

/// A stateright [`Model`] of a small cluster whose states are of type `S`.
#[derive(Clone, Debug)]
pub struct ClusterModel<S> {
    start: S,
    /// Present in the runs of [`crate::explore`], which count witnesses and enforce limits.
    monitor: Option<Arc<Monitor>>,
    /// Whether a property holds if the core panics in its lookahead.
    ignores_lookahead_panics: bool,
}

/// The data model: replicas serve clients while faults occur.
pub type WorldModel = ClusterModel<World>;

/// The membership model: members vote on layout changes.
pub type DecreeModel = ClusterModel<Cluster>;

impl<S: State> Model for ClusterModel<S> {
    type State = S;
    type Action = S::Action;

    fn init_states(&self) -> Vec<S> {
        vec![self.start.clone()]
    }

    fn actions(&self, state: &S, actions: &mut Vec<S::Action>) {
        if let Some(monitor) = &self.monitor {
            // The checkers call this once for each unique state, after evaluating the properties.
            if !monitor.visit() {
                return;
            }
            monitor.observe(|tally| state.add_to(tally));
        }
        state.actions(actions);
    }

    fn next_state(&self, state: &S, action: S::Action) -> Option<S> {
        if let Some(behaviour) = self.monitor.as_ref().and_then(|it| it.behaviour.as_ref()) {
            state.record(action, &mut behaviour.lock().expect("a panic ends the run"));
        }
        let mut next = state.clone();
        match &self.monitor {
            Some(monitor) => monitor.observe(|observer| next.apply(action, observer)),
            None => next.apply(action, &mut ()),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<stateright::Property<Self>> {
        if self.monitor.is_none() {
            return always_properties();
        }
        // stateright hashes each property's name in every state. A monitored run needs no names,
        // because it asks the last state of a counterexample for its violation.
        vec![stateright::Property::always("all properties hold", Self::all_hold)]
    }
}

impl WorldModel {
    /// Returns the model of a plan whose replicas run `mutant`, or the correct protocol.
    pub fn new(plan: &WorldPlan, mutant: Option<Mutant>) -> Self {
        Self { start: World::new(plan, mutant), monitor: None, ignores_lookahead_panics: false }
    }
}

impl DecreeModel {
    /// Returns the model of a plan whose members run `mutant`, or the correct protocol.
    pub fn new(plan: &DecreePlan, mutant: Option<Mutant>) -> Self {
        Self { start: Cluster::new(plan, mutant), monitor: None, ignores_lookahead_panics: false }
    }
}

impl<S> ClusterModel<S> {
    /// Returns the model that begins in `start` and reports to `monitor`.
    pub(crate) fn monitored(
        start: S,
        monitor: Arc<Monitor>,
        ignores_lookahead_panics: bool,
    ) -> Self {
        Self { start, monitor: Some(monitor), ignores_lookahead_panics }
    }
}

impl<S: State> ClusterModel<S> {
    fn all_hold(&self, state: &S) -> bool {
        let hold = || S::PROPERTIES.iter().all(|property| self.holds(state, *property));
        match &self.monitor {
            Some(monitor) => monitor.check(hold),
            None => hold(),
        }
    }

    fn holds(&self, state: &S, property: Property) -> bool {
        if !looks_ahead(property) {
            return !state.breaks(property);
        }
        panics::catch(|| !state.breaks(property)).unwrap_or(self.ignores_lookahead_panics)
    }
}

/// Whether evaluating a property runs steps of the core, which may panic. Catching panics for every
/// property would slow a search by up to 6%.
fn looks_ahead(property: Property) -> bool {
    matches!(
        property,
        Property::HintedHandoffCompletes
            | Property::AntiEntropyConverges
            | Property::RepairCompletes
            | Property::LiveQuorumAnswers
            | Property::ConsensusTerminates
            | Property::GossipConverges
            | Property::ViewBumpsComplete
    )
}

/// Returns a named `always` for each property of a model.
///
/// stateright takes conditions as `fn` pointers, which capture nothing, so each position in the
/// list needs a function of its own. A list with more properties than positions does not compile.
fn always_properties<S: State>() -> Vec<stateright::Property<ClusterModel<S>>> {
    macro_rules! conditions {
        ($($position:literal)*) => {{
            const { assert!(S::PROPERTIES.len() <= [$($position),*].len(), "add a position") };
            [$(|model: &ClusterModel<S>, state: &S| model.holds(state, S::PROPERTIES[$position])),*]
        }};
    }
    let conditions = conditions!(
        0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31
        32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55
    );
    let named = S::PROPERTIES.iter().zip(conditions);
    named.map(|(property, holds)| stateright::Property::always(property.name(), holds)).collect()
}

/// A state of a [`ClusterModel`].
pub trait State: Clone + fmt::Debug + fmt::Display + Eq + Hash + Send + Sync + 'static {
    /// A transition to the next state.
    type Action: Copy + fmt::Debug + Eq + Send + Sync;

    /// The properties that must hold in every state, in the order in which they are reported.
    const PROPERTIES: &'static [Property];

    /// Appends the enabled actions in a deterministic order.
    fn actions(&self, actions: &mut Vec<Self::Action>);

    /// Applies an enabled action.
    fn apply(&mut self, action: Self::Action, observer: &mut dyn Observer);

    /// Whether a property is violated. A panic of the core in a lookahead is left to the caller.
    fn breaks(&self, property: Property) -> bool;

    /// Returns the property to report if any is violated.
    fn violation(&self) -> Option<Property>;

    /// Records what describes a state and not a step: some witnesses, the budgets that are left
    /// and the tasks that have begun.
    fn note_witnesses(&self, tally: &mut Witnesses);

    /// Whether a property requires anything of this state, so that it does not hold vacuously.
    fn meets_premise(&self, property: Property) -> bool;

    /// Adds the state's witnesses to a tally, and the premises that the tally still lacks.
    fn add_to(&self, tally: &mut Witnesses) {
        self.note_witnesses(tally);
        for &property in Self::PROPERTIES {
            if !tally.exercised().contains(property) && self.meets_premise(property) {
                tally.exercise(property.into());
            }
        }
    }

    /// Records the step that an enabled action would take, for `cargo verify` to compare.
    fn record(&self, action: Self::Action, behaviour: &mut Behaviour) {
        self.clone().apply(action, behaviour);
        behaviour.end_step(0);
    }

    /// Returns an id for an action that is the same in every state in which it is enabled.
    fn action_id(&self, action: Self::Action) -> u64;
}

impl State for World {
    type Action = Action;

    const PROPERTIES: &'static [Property] = &Property::WITH_MONITORS;

    fn actions(&self, actions: &mut Vec<Action>) {
        self.list(actions);
    }

    fn apply(&mut self, action: Action, observer: &mut dyn Observer) {
        self.apply(action, observer);
    }

    fn breaks(&self, property: Property) -> bool {
        self.breaks(property)
    }

    fn violation(&self) -> Option<Property> {
        self.violation()
    }

    fn meets_premise(&self, property: Property) -> bool {
        self.meets_premise(property)
    }

    fn note_witnesses(&self, tally: &mut Witnesses) {
        if self.is_finished() && self.is_quiet() {
            tally.note(Witness::Quiet);
        }
        self.note_excused_losses(tally);
        self.note_stopped_monitors(tally);
        self.note_budgets_and_tasks(tally);
    }

    fn action_id(&self, action: Action) -> u64 {
        self.action_id(action)
    }
}

impl State for Cluster {
    type Action = Event;

    const PROPERTIES: &'static [Property] = &Property::OF_DECREES;

    fn actions(&self, events: &mut Vec<Event>) {
        self.list(events);
    }

    fn apply(&mut self, event: Event, observer: &mut dyn Observer) {
        self.apply(event, observer);
    }

    fn breaks(&self, property: Property) -> bool {
        self.breaks(property)
    }

    fn violation(&self) -> Option<Property> {
        self.violation()
    }

    fn meets_premise(&self, property: Property) -> bool {
        self.meets_premise(property)
    }

    fn note_witnesses(&self, tally: &mut Witnesses) {
        tally.min_left.lower_to(self.left);
    }

    fn action_id(&self, event: Event) -> u64 {
        self.event_id(event)
    }
}
