//! `partition`: links between nodes carry nothing.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Condition, Connections, Events, Link, LinkFault, Need, Nemesis, NodeNumber, Shape,
        describe::{Describe, link_map, spaced},
    },
    schedule::{Drawn, Planner},
};

pub(super) static NEMESIS: Nemesis = Nemesis {
    name: "partition",
    about: "partition the network",
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 300..=8_000,
    draw,
};

/// Some links carry nothing.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Partition {
    /// How the links were chosen. For people: only `cut` counts.
    pub shape: Shape,
    /// The fate of existing connections.
    pub connections: Connections,
    /// The links that carry nothing.
    pub cut: Vec<Link>,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    let members = planner.members.all();
    let shape = *planner.rng.pick(&Shape::possible(members.len()))?;
    // To refuse connections takes both directions.
    let stalls = planner.rng.chance(0.5) || shape == Shape::OneWay;
    let connections = if stalls { Connections::Stall } else { Connections::Reset };
    let cut = shape.cut(&members, &mut planner.rng);
    Some(Drawn::new(at_ms, Partition { shape, connections, cut }))
}

impl Describe for Partition {
    fn text(&self) -> String {
        format!("partition {} {}", self.shape.name(), spaced(&self.cut))
    }

    fn events(&self) -> Events {
        let value = link_map(self.shape.name(), &self.cut);
        Events::new("start-partition", "stop-partition", value)
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        Link::ends(&self.cut)
    }

    fn condition(&self) -> Condition<'_> {
        let link_fault = LinkFault { cut: Some(self.connections), ..LinkFault::default() };
        Condition { links: &self.cut, link_fault, ..Condition::default() }
    }
}
