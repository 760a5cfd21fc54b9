//! Partition shapes, and their effect on existing connections.

use cartwheel_environment::rng::Rng;
use serde::{Deserialize, Serialize};

use crate::fault::{Link, NodeNumber};

/// The topology of a network partition.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// Two groups of nearly equal size that cannot reach each other.
    Halves,
    /// Each node reaches only its neighbours in a ring. Needs four nodes.
    Ring,
    /// Two halves, and one node that reaches both. Needs three nodes.
    Bridge,
    /// One node is cut off from all others.
    Isolate,
    /// Traffic between two groups is blocked in one direction only.
    OneWay,
}

/// The effect of a cut link on its open connections.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Connections {
    /// Connections hang, as if packets were dropped. Buffered data arrives when the link heals.
    Stall,
    /// Connections are closed at both ends, and new ones are refused. Datagrams are dropped.
    Reset,
}

impl Shape {
    /// The shapes that are possible with this number of nodes.
    pub fn possible(nodes: usize) -> Vec<Self> {
        let min_nodes = [
            (Self::Halves, 2),
            (Self::Ring, 4),
            (Self::Bridge, 3),
            (Self::Isolate, 2),
            (Self::OneWay, 2),
        ];
        min_nodes
            .into_iter()
            .filter(|(_, min_nodes)| nodes >= *min_nodes)
            .map(|(shape, _)| shape)
            .collect()
    }

    /// Assigns the nodes to random positions in the shape, and returns the links to cut.
    pub fn cut(self, among: &[NodeNumber], rng: &mut Rng) -> Vec<Link> {
        let mut order = among.to_vec();
        let nodes = among.len();
        rng.shuffle(&mut order);
        let half = nodes / 2;
        let apart = |from: usize, to: usize| match self {
            Self::Halves => (from < half) != (to < half),
            Self::Ring => {
                let steps = from.abs_diff(to);
                steps.min(nodes - steps) > (nodes / 2).div_ceil(2)
            }
            // The last node in the order is the bridge.
            Self::Bridge => from.max(to) < nodes - 1 && (from < half) != (to < half),
            Self::Isolate => (from == 0) != (to == 0),
            Self::OneWay => from < half && to >= half,
        };
        let mut cut: Vec<_> = (0..nodes)
            .flat_map(|from| (0..nodes).map(move |to| (from, to)))
            .filter(|(from, to)| from != to && apart(*from, *to))
            .map(|(from, to)| Link { from: order[from], to: order[to] })
            .collect();
        cut.sort_unstable();
        cut
    }

    /// The name in schedules and histories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Halves => "halves",
            Self::Ring => "ring",
            Self::Bridge => "bridge",
            Self::Isolate => "isolate",
            Self::OneWay => "one-way",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cartwheel_environment::rng::Rng;

    use super::Shape;
    use crate::fault::NodeNumber;

    fn cut(shape: Shape, nodes: usize) -> BTreeSet<(usize, usize)> {
        let among: Vec<_> = (0..nodes).map(NodeNumber).collect();
        let cut = shape.cut(&among, &mut Rng::new(3));
        cut.into_iter().map(|link| (link.from.0, link.to.0)).collect()
    }

    fn heard(cut: &BTreeSet<(usize, usize)>, nodes: usize, by: usize) -> usize {
        (0..nodes).filter(|from| !cut.contains(&(*from, by))).count()
    }

    #[test]
    fn every_shape_cuts_the_expected_links() {
        for nodes in 4..8 {
            let all: BTreeSet<_> = (0..nodes).collect();
            let halves = cut(Shape::Halves, nodes);
            assert_eq!(halves.len(), 2 * (nodes / 2) * (nodes - nodes / 2));
            let one_way = cut(Shape::OneWay, nodes);
            assert!(one_way.iter().all(|(from, to)| !one_way.contains(&(*to, *from))));
            assert!(!one_way.is_empty());
            assert_eq!(cut(Shape::Isolate, nodes).len(), 2 * (nodes - 1));
            let bridge = cut(Shape::Bridge, nodes);
            let bridges = all.iter().filter(|node| heard(&bridge, nodes, **node) == nodes);
            assert_eq!(bridges.count(), 1, "{nodes} nodes: {bridge:?}");
            let ring = cut(Shape::Ring, nodes);
            for node in all {
                let hears = heard(&ring, nodes, node);
                assert!(hears > nodes / 2 && hears < nodes, "{nodes} nodes: {node} hears {hears}");
            }
        }
    }

    #[test]
    fn only_shapes_that_cut_something_are_possible() {
        assert_eq!(Shape::possible(1), []);
        for nodes in 2..10 {
            for shape in Shape::possible(nodes) {
                assert!(!cut(shape, nodes).is_empty(), "{shape:?} of {nodes}");
            }
        }
        assert!(cut(Shape::Ring, 3).is_empty(), "three in a circle are all neighbours");
    }
}
