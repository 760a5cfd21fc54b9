//! `readdress`: nodes are stopped, and started at new addresses.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Cost, Events, Need, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, node_names, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "readdress",
    about: "restart one node or all nodes at new addresses",
    // In a kernel network, a node's namespace has one address.
    platforms: &[PlatformKind::Proxy, PlatformKind::Simulator],
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: true,
    // The nodes keep their new addresses when the fault ends.
    lasts_ms: 2_000..=4_000,
};

/// Nodes are killed together and immediately restarted at new, permanent addresses, which become
/// the seeds of the other nodes. A node that another fault keeps down moves when it restarts.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Readdress {
    /// The nodes to move.
    pub nodes: Vec<NodeNumber>,
}

impl Describe for Readdress {
    fn text(&self) -> String {
        format!("readdress {}", spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        Events::new("readdress", "after-readdress", node_names(&self.nodes))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    /// Counts as one node down, because the nodes restart immediately.
    fn cost(&self) -> Cost<'_> {
        Cost { down_in_turn: 1, ..Cost::default() }
    }
}
