//! `rollback`: an older copy of a member's store is put back.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Nemesis, NodeNumber,
        disk::lost_disk::{LostDisk, nemesis},
    },
    schedule::{Drawn, Planner},
};

pub(in crate::fault) static NEMESIS: Nemesis =
    nemesis("rollback", "replace a node's store with an older copy", draw);

/// A store is copied while its node is stopped for a moment. At the end the node is killed, the
/// copy takes the place of the store, and the node starts: it has forgotten what it acknowledged
/// since. A node that refuses its store, or comes up as another one, is replaced.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// The node whose disk it is.
    pub node: NodeNumber,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    let (node, at_ms) = planner.pick_disk(&NEMESIS, at_ms)?;
    planner.members.unsettle(node, at_ms + *NEMESIS.lasts_ms.end());
    Some(Drawn::new(at_ms, Rollback { node }))
}

impl LostDisk for Rollback {
    const EVENTS: [&str; 2] = ["copy-store", "roll-back"];

    fn node(&self) -> &NodeNumber {
        &self.node
    }

    fn text(&self) -> String {
        format!("rollback {}", self.node)
    }
}
