//! The model of a plan: a thin layer over [`World`].

use cartwheel_protocol::rules::Rules;

use crate::{
    action::Action,
    chart,
    explain::explain,
    explore::{Explorable, Told},
    footprint::{Footprint, Memory, Parts},
    plan::WorldPlan,
    property::Property,
    trace::Lines,
    witness::{Observer, Witness},
    world::World,
};

/// A plan, ready to be explored.
#[derive(Clone, Debug)]
pub struct WorldModel {
    start: World,
}

impl WorldModel {
    /// The model of a plan whose replicas follow these rules.
    pub fn new(plan: &WorldPlan, rules: Rules) -> Self {
        Self { start: World::new(plan, rules) }
    }
}

impl Explorable for WorldModel {
    type State = World;
    type Action = Action;

    const PROPERTIES: &'static [Property] = &Property::ALL;

    fn start(&self) -> &World {
        &self.start
    }

    fn list(&self, world: &World, actions: &mut Vec<Action>) {
        world.list(actions);
    }

    fn step(&self, before: &World, action: Action, memory: &mut Memory) -> (World, Footprint) {
        before.after(action, memory)
    }

    fn identity(&self, world: &World, action: Action) -> u64 {
        world.identity(action)
    }

    fn locality(&self, world: &World, parts: Parts) -> u64 {
        world.locality(parts)
    }

    fn check(&self, world: &World, memory: &mut Memory) -> Option<Property> {
        if world.is_quiet() && world.is_finished() {
            memory.witnesses.note(Witness::Quiet);
        }
        world.violation()
    }

    fn line(&self, world: &World, action: Action) -> String {
        world.line(action)
    }

    fn tell(&self, before: &World, action: Action) -> Told<World> {
        let mut after = before.clone();
        let mut lines = Lines::default();
        after.apply(action, &mut lines);
        let effects = lines.into_vec().iter().map(|line| before.setup().renamed(line)).collect();
        Told { line: before.line(action), effects, after }
    }

    fn explain(&self, actions: &[Action], property: Property) -> String {
        explain(&self.start, actions, property)
    }

    fn draw(&self, actions: &[Action]) -> Option<String> {
        Some(chart::draw(&self.start, actions))
    }
}
