//! `power`: one node, one zone or all nodes lose power, and with it every write that was not
//! fsynced.
//!
//! An acknowledged write is durable, so a power loss costs no disk of the fault budget. It may
//! take all nodes down, because copies on running nodes would hide a missing fsync.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Cost, Events, Need, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, node_names, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "power",
    about: "drop the unsynced writes of a node, a zone or all nodes (requires root)",
    platforms: &[
        PlatformKind::Proxy,
        PlatformKind::Kernel,
        PlatformKind::Target,
        PlatformKind::Simulator,
    ],
    needs: &[Need::OwnDisks, Need::LoopDevices],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 300..=3_000,
};

/// Nodes lose power at the same moment, and restart at the end.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Power {
    /// The nodes that lose power.
    pub nodes: Vec<NodeNumber>,
}

impl Describe for Power {
    fn text(&self) -> String {
        format!("power {}", spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        Events::new("power-off", "power-on", node_names(&self.nodes))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: &self.nodes, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: &self.nodes, ..Condition::default() }
    }
}
