//! `wipe`: a disk is erased, and another node starts in its slot.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Nemesis, NodeNumber,
        disk::lost_disk::{LostDisk, nemesis},
    },
    schedule::{Drawn, MIN_MEMBERS, Planner},
};

/// How long a node is silent before one that was wiped takes its seat by itself, in milliseconds:
/// with the defaults of `serve`, and a little longer.
const SILENT_FOR_MS: u64 = 12_000;

pub(in crate::fault) static NEMESIS: Nemesis = nemesis("wipe", "erase a node's disk", draw);

/// A process is killed and its disk erased. A new store starts under the old name and address, and
/// becomes a member in the given way. The end undoes nothing.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Wipe {
    /// The node whose disk it is.
    pub node: NodeNumber,
    /// The way in which the new node becomes a member.
    pub way: Rejoin,
}

/// The ways in which a node with an empty disk becomes a member.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rejoin {
    /// An operator has it replace the node that was on the disk.
    Replace,
    /// It replaces the node that was on the disk by itself, once that one has been silent for long
    /// enough.
    ByItself,
    /// The node that was on the disk is removed and forgotten, and the new one joins.
    Join,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    let (node, at_ms) = planner.pick_disk(&NEMESIS, at_ms)?;
    // With as few members as owners none can be missed while another joins.
    let can_join = planner.members.count() > MIN_MEMBERS && planner.rng.chance(0.4);
    let way = match (can_join, planner.rng.chance(0.5)) {
        (true, _) => Rejoin::Join,
        (false, true) => Rejoin::ByItself,
        (false, false) => Rejoin::Replace,
    };
    let waits_ms = if way == Rejoin::ByItself { SILENT_FOR_MS } else { 0 };
    planner.members.unsettle(node, at_ms + waits_ms);
    Some(Drawn::new(at_ms, Wipe { node, way }))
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
            Rejoin::Join => "joining anew",
        };
        format!("wipe {}, {way}", self.node)
    }
}
