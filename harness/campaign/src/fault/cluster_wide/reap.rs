//! `reap`: nodes garbage-collect tombstones and cancelled additions in reap rounds.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Events, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, node_names, spaced},
};

/// The minimum age of the cancelled additions that campaigns reap. A retry of an addition this old
/// is refused (rule T1), but clients time out much sooner.
pub const OLDER_THAN: Duration = Duration::from_secs(10);

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "reap",
    about: "garbage-collect removed cart items",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 4_000..=10_000,
};

/// Runs garbage collection on one node at a time, like `cartwheel reap`. When the fault ends, the
/// current node finishes and the remaining ones are skipped.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Reap {
    /// The nodes, in this order.
    pub nodes: Vec<NodeNumber>,
    /// The minimum age of the cancelled additions to reap, in seconds.
    pub older_than_s: u32,
}

impl Describe for Reap {
    fn text(&self) -> String {
        format!("reap older than {} s {}", self.older_than_s, spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        Events::new("reap", "after-reap", node_names(&self.nodes))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }
}
