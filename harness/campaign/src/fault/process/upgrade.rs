//! `upgrade`: a rolling upgrade from the old binary to the new one, or the downgrade back.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Cost, Events, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, node_names, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "upgrade",
    about: "roll the nodes from --binary, or this binary, to this binary and back",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel],
    needs: &[],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 8_000..=15_000,
};

/// One of the two binaries of an upgrade.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Build {
    /// The binary on which the nodes start.
    Old,
    /// The harness's own binary.
    New,
}

/// The nodes restart gracefully on another binary, one at a time, and stay on it when the fault
/// ends. A node that is down or paused at its turn keeps its binary.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Upgrade {
    /// The target binary.
    pub to: Build,
    /// The nodes, in this order.
    pub nodes: Vec<NodeNumber>,
}

impl Describe for Upgrade {
    fn text(&self) -> String {
        match self.to {
            Build::New => format!("upgrade {}", spaced(&self.nodes)),
            Build::Old => format!("downgrade {}", spaced(&self.nodes)),
        }
    }

    fn events(&self) -> Events {
        match self.to {
            Build::New => Events::new("start-upgrade", "stop-upgrade", node_names(&self.nodes)),
            Build::Old => Events::new("start-downgrade", "stop-downgrade", node_names(&self.nodes)),
        }
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down_in_turn: 1, ..Cost::default() }
    }
}

impl fmt::Display for Build {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Old => "old",
            Self::New => "new",
        })
    }
}
