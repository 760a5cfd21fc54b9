//! `wipe`: a disk is erased, and a new node starts under the same name.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Nemesis, NodeNumber,
        disk::lost_disk::{LostDisk, nemesis},
    },
    schedule::{Generated, MIN_MEMBERS, Planner},
};

/// The time until a wiped node automatically replaces its former identity, in milliseconds:
/// slightly more than with the defaults of `serve`.
const AUTO_REPLACE_AFTER_MS: u64 = 12_000;

pub(in crate::fault) static NEMESIS: Nemesis = nemesis("wipe", "erase a node's disk", draw);

/// A node is killed and its disk permanently erased. A new node starts under the same name and
/// address, and joins as `way` specifies.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Wipe {
    /// The node to wipe.
    pub node: NodeNumber,
    /// How the new node joins.
    pub way: Rejoin,
}

/// How a wiped node rejoins the cluster.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rejoin {
    /// An operator replaces the old node with the new one.
    Replace,
    /// The new node replaces the old one automatically, once that has been unreachable long enough.
    ByItself,
    /// The old node is removed and forgotten, and the new one joins.
    Join,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let (node, at_ms) = planner.pick_disk(&NEMESIS, at_ms)?;
    // Removing the old node first needs more members than the replication factor.
    let can_join = planner.members.count() > MIN_MEMBERS && planner.rng.chance(0.4);
    let way = match (can_join, planner.rng.chance(0.5)) {
        (true, _) => Rejoin::Join,
        (false, true) => Rejoin::ByItself,
        (false, false) => Rejoin::Replace,
    };
    let waits_ms = if way == Rejoin::ByItself { AUTO_REPLACE_AFTER_MS } else { 0 };
    planner.members.unsettle(node, at_ms + waits_ms);
    Some(Generated::new(at_ms, Wipe { node, way }))
}

impl LostDisk for Wipe {
    const EVENTS: [&str; 2] = ["wipe", "after-wipe"];

    fn node(&self) -> &NodeNumber {
        &self.node
    }

    fn text(&self) -> String {
        let way = match self.way {
            Rejoin::Replace => "replaced",
            Rejoin::ByItself => "replaced by itself",
            Rejoin::Join => "rejoining",
        };
        format!("wipe {}, {way}", self.node)
    }
}
