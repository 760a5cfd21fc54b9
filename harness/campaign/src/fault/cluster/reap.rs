//! `reap`: nodes garbage-collect tombstones and cancelled additions in reap rounds.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Events, Nemesis, NodeNumber,
        describe::{Describe, node_names, spaced},
    },
    schedule::{Generated, Planner},
};

/// The minimum age of the cancelled additions to reap, in seconds. A retry of an addition this old
/// is refused (rule T1), but clients time out much sooner.
const OLDER_THAN_S: u32 = 10;
/// The minimum age of the cancelled additions that campaigns reap.
pub const OLDER_THAN: Duration = Duration::from_secs(OLDER_THAN_S as u64);

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "reap",
    about: "garbage-collect removed cart items",
    needs: &[],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 4_000..=10_000,
    draw,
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

/// Generates a reap unless one is active: concurrent reaps abort each other's rounds.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(&NEMESIS, at_ms) {
        return None;
    }
    let nodes = planner.shuffled_members();
    Some(Generated::new(at_ms, Reap { nodes, older_than_s: OLDER_THAN_S }))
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
