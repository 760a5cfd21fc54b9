//! Generators of network faults.

use crate::{
    fault::{ClientCut, Connections, Impostor, Loss, Nemesis, Partition, Readdress, Shape, Slow},
    schedule::planner::{Generated, Planner},
};

/// The maximum delay, in milliseconds. It exceeds the timeout after which a fallback is used.
const MAX_DELAY_MS: u64 = 300;
/// The lowest throughput limit, in bytes per second: less than nodes send each other under load.
const MIN_BYTES_PER_S: u64 = 64 << 10;
/// The highest throughput limit, in bytes per second.
const MAX_BYTES_PER_S: u64 = 1 << 20;
/// The minimum loss rate, in percent.
const MIN_PERCENT: u64 = 5;
/// The maximum loss rate, in percent. TCP hardly makes progress at this rate.
const MAX_PERCENT: u64 = 50;
/// The probability that a cut separates the clients from all nodes instead of one.
const ALL_NODES: f64 = 0.3;

pub(super) fn partition(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let members = planner.members.all();
    let shape = *planner.rng.pick(&Shape::possible(members.len()))?;
    // A reset affects both directions, so a one-way partition can only stall.
    let stalls = planner.rng.chance(0.5) || shape == Shape::OneWay;
    let connections = if stalls { Connections::Stall } else { Connections::Reset };
    let cut = shape.cut(&members, &mut planner.rng);
    Some(Generated::new(at_ms, Partition { shape, connections, cut }))
}

pub(super) fn slow(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let members = planner.members.all();
    let shapes = [Shape::Halves, Shape::Isolate, Shape::OneWay];
    let shape = *planner.rng.pick(&shapes).filter(|_| members.len() > 1)?;
    let links = shape.cut(&members, &mut planner.rng);
    let delay_ms = planner.rng.between(1, MAX_DELAY_MS) as u32;
    let is_throttled = planner.rng.chance(0.5);
    let bytes_per_s = is_throttled.then(|| planner.rng.between(MIN_BYTES_PER_S, MAX_BYTES_PER_S));
    Some(Generated::new(at_ms, Slow { delay_ms, bytes_per_s, links }))
}

pub(super) fn loss(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let members = planner.members.all();
    let shapes = [Shape::Halves, Shape::Isolate, Shape::OneWay];
    let shape = *planner.rng.pick(&shapes).filter(|_| members.len() > 1)?;
    let links = shape.cut(&members, &mut planner.rng);
    let percent = planner.rng.between(MIN_PERCENT, MAX_PERCENT) as u8;
    Some(Generated::new(at_ms, Loss { percent, links }))
}

pub(super) fn client_cut(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(Nemesis::CLIENT_CUT, at_ms) {
        return None;
    }
    let mut nodes = planner.members.all();
    if !planner.rng.chance(ALL_NODES) {
        nodes = vec![*planner.rng.pick(&nodes)?];
    }
    Some(Generated::new(at_ms, ClientCut { nodes }))
}

/// Generates an impostor unless one is active, because each needs a separate cluster.
pub(super) fn impostor(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(Nemesis::IMPOSTOR, at_ms) {
        return None;
    }
    Some(Generated::new(at_ms, Impostor { node: planner.pick_node(at_ms)? }))
}

/// Alternates between moving one node and moving all nodes.
pub(super) fn readdress(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(Nemesis::READDRESS, at_ms) {
        return None;
    }
    planner.make_room(1, at_ms)?;
    let was_one = planner.last_of(Nemesis::READDRESS).is_some_and(|last| last.nodes().len() == 1);
    let nodes = if was_one { planner.shuffled_members() } else { vec![planner.pick_node(at_ms)?] };
    Some(Generated::new(at_ms, Readdress { nodes }))
}
