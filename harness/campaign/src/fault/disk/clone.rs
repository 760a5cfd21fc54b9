//! `clone`: a copy of a member's store is started elsewhere while the member runs.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Nemesis, NodeNumber,
        disk::lost_disk::{LostDisk, nemesis},
    },
    schedule::{Generated, Planner},
};

pub(in crate::fault) static NEMESIS: Nemesis =
    nemesis("clone", "start a copy of a running member's store at another address", draw);

/// A node is briefly stopped to copy its store, and a second process runs on the copy at another
/// address until the fault ends. Any writes that the clone accepts are lost.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CloneStore {
    /// The node to clone.
    pub node: NodeNumber,
}

/// Counts as a lost disk: if the node stops meanwhile, the clone may take over, which leaves the
/// original store outdated.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let (node, at_ms) = planner.pick_disk(&NEMESIS, at_ms)?;
    planner.members.unsettle(node, at_ms + *NEMESIS.lasts_ms.end());
    Some(Generated::new(at_ms, CloneStore { node }))
}

impl LostDisk for CloneStore {
    const EVENTS: [&str; 2] = ["start-clone", "stop-clone"];

    fn node(&self) -> &NodeNumber {
        &self.node
    }

    fn text(&self) -> String {
        format!("clone {}", self.node)
    }
}
