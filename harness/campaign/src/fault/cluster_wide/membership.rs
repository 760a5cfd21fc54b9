//! `membership`: nodes join, leave, or are removed, replaced or reweighted.

use std::slice::from_ref;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Cost, Events, Nemesis, NodeNumber, PlatformKind, ZoneNumber,
    describe::{Describe, node_names},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "membership",
    about: "add, decommission, remove, replace and reweight nodes",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 3_000..=8_000,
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
