//! `membership`: nodes join, leave, or are removed, replaced or reweighted.

use std::slice::from_ref;

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Condition, Cost, Events, Nemesis, NodeNumber, ZoneNumber,
        describe::{Describe, node_names},
    },
    schedule::{Generated, MIN_MEMBERS, Planner},
};

/// The maximum number of members above the initial cluster size.
const MAX_GROWTH: usize = 2;
/// The maximum weight of a member.
const MAX_WEIGHT: u64 = 3;

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "membership",
    about: "add, decommission, remove, replace and reweight nodes",
    needs: &[],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 3_000..=8_000,
    draw,
};

/// A new node joins. The join completes asynchronously and is not undone when the fault ends.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The new node, with a previously unused number.
    pub node: NodeNumber,
    /// The new node's zone.
    pub zone: ZoneNumber,
}

/// A live member is permanently decommissioned. It shuts down gracefully once it has drained.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Leave {
    /// The member.
    pub node: NodeNumber,
}

/// A member is killed, and removed without being drained.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Remove {
    /// The member.
    pub node: NodeNumber,
    /// Whether the node restarts with its old disk when the fault ends, and then drains. Otherwise
    /// its disk is erased and the cluster forgets it.
    pub returns: bool,
}

/// A member is killed and replaced by a new node. When the fault ends, the old disk is erased and
/// the cluster forgets the old node.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Replace {
    /// The member to replace.
    pub old: NodeNumber,
    /// The new node, with a previously unused number.
    pub new: NodeNumber,
}

/// A member's weight is permanently changed.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Weight {
    /// The member.
    pub node: NodeNumber,
    /// Its new weight.
    pub weight: u32,
}

/// The kinds of membership change. A schedule tries to use each kind once before repeating any.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Change {
    Join,
    Leave,
    Remove,
    Replace,
    Weight,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.changes.is_empty() {
        planner.changes = vec![Change::Remove, Change::Weight];
        planner.rng.shuffle(&mut planner.changes);
        // Changes are taken from the end, so that even a short campaign has these.
        let mut first = [Change::Join, Change::Leave, Change::Replace];
        planner.rng.shuffle(&mut first);
        planner.changes.extend(first);
    }
    for index in (0..planner.changes.len()).rev() {
        if let Some(drawn) = draw_change(planner, planner.changes[index], at_ms) {
            planner.changes.remove(index);
            return Some(drawn);
        }
    }
    // None of the remaining kinds is possible now; keep them for later.
    let other = *planner.rng.pick(&[Change::Join, Change::Leave, Change::Weight])?;
    draw_change(planner, other, at_ms)
}

fn draw_change(planner: &mut Planner<'_>, change: Change, at_ms: u64) -> Option<Generated> {
    let initial = planner.params.nodes;
    let min_members = MIN_MEMBERS.max(initial.saturating_sub(1).min(MIN_MEMBERS + 1));
    let members = planner.members.count();
    let may_shrink = members > min_members;
    match change {
        Change::Join => {
            let zone = planner.members.emptiest_zone();
            (members < initial + MAX_GROWTH).then(|| {
                let node = planner.members.join(zone, at_ms);
                Generated::new(at_ms, Join { node, zone })
            })
        }
        Change::Leave => {
            let node = planner.pick_member(at_ms).filter(|_| may_shrink)?;
            planner.make_room_among(members - 1, 0, at_ms)?;
            planner.members.leave(node);
            Some(Generated::new(at_ms, Leave { node }))
        }
        Change::Weight => {
            let node = planner.pick_member(at_ms)?;
            let current = planner.members.weight(node)?;
            // Skip the current weight, which would be a no-op.
            let drawn = planner.rng.between(1, MAX_WEIGHT - 1) as u32;
            let weight = drawn + u32::from(drawn >= *current);
            *current = weight;
            Some(Generated::new(at_ms, Weight { node, weight }))
        }
        Change::Remove => {
            let node = planner.pick_member(at_ms).filter(|_| may_shrink)?;
            planner.make_room_among(members - 1, 1, at_ms)?;
            let at_ms = planner.spend_disk(&NEMESIS, at_ms)?;
            planner.members.leave(node);
            Some(Generated::new(at_ms, Remove { node, returns: planner.rng.chance(0.5) }))
        }
        Change::Replace => {
            let old = planner.pick_member(at_ms)?;
            planner.make_room(1, at_ms)?;
            let at_ms = planner.spend_disk(&NEMESIS, at_ms)?;
            let new = planner.members.replace(old, at_ms);
            Some(Generated::new(at_ms, Replace { old, new }))
        }
    }
}

impl Describe for Join {
    fn text(&self) -> String {
        format!("join {} in {}", self.node, self.zone)
    }

    fn events(&self) -> Events {
        Events::new("join", "after-join", self.node.to_string())
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        Vec::new()
    }

    fn cost(&self) -> Cost<'_> {
        Cost { joins: Some(self.node), is_permanent: true, ..Cost::default() }
    }
}

impl Describe for Leave {
    fn text(&self) -> String {
        format!("leave {}", self.node)
    }

    fn events(&self) -> Events {
        Events::new("leave", "after-leave", self.node.to_string())
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        Cost { leaves: Some(self.node), is_permanent: true, ..Cost::default() }
    }
}

impl Describe for Remove {
    fn text(&self) -> String {
        let returns = if self.returns { ", which returns" } else { "" };
        format!("remove {}{returns}", self.node)
    }

    fn events(&self) -> Events {
        Events::new("remove", "after-remove", self.node.to_string())
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        let down = from_ref(&self.node);
        let leaves = Some(self.node);
        Cost { down, disks: 1, leaves, is_permanent: true, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: from_ref(&self.node), ..Condition::default() }
    }
}

impl Describe for Replace {
    fn text(&self) -> String {
        format!("replace {} by {}", self.old, self.new)
    }

    fn events(&self) -> Events {
        Events::new("replace", "after-replace", node_names(&[self.old, self.new]))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.old]
    }

    fn cost(&self) -> Cost<'_> {
        let joins = Some(self.new);
        let leaves = Some(self.old);
        Cost {
            down: from_ref(&self.old),
            disks: 1,
            joins,
            leaves,
            is_permanent: true,
            down_in_turn: 0,
        }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: from_ref(&self.old), ..Condition::default() }
    }
}

impl Describe for Weight {
    fn text(&self) -> String {
        format!("weight {} {}", self.node, self.weight)
    }

    fn events(&self) -> Events {
        let value = vec![self.node.to_string().into(), self.weight.to_string().into()];
        Events::new("weight", "after-weight", cartwheel_checker::Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        Cost { is_permanent: true, ..Cost::default() }
    }
}
