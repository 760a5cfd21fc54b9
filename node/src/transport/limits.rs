//! A node's identity in handshakes, and the limits of its connections.

use std::{sync::Arc, time::Duration};

use cartwheel_protocol::{
    format::Formats,
    id::{ClusterId, NodeId},
    layout::LayoutHash,
    membership::{Sighting, Testimony},
};
use cartwheel_rpc::{
    handshake::{Answer, Hello, Kind},
    tls::Tls,
};

use crate::runs::Runs;

/// A node's identity, as every handshake tells it.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The cluster; others are refused.
    pub(crate) cluster: ClusterId,
    /// The node's id.
    pub(crate) node: NodeId,
    /// The node's address, as layouts list it.
    pub(crate) address: Arc<str>,
    /// The formats that the node speaks.
    pub(crate) formats: Formats,
    /// The first layout, if a cluster file describes it: peers whose file describes another are
    /// refused. A node that joined by a seed has none.
    pub(crate) layout: Option<LayoutHash>,
    /// The runs of the node's store, and those that are known of others.
    pub(crate) runs: Arc<Runs>,
    /// The node's certificate; without one everybody may do everything.
    pub(crate) tls: Option<Tls>,
}

impl Identity {
    /// The hello with which the node dials peers now.
    pub(crate) fn hello(&self) -> Hello {
        let Self { node, address, .. } = self;
        let address = address.to_string();
        let past = self.runs.past();
        self.hello_as(Kind::Peer { node: *node, address, past })
    }

    /// The question that the node sends before it runs.
    pub(crate) fn inquiry(&self) -> Hello {
        let Self { node, address, .. } = self;
        let address = address.to_string();
        let past = self.runs.past();
        self.hello_as(Kind::Inquiry { node: *node, address, past })
    }

    fn hello_as(&self, kind: Kind) -> Hello {
        let Self { cluster, formats, layout, .. } = self;
        Hello { kind, cluster: Some(*cluster), formats: *formats, layout: *layout }
    }

    /// The answer to the inquiry of a node.
    pub(crate) fn testify(&self, of: NodeId, waits: bool) -> Answer {
        let run = self.runs.past().last();
        let from = Sighting { node: self.node, run, address: self.address.clone() };
        Answer::Testimony(self.cluster, Testimony { from, waits, knows: self.runs.last(of) })
    }
}

/// Limits in time and space. [`Limits::default`] gives numbers to start from.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Limits {
    /// The time limit of connecting.
    pub(crate) connect: Duration,
    /// The time limit of the handshake, on either side.
    pub(crate) handshake: Duration,
    /// The time limit of a peer's acknowledgement of a batch, beside the time that the batch takes
    /// on the slowest link; after it the connection is given up.
    pub(crate) deliver: Duration,
    /// The bytes a second that a link carries at least.
    pub(crate) slowest_link: u32,
    /// The first pause before a peer is dialled again; it doubles.
    pub(crate) backoff_least: Duration,
    /// The longest pause before a peer is dialled again.
    pub(crate) backoff_most: Duration,
    /// The limit of queued messages for one peer.
    pub(crate) queued_messages: usize,
    /// The limit of queued bytes for one peer: of messages up to the length of a batch, and of
    /// longer ones as much again. A single message is queued however long it is, if no other of its
    /// kind is queued.
    pub(crate) queued_bytes: usize,
    /// The bytes of messages in one batch, if it holds more than one message.
    pub(crate) batch_bytes: usize,
    /// The limit of batches in flight to one peer.
    pub(crate) batches_in_flight: usize,
    /// The bytes in flight to one peer above which no more are sent.
    pub(crate) bytes_in_flight: usize,
    /// The bytes of a piece of a split message. Well below the limit of a frame.
    pub(crate) piece_bytes: usize,
    /// The limit of a server's connections; some more are kept for peers.
    pub(crate) connections: usize,
    /// The limit of client requests in flight; more are refused as *overloaded*.
    pub(crate) requests_in_flight: usize,
    /// The longest that a client's call may take, whatever its own deadline.
    pub(crate) request: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(1),
            handshake: Duration::from_secs(1),
            deliver: Duration::from_secs(2),
            slowest_link: 128 << 10,
            backoff_least: Duration::from_millis(20),
            backoff_most: Duration::from_millis(500),
            queued_messages: 65_536,
            queued_bytes: 64 << 20,
            batch_bytes: 256 << 10,
            batches_in_flight: 24,
            bytes_in_flight: 4 << 20,
            piece_bytes: 1 << 20,
            connections: 4_096,
            requests_in_flight: 8_192,
            request: Duration::from_secs(30),
        }
    }
}
