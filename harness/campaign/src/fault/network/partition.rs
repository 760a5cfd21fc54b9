//! `partition`: links between nodes are cut.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Connections, Events, Link, LinkFault, Need, Nemesis, NodeNumber, PlatformKind,
    Shape,
    describe::{Describe, link_map, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "partition",
    about: "partition the network",
    platforms: &PlatformKind::WITH_NEMESES,
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 300..=8_000,
};

/// The maximum number of nodes that a label lists.
const MAX_LISTED: usize = 7;

/// A network partition.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Partition {
    /// The shape, for display only; `cut` defines the fault.
    pub shape: Shape,
    /// The effect on open connections.
    pub connections: Connections,
    /// The links that are cut.
    pub cut: Vec<Link>,
}

impl Describe for Partition {
    fn text(&self) -> String {
        format!("partition {} {}", self.shape.name(), spaced(&self.cut))
    }

    fn label(&self) -> String {
        let shape = self.shape.name();
        // Except in a ring, the ends of any one link identify the two sides.
        let first = self.cut.first();
        let to_same = self.cut.iter().filter(|link| first.is_some_and(|f| f.to == link.to));
        let from_same = self.cut.iter().filter(|link| first.is_some_and(|f| f.from == link.from));
        let senders: Vec<_> = to_same.map(|link| link.from).collect();
        let receivers: Vec<_> = from_same.map(|link| link.to).collect();
        let mut sides = [&senders, &receivers];
        sides.sort_by_key(|side| side.len());
        let pairs = senders.len() * receivers.len();
        let is_short = senders.len() + receivers.len() <= MAX_LISTED;
        match self.shape {
            Shape::Halves | Shape::Isolate if is_short && self.cut.len() == 2 * pairs => {
                format!("partition {} | {}", spaced(sides[0]), spaced(sides[1]))
            }
            Shape::Halves | Shape::Isolate | Shape::Ring | Shape::Bridge | Shape::OneWay => {
                format!("{shape} partition")
            }
        }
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

impl Partition {
    /// Swaps `node` with a node that loses the most links, which is on the smaller side.
    pub(in crate::fault) fn aimed_at(&self, node: NodeNumber) -> Option<Self> {
        let ends = Link::ends(&self.cut);
        let mut lost_links: BTreeMap<NodeNumber, usize> = BTreeMap::new();
        ends.iter().for_each(|end| *lost_links.entry(*end).or_default() += 1);
        let victim = *ends.iter().max_by_key(|end| lost_links[end])?;
        let swap = |end| match end {
            _ if end == victim => node,
            _ if end == node => victim,
            _ => end,
        };
        let mut cut: Vec<_> =
            self.cut.iter().map(|link| Link { from: swap(link.from), to: swap(link.to) }).collect();
        cut.sort_unstable();
        Some(Self { cut, ..*self })
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_environment::rng::Rng;

    use super::*;

    #[test]
    fn aiming_puts_the_node_on_the_smaller_side() {
        let nodes: Vec<_> = (0..5).map(NodeNumber).collect();
        for (shape, unreachable) in [(Shape::Isolate, 4), (Shape::Halves, 3), (Shape::OneWay, 3)] {
            let cut = shape.cut(&nodes, &mut Rng::new(1));
            let partition = Partition { shape, connections: Connections::Stall, cut };
            for node in &nodes {
                let aimed = partition.aimed_at(*node).expect("a partition");
                let cut = aimed.condition().links;
                assert_eq!(cut.len(), partition.cut.len());
                assert_eq!(cut.iter().filter(|link| link.from == *node).count(), unreachable);
            }
        }
    }

    #[test]
    fn label_lists_both_sides_or_names_the_shape() {
        let label = |shape, pairs: &[(usize, usize)]| {
            let link = |&(from, to)| Link { from: NodeNumber(from), to: NodeNumber(to) };
            let cut = pairs.iter().map(link).collect();
            Partition { shape, connections: Connections::Stall, cut }.label()
        };
        assert_eq!(
            label(Shape::Isolate, &[(0, 1), (1, 0), (1, 2), (2, 1)]),
            "partition n2 | n1 n3"
        );
        assert_eq!(label(Shape::OneWay, &[(0, 1), (0, 2)]), "one-way partition");
    }
}
