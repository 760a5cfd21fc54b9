//! `wait`: a barrier (rule B1) runs under traffic, and then N − 1 disks are destroyed.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Connections, Cost, Events, Link, LinkFault, Need, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, link_map, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "wait",
    about: "isolate two nodes, run `cartwheel wait` under traffic, then erase both disks",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[Need::FiveNodes, Need::SecondCopy],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 2_000..=4_000,
};

/// The nodes are cut off while the fault lasts, so they acknowledge writes that no other node has.
/// At its end the links heal and a barrier runs. If that succeeds, they are wiped and replaced.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Wait {
    /// The nodes to wipe: N − 1 for the replication factor of campaigns.
    pub nodes: [NodeNumber; 2],
    /// The links that isolate them.
    pub cut: Vec<Link>,
    /// Whether the barrier is left out. This is the control, which must lose writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips_barrier: bool,
}

impl Wait {
    /// The smallest cluster in which the wiped nodes are a minority, so that the others can decide
    /// their replacement.
    pub const MIN_NODES: usize = 5;

    /// Whether this is another nemesis of disks. The barrier protects only the last copy of a
    /// write, so a campaign cannot have both.
    pub fn excludes(nemesis: &Nemesis) -> bool {
        *nemesis != NEMESIS && (nemesis.costs_disks || nemesis.needs(Need::OwnDisks))
    }
}

impl Describe for Wait {
    fn text(&self) -> String {
        let how = if self.skips_barrier { " (skipped)" } else { "" };
        format!("wait{how} and destroy {}", spaced(&self.nodes))
    }

    /// The barrier and the destruction have events of their own, which follow these.
    fn events(&self) -> Events {
        Events::new("start-partition", "stop-partition", link_map("before-wait", &self.cut))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.to_vec()
    }

    /// After the barrier, the two disks cost as much as one would without it.
    fn cost(&self) -> Cost<'_> {
        Cost { down: &self.nodes, disks: 1, is_permanent: true, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        // A stalled connection would deliver the writes as soon as it heals, without the barrier.
        let link_fault = LinkFault { cut: Some(Connections::Reset), ..LinkFault::default() };
        Condition { links: &self.cut, link_fault, ..Condition::default() }
    }
}
