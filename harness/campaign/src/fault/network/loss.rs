//! `loss`: links between nodes drop packets at random.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Events, Link, LinkFault, Need, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, link_map, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "loss",
    about: "drop packets at random (needs --network kernel)",
    platforms: &[PlatformKind::Kernel, PlatformKind::Hosts, PlatformKind::Target],
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 1_000..=8_000,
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
