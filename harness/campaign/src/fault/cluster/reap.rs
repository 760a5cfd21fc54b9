//! `reap`: nodes garbage-collect tombstones and cancelled additions in reap rounds.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Events, Nemesis, NodeNumber,
        describe::{Describe, node_names, spaced},
    },
    schedule::{Drawn, Planner},
};

/// The least age of reaped additions, in seconds. A client that holds on to an
/// addition for so long is refused it (rule T1), and clients give up much sooner.
const OLDER_THAN_S: u32 = 10;
/// The same as a duration.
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

/// One node after the other carries through its reap rounds, as `cartwheel reap` has them do. At
/// the end no further node begins; a run that has begun goes on.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Reap {
    /// The nodes, in this order.
    pub nodes: Vec<NodeNumber>,
    /// The least age of cancelled additions that are reaped, in seconds.
    pub older_than_s: u32,
}

/// At most one at a time: runs at two nodes end each other's rounds.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    if planner.is_under_way(&NEMESIS, at_ms) {
        return None;
    }
    let nodes = planner.shuffled_members();
    Some(Drawn::new(at_ms, Reap { nodes, older_than_s: OLDER_THAN_S }))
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
