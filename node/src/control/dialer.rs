//! Dialer: keeps the transport connected to the peers that the driver chooses.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{id::NodeId, membership::Stamped};
use metrics::{Counter, counter};
use tokio::runtime::Handle;

use crate::{
    metrics::{dropped, unconnected},
    transport::{Dropped, TcpPeers},
};

/// Connections to other nodes.
pub(crate) struct Dialer {
    pub(super) transport: Arc<TcpPeers>,
    /// Runtime of the transport's tasks.
    runtime: Handle,
    sent: Counter,
    full: Counter,
    unconnected: Counter,
}

impl Dialer {
    /// Must be called within the tokio runtime that will run the connections.
    pub(crate) fn new(transport: Arc<TcpPeers>) -> Self {
        Self {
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

    /// Replaces the transport's peer set.
    pub(crate) fn set_peers(&self, peers: &BTreeMap<NodeId, Arc<str>>) {
        let _within = self.runtime.enter();
        self.transport.set_peers(peers.clone());
    }
}
