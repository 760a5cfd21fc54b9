//! Conditions: the state that all active faults together impose on nodes and links.

use std::collections::{BTreeMap, BTreeSet};

use crate::fault::{Connections, Fault, Link, LinkFault, NodeNumber};

/// The combined [`Condition`](crate::fault::Condition)s of some faults.
#[derive(Clone, Debug, Default)]
pub struct Conditions {
    nodes: BTreeMap<NodeNumber, NodeCondition>,
    links: BTreeMap<Link, LinkFault>,
    /// How far the skewed clients' clocks are ahead, in milliseconds.
    pub clients_clock_ms: i64,
    /// How far the clock of the operator who reaps is ahead, in milliseconds.
    pub operator_clock_ms: i64,
}

/// The faults of a node; none by default.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct NodeCondition {
    /// Whether its process is killed.
    pub is_killed: bool,
    /// Whether its process is paused, if it runs.
    pub is_paused: bool,
    /// Whether its disk is full.
    pub is_full: bool,
    /// How far its wall clock is ahead, in milliseconds.
    pub clock_ms: i64,
    is_cut_from_clients: bool,
}

impl Conditions {
    /// Combines faults, given oldest first. Offsets, delays and losses add up, a reset overrides a
    /// stall, and the newest limit of a link's throughput holds.
    pub fn of<'a>(faults: impl IntoIterator<Item = &'a Fault>) -> Self {
        let mut all = Self::default();
        for condition in faults.into_iter().map(Fault::condition) {
            condition.killed.iter().for_each(|node| all.entry(*node).is_killed = true);
            condition.paused.iter().for_each(|node| all.entry(*node).is_paused = true);
            condition.full_disks.iter().for_each(|node| all.entry(*node).is_full = true);
            for node in condition.cut_from_clients {
                all.entry(*node).is_cut_from_clients = true;
            }
            if let Some(clock) = condition.clocks {
                all.entry(clock.node).clock_ms += clock.node_s * 1_000;
                all.clients_clock_ms += clock.clients_s * 1_000;
                all.operator_clock_ms += clock.operator_s * 1_000;
            }

            let added = condition.link_fault;
            let links = condition.links.iter().filter(|link| link.from != link.to);
            for link in links.collect::<BTreeSet<_>>() {
                let link = all.links.entry(*link).or_default();
                if link.cut != Some(Connections::Reset) {
                    link.cut = added.cut.or(link.cut);
                }
                link.delay += added.delay;
                link.bytes_per_s = added.bytes_per_s.or(link.bytes_per_s);
                link.loss_percent = link.loss_percent.saturating_add(added.loss_percent);
            }
        }
        all
    }

    /// Returns the faults of a node.
    pub fn node(&self, node: NodeNumber) -> NodeCondition {
        self.nodes.get(&node).copied().unwrap_or_default()
    }

    /// Returns the faults of a link.
    pub fn link(&self, link: Link) -> LinkFault {
        self.links.get(&link).copied().unwrap_or_default()
    }

    /// Whether a node that `exists`, a link between two such nodes, or a clock outside the cluster
    /// was in another state under the conditions of fewer faults.
    pub(super) fn differ_from(&self, before: &Self, exists: impl Fn(&NodeNumber) -> bool) -> bool {
        let state =
            |of: NodeCondition| NodeCondition { is_paused: of.is_paused && !of.is_killed, ..of };
        let mut nodes = self.nodes.iter().filter(|(node, _)| exists(node));
        let mut links =
            self.links.iter().filter(|(link, _)| exists(&link.from) && exists(&link.to));
        nodes.any(|(node, now)| state(*now) != state(before.node(*node)))
            || links.any(|(link, now)| *now != before.link(*link))
            || self.clients_clock_ms != before.clients_clock_ms
            || self.operator_clock_ms != before.operator_clock_ms
    }

    fn entry(&mut self, node: NodeNumber) -> &mut NodeCondition {
        self.nodes.entry(node).or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::fault::{Partition, Shape, Slow};

    const THERE: Link = Link { from: NodeNumber(0), to: NodeNumber(1) };
    const BACK: Link = Link { from: NodeNumber(1), to: NodeNumber(0) };

    #[test]
    fn delays_add_up_and_the_newest_limit_holds() {
        let slow = |(delay_ms, bytes_per_s)| {
            Fault::from(Slow { delay_ms, bytes_per_s, links: vec![THERE, THERE] })
        };
        let link = Conditions::of(&[(5, Some(70)), (3, Some(90)), (1, None)].map(slow)).link(THERE);
        assert_eq!((link.delay, link.bytes_per_s), (Duration::from_millis(9), Some(90)));
    }

    #[test]
    fn partition_has_an_effect_only_if_it_changes_a_link() {
        let partition = |connections, cut: &[Link]| {
            Fault::from(Partition { shape: Shape::OneWay, connections, cut: cut.to_vec() })
        };
        let one = partition(Connections::Stall, &[THERE]);
        let both = partition(Connections::Stall, &[THERE, BACK]);
        let reset = partition(Connections::Reset, &[THERE]);
        let differ = |old: &Fault, new: &Fault, nodes| {
            Conditions::of([old, new]).differ_from(&Conditions::of([old]), |node| node.0 < nodes)
        };
        assert!(!differ(&one, &one, 2), "it was cut already");
        assert!(differ(&one, &both, 2), "the way back was not");
        assert!(!differ(&one, &both, 1), "the other end is gone");
        assert!(differ(&both, &reset, 2), "connections over it are lost now");
        assert!(!differ(&reset, &one, 2), "and that goes on");
    }
}
