//! `membership`: nodes join, leave, are removed or replaced, and get other weights.

use std::slice::from_ref;

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Condition, Cost, Events, Nemesis, NodeNumber, ZoneNumber,
        describe::{Describe, node_names},
    },
    schedule::{Drawn, MIN_MEMBERS, Planner},
};

/// The most members by which a cluster grows.
const MAX_GROWTH: usize = 2;
/// The greatest weight that a member gets.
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

/// A fresh node joins. The cluster decides when it is a member; the end undoes nothing.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The fresh node; its slot is new.
    pub node: NodeNumber,
    /// Its zone.
    pub zone: ZoneNumber,
}

/// A living member leaves. Its process ends in order when it has drained; the end undoes nothing.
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
    /// Whether its process starts again at the end, with its old disk: it learns that it was
    /// removed, and drains. If not, its disk is erased at the end and the cluster forgets it.
    pub returns: bool,
}

/// A member is killed, and a fresh node takes its seat. At the end the old disk is erased and the
/// cluster forgets the old node.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Replace {
    /// The member.
    pub old: NodeNumber,
    /// The fresh node; its slot is new.
    pub new: NodeNumber,
}

/// A member gets another weight, for good.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Weight {
    /// The member.
    pub node: NodeNumber,
    /// Its new weight.
    pub weight: u32,
}

/// The kinds of changes, as a schedule draws them: each comes up once before any comes up again.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Change {
    Join,
    Leave,
    Remove,
    Replace,
    Weight,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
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
    // None of those left has room now; they wait for their time.
    let other = *planner.rng.pick(&[Change::Join, Change::Leave, Change::Weight])?;
    draw_change(planner, other, at_ms)
}

fn draw_change(planner: &mut Planner<'_>, change: Change, at_ms: u64) -> Option<Drawn> {
    let begins_with = planner.params.nodes;
    let fewest = MIN_MEMBERS.max(begins_with.saturating_sub(1).min(MIN_MEMBERS + 1));
    let members = planner.members.count();
    let may_shrink = members > fewest;
    match change {
        Change::Join => {
            let zone = planner.members.emptiest_zone();
            (members < begins_with + MAX_GROWTH).then(|| {
                let node = planner.members.join(zone, at_ms);
                Drawn::new(at_ms, Join { node, zone })
            })
        }
        Change::Leave => {
            let node = planner.pick_member(at_ms).filter(|_| may_shrink)?;
            planner.make_room_among(members - 1, 0, at_ms)?;
            planner.members.leave(node);
            Some(Drawn::new(at_ms, Leave { node }))
        }
        Change::Weight => {
            let node = planner.pick_member(at_ms)?;
            let present = planner.members.weight(node)?;
            // One of the other weights: the same again would change nothing.
            let drawn = planner.rng.between(1, MAX_WEIGHT - 1) as u32;
            let weight = drawn + u32::from(drawn >= *present);
            *present = weight;
            Some(Drawn::new(at_ms, Weight { node, weight }))
        }
        Change::Remove => {
            let node = planner.pick_member(at_ms).filter(|_| may_shrink)?;
            planner.make_room_among(members - 1, 1, at_ms)?;
            let at_ms = planner.spend_disk(&NEMESIS, at_ms)?;
            planner.members.leave(node);
            Some(Drawn::new(at_ms, Remove { node, returns: planner.rng.chance(0.5) }))
        }
        Change::Replace => {
            let old = planner.pick_member(at_ms)?;
            planner.make_room(1, at_ms)?;
            let at_ms = planner.spend_disk(&NEMESIS, at_ms)?;
            let new = planner.members.replace(old, at_ms);
            Some(Drawn::new(at_ms, Replace { old, new }))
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
