//! Planned membership: tracks the members while a schedule is generated.

use std::collections::BTreeMap;

use crate::fault::{NodeNumber, ZoneNumber};

/// The time after which a node's join is assumed to be complete, in milliseconds.
const SETTLED_AFTER_MS: u64 = 8_000;

/// The members, as planned so far.
#[derive(Clone, Debug)]
pub(super) struct PlannedMembers {
    members: BTreeMap<NodeNumber, PlannedMember>,
    /// The next unused node number.
    next: usize,
    zones: usize,
}

#[derive(Clone, Copy, Debug)]
struct PlannedMember {
    zone: ZoneNumber,
    /// The time at which the member is assumed to have caught up.
    settled_ms: u64,
    weight: u32,
}

impl PlannedMembers {
    /// Creates the initial members, assigned to zones round-robin.
    pub(super) fn new(nodes: usize, zones: usize) -> Self {
        let zones = zones.max(1);
        let member = |node| {
            let zone = ZoneNumber(node % zones);
            (NodeNumber(node), PlannedMember { zone, settled_ms: 0, weight: 1 })
        };
        Self { members: (0..nodes).map(member).collect(), next: nodes, zones }
    }

    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    pub(super) fn all(&self) -> Vec<NodeNumber> {
        self.members.keys().copied().collect()
    }

    /// Returns the members that are assumed to have caught up by `at_ms`.
    pub(super) fn settled(&self, at_ms: u64) -> Vec<NodeNumber> {
        let settled = self.members.iter().filter(|(_, member)| member.settled_ms <= at_ms);
        settled.map(|(node, _)| *node).collect()
    }

    /// Keeps only the nodes in the largest zones, so that a small zone does not shrink further.
    pub(super) fn in_fullest_zones(&self, mut nodes: Vec<NodeNumber>) -> Vec<NodeNumber> {
        let max = self.zones().into_iter().map(|(_, nodes)| nodes.len()).max().unwrap_or(0);
        nodes.retain(|node| self.zone(*node).is_some_and(|zone| self.in_zone(zone).len() == max));
        nodes
    }

    /// Every zone with its members.
    pub(super) fn zones(&self) -> Vec<(ZoneNumber, Vec<NodeNumber>)> {
        (0..self.zones).map(ZoneNumber).map(|zone| (zone, self.in_zone(zone))).collect()
    }

    /// The first of the zones with the fewest members.
    pub(super) fn emptiest_zone(&self) -> ZoneNumber {
        let zones = self.zones().into_iter();
        zones.min_by_key(|(_, nodes)| nodes.len()).map_or(ZoneNumber(0), |(zone, _)| zone)
    }

    pub(super) fn weight(&mut self, node: NodeNumber) -> Option<&mut u32> {
        self.members.get_mut(&node).map(|member| &mut member.weight)
    }

    /// Adds a fresh node and returns its number.
    pub(super) fn join(&mut self, zone: ZoneNumber, at_ms: u64) -> NodeNumber {
        let node = NodeNumber(self.next);
        self.next += 1;
        let settled_ms = at_ms + SETTLED_AFTER_MS;
        self.members.insert(node, PlannedMember { zone, settled_ms, weight: 1 });
        node
    }

    /// Replaces a member with a new node in the same zone, and returns the new node's number.
    pub(super) fn replace(&mut self, old: NodeNumber, at_ms: u64) -> NodeNumber {
        let zone = self.zone(old).unwrap_or_else(|| self.emptiest_zone());
        self.leave(old);
        self.join(zone, at_ms)
    }

    pub(super) fn leave(&mut self, node: NodeNumber) {
        self.members.remove(&node);
    }

    /// Records that a member loses its disk at `at_ms` and must catch up again.
    pub(super) fn unsettle(&mut self, node: NodeNumber, at_ms: u64) {
        if let Some(member) = self.members.get_mut(&node) {
            member.settled_ms = at_ms + SETTLED_AFTER_MS;
        }
    }

    fn zone(&self, node: NodeNumber) -> Option<ZoneNumber> {
        self.members.get(&node).map(|member| member.zone)
    }

    fn in_zone(&self, zone: ZoneNumber) -> Vec<NodeNumber> {
        let members = self.members.iter().filter(|(_, member)| member.zone == zone);
        members.map(|(node, _)| *node).collect()
    }
}
