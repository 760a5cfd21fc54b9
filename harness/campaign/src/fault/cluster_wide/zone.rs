//! `zone`: a whole zone is cut off, or all of its processes are killed.

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Connections, Cost, Events, Link, LinkFault, Need, Nemesis, NodeNumber, PlatformKind,
    ZoneNumber,
    describe::{Describe, link_map, node_names, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "zone",
    about: "isolate or kill a whole zone (requires --zones 2 or more)",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[Need::Zones],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 300..=4_000,
};

/// A zone is partitioned from all other nodes.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneCut {
    /// The zone, for display only; `cut` defines the fault.
    pub zone: ZoneNumber,
    /// The effect on open connections.
    pub connections: Connections,
    /// The links that are cut.
    pub cut: Vec<Link>,
}

/// All nodes of a zone are killed with SIGKILL, and restarted when the fault ends.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneKill {
    /// The zone, for display only; `nodes` defines the fault.
    pub zone: ZoneNumber,
    /// The nodes to kill.
    pub nodes: Vec<NodeNumber>,
}

impl Describe for ZoneCut {
    fn text(&self) -> String {
        format!("zone-cut {} {}", self.zone, spaced(&self.cut))
    }

    fn events(&self) -> Events {
        let value = link_map(self.zone.to_string(), &self.cut);
        Events::new("start-zone-cut", "stop-zone-cut", value)
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        Link::ends(&self.cut)
    }

    fn condition(&self) -> Condition<'_> {
        let link_fault = LinkFault { cut: Some(self.connections), ..LinkFault::default() };
        Condition { links: &self.cut, link_fault, ..Condition::default() }
    }
}

impl Describe for ZoneKill {
    fn text(&self) -> String {
        format!("zone-kill {} {}", self.zone, spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        let value = vec![self.zone.to_string().into(), node_names(&self.nodes)];
        Events::new("zone-kill", "zone-start", Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: &self.nodes, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: &self.nodes, ..Condition::default() }
    }
}
