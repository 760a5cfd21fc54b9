//! `clone`: a copy of a member's store is started elsewhere while the member runs.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Nemesis, NodeNumber, PlatformKind,
    disk::lost_disk::{LostDisk, nemesis},
};

pub(in crate::fault) static NEMESIS: Nemesis = nemesis(
    "clone",
    "start a copy of a running member's store at another address",
    // In a kernel network, a node's namespace has one address.
    &[PlatformKind::Proxy, PlatformKind::Simulator],
);

/// A node is briefly stopped to copy its store, and a second process runs on the copy at another
/// address until the fault ends. Any writes that the clone accepts are lost.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CloneStore {
    /// The node to clone.
    pub node: NodeNumber,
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
