//! `disk-full`: a disk has less free space than its node keeps in reserve.

use std::slice::from_ref;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Events, Need, Nemesis, NodeNumber, PlatformKind, describe::Describe,
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "disk-full",
    about: "fill a node's disk (requires root)",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[Need::OwnDisks],
    costs_disks: false,
    restarts_nodes: true,
    // Nodes check their free space only once per second.
    lasts_ms: 2_000..=8_000,
};

/// A node's free disk space drops below its reserve until the fault ends.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DiskFull {
    /// The node whose disk is filled.
    pub node: NodeNumber,
}

impl Describe for DiskFull {
    fn text(&self) -> String {
        format!("disk-full {}", self.node)
    }

    fn events(&self) -> Events {
        Events::new("fill-disk", "free-disk", self.node.to_string())
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn condition(&self) -> Condition<'_> {
        Condition { full_disks: from_ref(&self.node), ..Condition::default() }
    }
}
