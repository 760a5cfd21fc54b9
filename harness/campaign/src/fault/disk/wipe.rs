//! `wipe`: a disk is erased, and a new node starts under the same name.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Nemesis, NodeNumber, PlatformKind,
    disk::lost_disk::{LostDisk, nemesis},
};

pub(in crate::fault) static NEMESIS: Nemesis = nemesis(
    "wipe",
    "erase a node's disk",
    &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Target, PlatformKind::Simulator],
);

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
