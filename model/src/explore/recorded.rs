//! Recording of a model's steps as a [`Behaviour`], which `cargo verify` compares between builds.

use cartwheel_protocol::mutants::Mutant;

use crate::{decrees::Cluster, model::State, presets::Plan, property::Behaviour, world::World};

/// Records the path that takes, in each state, the enabled action with the next of these indices.
/// The path ends early where there is no such action. An empty path stands for the warm-up.
pub fn record_path(
    plan: &Plan,
    mutant: Option<Mutant>,
    indices: &[usize],
    behaviour: &mut Behaviour,
) {
    match plan {
        Plan::World(plan) if indices.is_empty() => {
            World::warmed_up(plan, mutant, &mut |world, action| {
                world.apply(action, behaviour);
                behaviour.end_step(0);
            });
        }
        Plan::World(plan) => follow(World::new(plan, mutant), indices, behaviour),
        Plan::Decrees(plan) => follow(Cluster::new(plan, mutant), indices, behaviour),
    }
}

fn follow<S: State>(mut state: S, indices: &[usize], behaviour: &mut Behaviour) {
    for index in indices {
        let mut actions = Vec::new();
        state.actions(&mut actions);
        let Some(action) = actions.get(*index) else { return };
        state.apply(*action, behaviour);
        behaviour.end_step(0);
    }
}

/// Returns the described step of a recording, with nodes named as in counterexamples.
pub fn described_step(plan: &Plan, mutant: Option<Mutant>, behaviour: &Behaviour) -> Vec<String> {
    match plan {
        Plan::World(plan) if !behaviour.description.is_empty() => {
            let world = World::new(plan, mutant);
            behaviour.description.iter().map(|line| world.setup().renamed(line)).collect()
        }
        Plan::World(_) | Plan::Decrees(_) => behaviour.description.clone(),
    }
}
