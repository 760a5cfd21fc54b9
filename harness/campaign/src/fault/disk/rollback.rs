//! `rollback`: a member's store is replaced with an older snapshot.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Nemesis, NodeNumber, PlatformKind,
    disk::lost_disk::{LostDisk, nemesis},
};

pub(in crate::fault) static NEMESIS: Nemesis = nemesis(
    "rollback",
    "replace a node's store with an older copy",
    &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
);

/// A node is briefly stopped to snapshot its store. When the fault ends, the node is killed and
/// restarted from the snapshot, losing the writes that it acknowledged since. If it rejects the
/// store or gets a new id, it is replaced.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// The node to roll back.
    pub node: NodeNumber,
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
