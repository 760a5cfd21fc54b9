//! Contacts: the peers that a node connects to, and their addresses.
//!
//! Membership knows where its nodes are (rule I2). A node that is no member yet, or none any more,
//! is found in no layout and in no gossip. It tells its address when it dials, and is dialled back
//! there: otherwise it could not be answered.

use alloc::{collections::BTreeMap, sync::Arc};

use crate::id::NodeId;

/// The addresses that a node knows beside those of its membership, and those that it dials.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Contacts {
    me: NodeId,
    seeds: BTreeMap<NodeId, Arc<str>>,
    /// Addresses that nodes announced when they last dialled.
    announced: BTreeMap<NodeId, Arc<str>>,
    /// Nodes that are dialled back at the address that they announced.
    dialled_back: BTreeMap<NodeId, Arc<str>>,
    dialled: BTreeMap<NodeId, Arc<str>>,
}

impl Contacts {
    /// Limit of remembered addresses that nodes have announced.
    pub const MAX_ANNOUNCED: usize = 1_024;
    /// Limit of nodes that are dialled only because they have dialled this one.
    pub const MAX_DIALLED_BACK: usize = 256;

    /// The contacts of a node that has just started.
    pub fn new(me: NodeId) -> Self {
        let none = BTreeMap::new;
        Self { me, seeds: none(), announced: none(), dialled_back: none(), dialled: none() }
    }

    /// Notes that a node has dialled this one. Returns whether it must be dialled back.
    pub fn greeted(&mut self, node: NodeId, address: Arc<str>) -> bool {
        if self.announced.len() < Self::MAX_ANNOUNCED || self.announced.contains_key(&node) {
            self.announced.insert(node, address.clone());
        }
        self.dial_back(node, address)
    }

    /// Notes a message of a node. Returns whether the node must be dialled back at the address that
    /// it announced last, to be answered: one that was removed must learn it.
    pub fn heard_from(&mut self, node: NodeId) -> bool {
        let announced = self.announced.get(&node).cloned();
        announced.is_some_and(|address| self.dial_back(node, address))
    }

    fn dial_back(&mut self, node: NodeId, address: Arc<str>) -> bool {
        let is_known = self.dialled.contains_key(&node);
        let has_room = self.dialled_back.len() < Self::MAX_DIALLED_BACK
            || self.dialled_back.contains_key(&node);
        if node == self.me || is_known || !has_room || address.is_empty() {
            return false;
        }
        self.dialled_back.insert(node, address);
        true
    }

    /// Notes which node answers at a seed's address. Returns whether that is new.
    pub fn seed(&mut self, node: NodeId, address: Arc<str>) -> bool {
        // Another node that answered there before is no longer there.
        self.seeds.retain(|known, at| known == &node || *at != address);
        node != self.me && self.seeds.insert(node, address.clone()) != Some(address)
    }

    /// Forgets the address that a node has announced, when its connection is lost. Returns whether
    /// that changes where the node is dialled.
    pub fn closed(&mut self, node: NodeId) -> bool {
        self.dialled_back.remove(&node).is_some()
    }

    /// Takes the addresses that membership has, which come before all others. Returns the nodes to
    /// dial, with their addresses, if they are others than before.
    pub fn dial(
        &mut self,
        known: BTreeMap<NodeId, Arc<str>>,
    ) -> Option<&BTreeMap<NodeId, Arc<str>>> {
        let mut all = self.seeds.clone();
        all.extend(self.dialled_back.iter().map(|(node, address)| (*node, address.clone())));
        all.extend(known);
        all.remove(&self.me);
        let differ = all != self.dialled;
        self.dialled = all;
        differ.then_some(&self.dialled)
    }

    /// The nodes that are dialled, with their addresses.
    pub fn dialled(&self) -> &BTreeMap<NodeId, Arc<str>> {
        &self.dialled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_listed_nowhere_is_dialled_where_it_says_while_it_speaks() {
        let me = NodeId(1);
        let other = NodeId(2);
        let mut contacts = Contacts::new(me);
        let listed = BTreeMap::from([(other, "host:2".into())]);
        let dialled = |contacts: &Contacts| contacts.dialled().get(&other).cloned();
        assert!(!contacts.heard_from(other), "it has announced no address");
        assert!(contacts.greeted(other, "host:3".into()));
        assert!(contacts.dial(BTreeMap::new()).is_some());
        assert_eq!(dialled(&contacts).as_deref(), Some("host:3"));
        assert!(contacts.closed(other));
        contacts.dial(BTreeMap::new());
        assert_eq!(dialled(&contacts), None);
        assert!(contacts.heard_from(other));
        contacts.dial(listed.clone());
        assert_eq!(dialled(&contacts).as_deref(), Some("host:2"), "membership knows better");
        assert!(contacts.dial(listed).is_none(), "nothing has changed");
    }
}
