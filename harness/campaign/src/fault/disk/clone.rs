//! `clone`: a copy of a member's store is started elsewhere while the member runs.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Nemesis, NodeNumber,
        disk::lost_disk::{LostDisk, nemesis},
    },
    schedule::{Drawn, Planner},
};

pub(in crate::fault) static NEMESIS: Nemesis =
    nemesis("clone", "start a copy of a running member's store at another address", draw);

/// A store is copied while its node is stopped for a moment, and a process serves the copy at an
/// address of its own until the end. What goes there is lost.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CloneStore {
    /// The node whose store it is.
    pub node: NodeNumber,
}

/// Costs as much as a wiped disk: if the node ends meanwhile, the copy may take its place, and the
/// node's own store is then behind.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    let (node, at_ms) = planner.pick_disk(&NEMESIS, at_ms)?;
    planner.members.unsettle(node, at_ms + *NEMESIS.lasts_ms.end());
    Some(Drawn::new(at_ms, CloneStore { node }))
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
