//! `zone-destroy`: the disks of a whole zone are erased.

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Cost, Events, Need, Nemesis, NodeNumber, ZoneNumber,
        describe::{Describe, node_names, spaced},
    },
    schedule::{Generated, Planner},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "zone-destroy",
    about: "erase the disks of a whole zone (requires --zones 2 or more)",
    needs: &[Need::Zones, Need::SecondCopy],
    costs_disks: true,
    restarts_nodes: true,
    lasts_ms: 3_000..=8_000,
    draw,
};

/// Every node of a zone is wiped and replaced.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneDestroy {
    /// The zone, for display only; `nodes` defines the fault.
    pub zone: ZoneNumber,
    /// The nodes to wipe.
    pub nodes: Vec<NodeNumber>,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let (zone, nodes) = planner.pick_zone(at_ms)?;
    let at_ms = planner.spend_disk(&NEMESIS, at_ms)?;
    nodes.iter().for_each(|node| planner.members.unsettle(*node, at_ms));
    Some(Generated::new(at_ms, ZoneDestroy { zone, nodes }))
}

impl Describe for ZoneDestroy {
    fn text(&self) -> String {
        format!("zone-destroy {} {}", self.zone, spaced(&self.nodes))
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
}
