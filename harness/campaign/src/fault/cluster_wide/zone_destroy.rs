//! `zone-destroy`: a whole zone is killed or isolated, and then its disks are erased.

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Connections, Cost, Events, Link, LinkFault, Need, Nemesis, NodeNumber, PlatformKind,
    ZoneNumber,
    describe::{Describe, node_names, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "zone-destroy",
    about: "kill or isolate a whole zone, then erase its disks (requires --zones)",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[Need::Zones, Need::SecondCopy],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 3_000..=8_000,
};

/// A zone is gone while the fault lasts. At its end, every node of the zone is wiped and replaced.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneDestroy {
    /// The zone, for display only; `nodes` defines the fault.
    pub zone: ZoneNumber,
    /// The nodes to wipe.
    pub nodes: Vec<NodeNumber>,
    /// The links that isolate the nodes until they are wiped. Without any, they are killed at once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut: Vec<Link>,
}

impl Describe for ZoneDestroy {
    fn text(&self) -> String {
        let how = if self.cut.is_empty() { "" } else { " (isolated first)" };
        format!("zone-destroy {} {}{how}", self.zone, spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        let value = vec![self.zone.to_string().into(), node_names(&self.nodes)];
        Events::new("zone-destroy", "after-zone-destroy", Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    /// Replicas are spread over zones, so a whole zone counts as one lost disk.
    fn cost(&self) -> Cost<'_> {
        Cost { down: &self.nodes, disks: 1, is_permanent: true, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        if self.cut.is_empty() {
            return Condition { killed: &self.nodes, ..Condition::default() };
        }
        // A stalled connection would deliver the zone's writes after its destruction.
        let link_fault = LinkFault { cut: Some(Connections::Reset), ..LinkFault::default() };
        Condition { links: &self.cut, link_fault, ..Condition::default() }
    }
}
