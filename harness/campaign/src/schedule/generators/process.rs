//! Generators of faults of a node's process.

use cartwheel_environment::rng::Rng;

use crate::{
    fault::{Build, Clock, DAY_S, Fault, Kill, Nemesis, Pause, RollingRestart, Upgrade},
    schedule::planner::{Generated, Planner},
};

/// The maximum clock skew, in days.
const MAX_DAYS: u64 = 30;
/// The time that a roll is expected to take for each node, in milliseconds.
const STEP_MS: u64 = 1_500;

pub(super) fn kill(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    Some(Generated::new(at_ms, Kill { node: planner.pick_node(at_ms)? }))
}

pub(super) fn pause(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    Some(Generated::new(at_ms, Pause { node: planner.pick_node(at_ms)? }))
}

pub(super) fn rolling_restart(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(Nemesis::ROLLING_RESTART, at_ms) {
        return None;
    }
    planner.make_room(1, at_ms)?;
    Some(Generated::new(at_ms, RollingRestart { nodes: planner.shuffled_members() }))
}

/// Generates a clock fault unless one is active: their reaps would abort each other's rounds.
pub(super) fn clock(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(Nemesis::CLOCK, at_ms) {
        return None;
    }
    let node = planner.pick_node(at_ms)?;
    let [node_s, clients_s, operator_s] = std::array::from_fn(|_| days(&mut planner.rng) * DAY_S);
    Some(Generated::new(at_ms, Clock { node, node_s, clients_s, operator_s }))
}

fn days(rng: &mut Rng) -> i64 {
    let days = rng.between(1, MAX_DAYS) as i64;
    if rng.chance(0.5) { days } else { -days }
}

/// Alternates upgrades and downgrades. Other faults often end a rollout early to stay within the
/// fault budget, so the direction changes only once there has been enough time for all nodes.
pub(super) fn upgrade(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(Nemesis::UPGRADE, at_ms) {
        return None;
    }
    planner.make_room(1, at_ms)?;
    let mut to = Build::New;
    let mut rolled_ms = 0;
    for planned in &planner.faults {
        let Fault::Upgrade(roll) = &planned.fault else { continue };
        rolled_ms += planned.for_ms;
        if rolled_ms >= STEP_MS * roll.nodes.len() as u64 {
            to = if to == Build::New { Build::Old } else { Build::New };
            rolled_ms = 0;
        }
    }
    Some(Generated::new(at_ms, Upgrade { to, nodes: planner.shuffled_members() }))
}
