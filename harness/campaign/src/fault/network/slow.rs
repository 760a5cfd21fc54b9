//! `slow`: links between nodes get extra latency and limited bandwidth.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Events, Link, LinkFault, Need, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, link_map, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "slow",
    about: "add latency to links and limit their bandwidth",
    // Only the proxy delays traffic.
    platforms: &[PlatformKind::Proxy, PlatformKind::Simulator],
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 300..=8_000,
};

/// Some links are slow.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Slow {
    /// Added one-way delay, in milliseconds.
    pub delay_ms: u32,
    /// Throughput limit of each connection, in bytes per second; none if missing.
    pub bytes_per_s: Option<u64>,
    /// The links that are slow.
    pub links: Vec<Link>,
}

impl Describe for Slow {
    fn text(&self) -> String {
        let limit = self.bytes_per_s.map(|rate| format!(" {rate} bytes/s")).unwrap_or_default();
        format!("slow {} ms{limit} {}", self.delay_ms, spaced(&self.links))
    }

    fn events(&self) -> Events {
        Events::new("slow-links", "restore-links", link_map("slow", &self.links))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        Link::ends(&self.links)
    }

    fn condition(&self) -> Condition<'_> {
        let delay = Duration::from_millis(self.delay_ms.into());
        let link_fault = LinkFault { delay, bytes_per_s: self.bytes_per_s, ..LinkFault::default() };
        Condition { links: &self.links, link_fault, ..Condition::default() }
    }
}
