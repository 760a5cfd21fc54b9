//! Dialer: keeps the transport connected to the nodes in membership's [`Contacts`].

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    id::NodeId,
    membership::{Contacts, Stamped},
};
use metrics::{Counter, counter};
use tokio::runtime::Handle;

use crate::{
    metrics::{dropped, unconnected},
    transport::{Dropped, TcpPeers},
};

/// Connections to other nodes.
pub(crate) struct Dialer {
    pub(super) contacts: Contacts,
    pub(super) transport: Arc<TcpPeers>,
    /// Runtime of the transport's tasks.
    runtime: Handle,
    sent: Counter,
    full: Counter,
    unconnected: Counter,
}

impl Dialer {
    /// Must be called within the tokio runtime that will run the connections.
    pub(crate) fn new(me: NodeId, transport: Arc<TcpPeers>) -> Self {
        Self {
            contacts: Contacts::new(me),
            transport,
            runtime: Handle::current(),
            sent: counter!("cartwheel_gossip_sent_total"),
            full: dropped("peer-gossip"),
            unconnected: unconnected("peer-gossip"),
        }
    }

    /// Sends a message at most once. The membership protocol treats a drop as message loss.
    pub(crate) fn send(&self, to: NodeId, message: &Stamped) {
        match self.transport.gossip(to, message) {
            Ok(()) => self.sent.increment(1),
            Err(Dropped::Full) => self.full.increment(1),
            Err(Dropped::NotConnected | Dropped::UnknownPeer) => self.unconnected.increment(1),
        }
    }

    /// Updates the transport's peer set, using the addresses in `known`.
    pub(crate) fn dial(&mut self, known: BTreeMap<NodeId, Arc<str>>) {
        if let Some(all) = self.contacts.dial(known) {
            let _within = self.runtime.enter();
            self.transport.set_peers(all.iter().map(|(node, address)| (*node, address.clone())));
        }
    }
}
