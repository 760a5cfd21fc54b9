//! Quorums: decides whether the faults during a write left it a quorum.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    ClientKind,
    faults::{Disturbance, Faults, Node},
    log::Write,
};

/// What the writes of a history need from their cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Quorums {
    /// The timeout of a write, in nanoseconds.
    pub timeout_ns: i64,
    /// The number of unavailable owners (or zones) that every write tolerates, whether strict or
    /// sloppy; `None` if a key has too few owners for a strict quorum.
    ///
    /// Guarantees: "A *strict* request counts only owners towards its quorum."
    pub max_unavailable: Option<usize>,
    /// The sloppy quorum. With `None`, sloppy writes are judged like strict ones.
    pub sloppy: Option<SloppyQuorum>,
    /// Whether writes are register puts, which cannot fail over once they are sent.
    ///
    /// Guarantees: "A register put that is in flight to a node when it fails can still time out."
    pub has_registers: bool,
}

/// A quorum that any members can form.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct SloppyQuorum {
    /// The number of failure domains that a write needs.
    pub size: usize,
    /// The failure domain of each initial member, from `n1` on: its zone if zones count, and
    /// otherwise a number of its own.
    ///
    /// Guarantees: "With spread `zone` it needs W zones"
    pub domains: Vec<usize>,
    /// The number of unresponsive nodes that a client, and then its coordinator, can each skip
    /// within the timeout.
    ///
    /// Guarantees: "Clients and coordinators try unresponsive nodes one after another, so a request
    /// can time out before it has found the others."
    pub max_skipped: usize,
}

impl Quorums {
    /// Returns the deadline of a write that is invoked at this time.
    pub(super) fn deadline(&self, invoked: i64) -> i64 {
        invoked.saturating_add(self.timeout_ns)
    }

    /// Returns whether a quorum was available for a write throughout a disturbance.
    pub(super) fn is_available(
        &self,
        write: &Write,
        faults: &Faults,
        during: &Disturbance,
    ) -> bool {
        let contacted = write.contacted;
        let missing = self.disturbed_domains(faults, during);
        let has_owners =
            self.max_unavailable.is_some_and(|max_unavailable| missing <= max_unavailable)
                && contacted.is_none_or(|node| !during.named.contains(&node));
        let sloppy = self.sloppy.as_ref().filter(|_| write.client != ClientKind::Strict);
        let can_coordinate =
            |node| sloppy.is_some_and(|quorum| quorum.can_coordinate(node, faults, during));

        if self.has_registers {
            let Some(via) = write.via().filter(|_| !during.may_change_view) else {
                // The put may have gone through any node.
                return has_owners && during.named.is_empty();
            };
            return via.iter().copied().all(|node| {
                contacted.is_some_and(|contacted| during.are_connected(contacted, node))
                    && (has_owners || can_coordinate(node))
            });
        }

        if has_owners {
            return true;
        }
        let Some(quorum) = sloppy else { return false };
        if write.client == ClientKind::Pinned {
            // Guarantees: "A client that never fails over is only as available as its node."
            return contacted.is_some_and(can_coordinate);
        }

        let known = if write.is_http { &during.has_gateway } else { &during.has_coordinator };
        *known.get_or_init(|| {
            // Then the owners still have a quorum. The client skips at most its preferred node and
            // one owner, each within a quarter of the timeout.
            if self.max_unavailable > Some(0) && quorum.lacks_one_domain(faults, during) {
                return true;
            }
            let members = quorum.members(faults, during);
            let coordinators: Vec<_> = members.filter(|node| can_coordinate(*node)).collect();
            if write.is_http {
                quorum.has_gateway(&coordinators, faults, during)
            } else {
                quorum.is_found_in_time(coordinators.len(), faults)
            }
        })
    }

    /// Returns the number of failure domains that the faults name. Each node counts as one if the
    /// zones are unknown, as they are after a membership change.
    fn disturbed_domains(&self, faults: &Faults, during: &Disturbance) -> usize {
        let sloppy = self.sloppy.as_ref().filter(|_| faults.uncertain_members.is_empty());
        let domains: Option<BTreeSet<_>> =
            during.named.iter().map(|node| sloppy?.domains.get(node.0)).collect();
        domains.map_or(during.named.len(), |domains| domains.len())
    }
}

impl SloppyQuorum {
    /// Returns the nodes that are certain to be members, at addresses that all others know.
    fn members(&self, faults: &Faults, during: &Disturbance) -> impl Iterator<Item = Node> {
        let initial = (0..self.domains.len()).map(Node);
        initial.filter(|it| !faults.uncertain_members.contains(it) && !during.moved.contains(it))
    }

    /// Returns whether the initial cluster was intact, except for one failure domain and its links.
    fn lacks_one_domain(&self, faults: &Faults, during: &Disturbance) -> bool {
        let has_all_faults =
            |domain| during.is_confined_to(|node| self.domains.get(node.0) == Some(domain));
        faults.uncertain_members.is_empty()
            && during.moved.is_empty()
            && self.domains.iter().any(has_all_faults)
    }

    /// Returns whether the clients could reach `node`, and `node` a quorum.
    fn can_coordinate(&self, node: Node, faults: &Faults, during: &Disturbance) -> bool {
        let reached: Vec<Node> =
            self.members(faults, during).filter(|peer| during.are_connected(node, *peer)).collect();
        let domains: BTreeSet<_> = reached.iter().map(|peer| self.domains[peer.0]).collect();
        during.serves_clients(node)
            && reached.contains(&node)
            && domains.len() >= self.size
            && self.is_found_in_time(reached.len(), faults)
    }

    /// Returns whether an HTTP client finds a gateway in time, and that gateway one of these
    /// `coordinators`, even if both try all other nodes first.
    ///
    /// Guarantees: "Over HTTP, the nodes that the client skips and those that its node then skips
    /// add up."
    fn has_gateway(&self, coordinators: &[Node], faults: &Faults, during: &Disturbance) -> bool {
        let all = self.node_count(faults);
        let skipped_by = |gateway: &Node| {
            all - coordinators.iter().filter(|node| during.are_connected(*gateway, **node)).count()
        };
        let mut skipped: Vec<_> = coordinators.iter().map(skipped_by).collect();
        skipped.sort_unstable();
        // The client needs any one of the `usable` gateways that skip the fewest nodes.
        (1..).zip(skipped).any(|(usable, skipped)| all - usable + skipped <= self.max_skipped)
    }

    /// Returns whether one of `usable` nodes is found in time, even if all others are tried first.
    fn is_found_in_time(&self, usable: usize, faults: &Faults) -> bool {
        usable > 0 && self.node_count(faults) - usable <= self.max_skipped
    }

    /// Returns the number of nodes that may be members.
    fn node_count(&self, faults: &Faults) -> usize {
        let initial = self.domains.len();
        initial + faults.uncertain_members.range(Node(initial)..).count()
    }
}
