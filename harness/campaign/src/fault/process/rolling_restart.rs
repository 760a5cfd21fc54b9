//! `rolling-restart`: nodes restart gracefully, one at a time.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Cost, Events, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, node_names, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "rolling-restart",
    about: "restart the nodes gracefully, one at a time",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 8_000..=15_000,
};

/// Nodes restart gracefully, each once the previous one is serving again.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RollingRestart {
    /// The nodes, in this order.
    pub nodes: Vec<NodeNumber>,
}

impl Describe for RollingRestart {
    fn text(&self) -> String {
        format!("rolling-restart {}", spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        Events::new("start-rolling-restart", "stop-rolling-restart", node_names(&self.nodes))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down_in_turn: 1, ..Cost::default() }
    }
}
