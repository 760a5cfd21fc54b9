//! Quorums: decides whether the faults during a write left it a quorum.

use std::collections::BTreeSet;

use super::{
    ClientKind, VIA,
    faults::{Disturbance, Faults, Node, nodes},
};
use crate::history::Event;

/// What the writes of a history need from their cluster.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Quorums {
    /// The number of unavailable owners that every write tolerates, whether strict or sloppy;
    /// `None` if a key has too few owners for a strict quorum.
    pub may_miss: Option<usize>,
    /// The sloppy quorum. With `None`, sloppy writes are judged like strict ones.
    pub sloppy: Option<SloppyQuorum>,
    /// Whether writes are register puts, which cannot fail over once they are sent.
    pub has_registers: bool,
}

/// A quorum that any members can form.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SloppyQuorum {
    /// The number of failure domains that a write needs.
    pub size: usize,
    /// The failure domain of each initial member, from `n1` on: its zone if zones count, and
    /// otherwise a number of its own.
    pub domains: Vec<usize>,
    /// The number of unresponsive nodes that a client, and then its coordinator, can each skip
    /// within the timeout.
    pub max_skipped: usize,
}

impl Quorums {
    /// The quorums of carts with N = 3 and W = 2, in a cluster whose members are unknown.
    pub const DEFAULT: Self = Self { may_miss: Some(1), sloppy: None, has_registers: false };

    /// Returns whether a quorum was available throughout a write.
    pub(super) fn is_available(
        &self,
        write: &Event,
        faults: &Faults,
        during: &Disturbance,
    ) -> bool {
        let contacted = write.node.as_deref().and_then(Node::parse);
        let has_owners = self.may_miss.is_some_and(|may_miss| during.named.len() <= may_miss)
            && contacted.is_none_or(|node| !during.named.contains(&node));
        let sloppy = self.sloppy.as_ref().filter(|_| !write.strict);
        let can_coordinate =
            |node| sloppy.is_some_and(|quorum| quorum.can_coordinate(node, faults, during));
        if self.has_registers {
            let Some(via) = write.extra(VIA).map(nodes).filter(|_| !during.may_change_layout)
            else {
                // The put may have gone through any node.
                return has_owners && during.named.is_empty();
            };
            return via.into_iter().all(|node| {
                contacted.is_some_and(|contacted| during.are_connected(contacted, node))
                    && (has_owners || can_coordinate(node))
            });
        }
        if has_owners {
            return true;
        }
        if ClientKind::of(write) == ClientKind::Pinned {
            return contacted.is_some_and(can_coordinate);
        }
        sloppy.is_some_and(|quorum| {
            let coordinators = quorum.members(faults).filter(|node| can_coordinate(*node));
            quorum.is_found_in_time(coordinators.count(), faults)
        })
    }
}

impl SloppyQuorum {
    /// Returns the nodes that are certain to be members, at addresses that all others know.
    fn members(&self, faults: &Faults) -> impl Iterator<Item = Node> {
        let initial = (0..self.domains.len()).map(Node);
        initial.filter(|it| !faults.uncertain_members.contains(it) && !faults.moved.contains(it))
    }

    /// Returns whether the clients could reach `node`, and `node` a quorum.
    fn can_coordinate(&self, node: Node, faults: &Faults, during: &Disturbance) -> bool {
        let reached: Vec<Node> =
            self.members(faults).filter(|peer| during.are_connected(node, *peer)).collect();
        let domains: BTreeSet<_> = reached.iter().map(|peer| self.domains[peer.0]).collect();
        during.serves_clients(node)
            && reached.contains(&node)
            && domains.len() >= self.size
            && self.is_found_in_time(reached.len(), faults)
    }

    /// Returns whether one of `usable` nodes is found in time, even if all others are tried first.
    fn is_found_in_time(&self, usable: usize, faults: &Faults) -> bool {
        let initial = self.domains.len();
        let joined = faults.uncertain_members.range(Node(initial)..).count();
        usable > 0 && initial + joined - usable <= self.max_skipped
    }
}
