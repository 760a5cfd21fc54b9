//! `upgrade`: a rolling upgrade from the old binary to the new one, or the downgrade back.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Cost, Events, Fault, Need, Nemesis, NodeNumber,
        describe::{Describe, node_names, spaced},
    },
    schedule::{Generated, Planner},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "upgrade",
    about: "roll the nodes from --binary to this binary, and back",
    needs: &[Need::Processes, Need::OldBinary],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 8_000..=15_000,
    draw,
};

/// The time that a roll is expected to take for each node, in milliseconds.
const STEP_MS: u64 = 1_500;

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

/// Alternates upgrades and downgrades. Other faults often end a rollout early to stay within the
/// fault budget, so the direction changes only once there has been enough time for all nodes.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(&NEMESIS, at_ms) {
        return None;
    }
    planner.make_room(1, at_ms)?;
    let mut to = Build::New;
    let mut rolled_ms = 0;
    for planned in planner.faults() {
        let Fault::Upgrade(roll) = &planned.fault else { continue };
        rolled_ms += planned.for_ms;
        if rolled_ms >= STEP_MS * roll.nodes.len() as u64 {
            to = if to == Build::New { Build::Old } else { Build::New };
            rolled_ms = 0;
        }
    }
    Some(Generated::new(at_ms, Upgrade { to, nodes: planner.shuffled_members() }))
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
