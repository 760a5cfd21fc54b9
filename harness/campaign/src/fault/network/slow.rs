//! `slow`: links between nodes get extra latency and limited bandwidth.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Condition, Events, Link, LinkFault, Need, Nemesis, NodeNumber, Shape,
        describe::{Describe, link_map, spaced},
    },
    schedule::{Generated, Planner},
};

/// The maximum delay, in milliseconds. It exceeds the timeout after which a fallback is used.
const MAX_DELAY_MS: u64 = 300;
/// The lowest throughput limit, in bytes per second: less than nodes send each other under load.
const MIN_BYTES_PER_S: u64 = 64 << 10;
/// The highest throughput limit, in bytes per second.
const MAX_BYTES_PER_S: u64 = 1 << 20;

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "slow",
    about: "add latency to links and limit their bandwidth",
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 300..=8_000,
    draw,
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

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let members = planner.members.all();
    let shapes = [Shape::Halves, Shape::Isolate, Shape::OneWay];
    let shape = *planner.rng.pick(&shapes).filter(|_| members.len() > 1)?;
    let links = shape.cut(&members, &mut planner.rng);
    let delay_ms = planner.rng.between(1, MAX_DELAY_MS) as u32;
    let is_throttled = planner.rng.chance(0.5);
    let bytes_per_s = is_throttled.then(|| planner.rng.between(MIN_BYTES_PER_S, MAX_BYTES_PER_S));
    Some(Generated::new(at_ms, Slow { delay_ms, bytes_per_s, links }))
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
