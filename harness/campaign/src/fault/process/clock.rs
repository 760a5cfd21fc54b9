//! `clock`: skews the wall clocks of a node, of some clients and of the operator by days.

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Cost, Events, Nemesis, NodeNumber, PlatformKind, describe::Describe,
};

/// The seconds of a day.
pub(crate) const DAY_S: i64 = 86_400;

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "clock",
    about: "skew the wall clocks of nodes, clients and garbage collection by days",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 4_000..=10_000,
};

/// Skews the wall clocks of one node (by restarting it), of some clients, and of an operator who
/// runs garbage collection meanwhile. Positive offsets are ahead of the true time.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Clock {
    /// The node whose clock is skewed.
    pub node: NodeNumber,
    /// The node's clock offset, in seconds.
    pub node_s: i64,
    /// The affected clients' clock offset, in seconds.
    pub clients_s: i64,
    /// The operator's clock offset, in seconds.
    pub operator_s: i64,
}

impl Clock {
    fn offsets(&self) -> String {
        let [node, clients, operator] =
            [self.node_s, self.clients_s, self.operator_s].map(|seconds| seconds / DAY_S);
        format!("{node:+} d, clients {clients:+} d, operator {operator:+} d")
    }
}

impl Describe for Clock {
    fn text(&self) -> String {
        format!("clock {} {}", self.node, self.offsets())
    }

    fn events(&self) -> Events {
        let value = vec![self.node.to_string().into(), self.offsets().into()];
        Events::new("skew-clocks", "restore-clocks", Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        // The node restarts briefly at the start and at the end of the fault.
        Cost { down_in_turn: 1, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { clocks: Some(self), ..Condition::default() }
    }
}
