//! The roster: maps slots to node ids and lists the members, without an async lock.

use std::{collections::BTreeMap, net::SocketAddr};

use cartwheel_campaign::fault::NodeNumber;
use cartwheel_client::{NodeId, parse_node_id};
use parking_lot::Mutex;

/// Slots, the nodes that are and were in them, and the members. A node is known by its id; a slot
/// whose disk was erased has had several nodes.
#[derive(Debug, Default)]
pub struct Roster {
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    /// The slot of every node that ever was.
    slots: BTreeMap<u64, NodeNumber>,
    /// The node in each slot now.
    nodes: BTreeMap<NodeNumber, u64>,
    members: Vec<NodeNumber>,
    /// The slot that is reached under each address.
    addresses: BTreeMap<SocketAddr, NodeNumber>,
    http_addresses: BTreeMap<NodeNumber, SocketAddr>,
}

impl Roster {
    /// Puts a node into a slot. Its id is given as text; returns `None` if that is no id.
    pub fn maybe_put(&self, slot: NodeNumber, id: &str) -> Option<u64> {
        let NodeId(node) = parse_node_id(id)?;
        let mut table = self.table.lock();
        table.slots.insert(node, slot);
        table.nodes.insert(slot, node);
        Some(node)
    }

    /// Notes an address that the node in a slot advertises or listens on.
    pub fn set_address(&self, slot: NodeNumber, address: SocketAddr) {
        self.table.lock().addresses.insert(address, slot);
    }

    /// Notes the address of a slot's HTTP port.
    pub fn set_http_address(&self, slot: NodeNumber, address: SocketAddr) {
        self.table.lock().http_addresses.insert(slot, address);
    }

    /// The address of a slot's HTTP port, if it has one.
    pub fn http_address(&self, slot: NodeNumber) -> Option<SocketAddr> {
        self.table.lock().http_addresses.get(&slot).copied()
    }

    /// Empties a slot.
    pub fn remove(&self, slot: NodeNumber) {
        let mut table = self.table.lock();
        table.nodes.remove(&slot);
        table.members.retain(|member| *member != slot);
    }

    /// Makes the present nodes members for which `is_member` is true.
    pub fn set_members(&self, is_member: impl Fn(u64) -> bool) {
        let mut table = self.table.lock();
        let members = table.nodes.iter().filter(|(_, node)| is_member(**node));
        table.members = members.map(|(slot, _)| *slot).collect();
    }

    /// The slots of the members, in order.
    pub fn members(&self) -> Vec<NodeNumber> {
        self.table.lock().members.clone()
    }

    /// The id of the node in a slot now.
    pub fn node(&self, slot: NodeNumber) -> Option<u64> {
        self.table.lock().nodes.get(&slot).copied()
    }

    /// The slot in which a node is or was.
    pub fn slot(&self, node: u64) -> Option<NodeNumber> {
        self.table.lock().slots.get(&node).copied()
    }

    /// The slot in which a node is now.
    pub fn present_slot(&self, node: u64) -> Option<NodeNumber> {
        self.slot(node).filter(|slot| self.node(*slot) == Some(node))
    }

    /// The slot of the node that advertises or listens on an address.
    pub fn slot_at(&self, address: &str) -> Option<NodeNumber> {
        self.table.lock().addresses.get(&address.parse().ok()?).copied()
    }

    /// The id of every past and present node, with the name of its slot.
    pub(super) fn names(&self) -> Vec<(String, String)> {
        let table = self.table.lock();
        table.slots.iter().map(|(id, slot)| (NodeId(*id).to_string(), slot.to_string())).collect()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::fault::NodeNumber;

    use super::Roster;

    #[test]
    fn all_nodes_of_a_slot_are_remembered_and_the_last_one_is_there() {
        let roster = Roster::default();
        let n1 = NodeNumber(0);
        let n2 = NodeNumber(1);
        let old = roster.maybe_put(n1, "na").expect("an id");
        let other = roster.maybe_put(n2, "nb").expect("an id");
        roster.set_members(|_| true);
        let new = roster.maybe_put(n1, "nc").expect("an id");
        assert_eq!((roster.slot(old), roster.present_slot(old)), (Some(n1), None));
        assert_eq!(roster.present_slot(new), Some(n1));
        assert_eq!(roster.members(), [n1, n2]);
        roster.set_address(n2, ([127, 0, 0, 1], 7).into());
        assert_eq!(roster.slot_at("127.0.0.1:7"), Some(n2));
        assert_eq!(roster.slot_at("elsewhere"), None);
        roster.set_members(|node| node == other || node == old);
        assert_eq!(roster.members(), [n2], "the node that was there is not the one that is");
        roster.remove(n2);
        assert_eq!((roster.members(), roster.node(n2)), (vec![], None));
        assert_eq!(roster.maybe_put(n1, "n1 "), None);
    }
}
