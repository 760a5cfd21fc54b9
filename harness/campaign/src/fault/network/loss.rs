//! `loss`: links between nodes drop packets at random.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Condition, Events, Link, LinkFault, Need, Nemesis, NodeNumber, Shape,
        describe::{Describe, link_map, spaced},
    },
    schedule::{Generated, Planner},
};

/// The minimum loss rate, in percent.
const MIN_PERCENT: u64 = 5;
/// The maximum loss rate, in percent. TCP hardly makes progress at this rate.
const MAX_PERCENT: u64 = 50;

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "loss",
    about: "drop packets at random (needs --network kernel)",
    needs: &[Need::Links, Need::Processes, Need::KernelNetwork],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 1_000..=8_000,
    draw,
};

/// Some links drop a share of their packets.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Loss {
    /// The probability that a packet is dropped, in percent; 100 or more drops all.
    pub percent: u8,
    /// The lossy links.
    pub links: Vec<Link>,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let members = planner.members.all();
    let shapes = [Shape::Halves, Shape::Isolate, Shape::OneWay];
    let shape = *planner.rng.pick(&shapes).filter(|_| members.len() > 1)?;
    let links = shape.cut(&members, &mut planner.rng);
    let percent = planner.rng.between(MIN_PERCENT, MAX_PERCENT) as u8;
    Some(Generated::new(at_ms, Loss { percent, links }))
}

impl Describe for Loss {
    fn text(&self) -> String {
        format!("loss {}% {}", self.percent, spaced(&self.links))
    }

    fn events(&self) -> Events {
        let value = link_map(format!("{}%", self.percent), &self.links);
        Events::new("start-loss", "stop-loss", value)
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        Link::ends(&self.links)
    }

    fn condition(&self) -> Condition<'_> {
        let link_fault = LinkFault { loss_percent: self.percent, ..LinkFault::default() };
        Condition { links: &self.links, link_fault, ..Condition::default() }
    }
}
