//! Node identity for handshakes. The store's incarnation history and the peers' last seen
//! incarnations detect rolled-back and duplicated stores (rule I3).

use std::sync::{
    Arc,
    atomic::{AtomicU8, Ordering},
};

use cartwheel_driver::control::Incarnations;
use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    membership::{IdentityResponse, LastSeenIncarnation},
    wire_version::Formats,
};
use cartwheel_rpc::{
    handshake::{Hello, HelloResponse, Kind},
    tls::Tls,
};

/// The identity that a node presents in handshakes.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    /// The cluster id. Nodes of other clusters are refused.
    pub(crate) cluster: ClusterId,
    /// The node's id.
    pub(crate) node: NodeId,
    /// The node's advertised address.
    pub(crate) address: Arc<str>,
    /// The wire format versions that the node supports.
    pub(crate) formats: Formats,
    /// The wire version of the node's view, or 0 without one. Older peers are refused (rule U1).
    pub(crate) required_version: Arc<AtomicU8>,
    /// The store's incarnation history and the peers' last seen incarnations.
    pub(crate) incarnations: Arc<Incarnations>,
    /// The node's TLS certificate. Without one, all connections have full access.
    pub(crate) tls: Option<Tls>,
}

impl Identity {
    /// Returns the wire versions that a connection of this kind may have. Only peers are
    /// restricted: clients never decode commands, views or peer messages.
    pub(crate) fn formats_for(&self, kind: &Kind) -> Formats {
        let required = match kind {
            Kind::Peer { .. } => self.required_version.load(Ordering::Relaxed),
            Kind::IdentityQuery { .. }
            | Kind::Client { .. }
            | Kind::Bootstrap { .. }
            | Kind::Probe { .. } => 0,
        };
        Formats { oldest: self.formats.oldest.max(required), ..self.formats }
    }

    /// Returns whether an open peer connection of this wire version must be closed.
    pub(crate) fn is_too_old(&self, wire_version: u8) -> bool {
        wire_version < self.required_version.load(Ordering::Relaxed)
    }

    /// Builds the handshake message for an outgoing peer connection.
    pub(crate) fn hello(&self) -> Hello {
        let Self { node, address, .. } = self;
        let address = address.to_string();
        let kind = Kind::Peer { node: *node, address, past: self.incarnations.history() };
        let formats = self.formats_for(&kind);
        Hello { kind, cluster: Some(self.cluster), formats }
    }

    /// Builds the response to an identity query from node `of`.
    pub(crate) fn identity_response(&self, of: NodeId) -> HelloResponse {
        let run = self.incarnations.history().last();
        let from = LastSeenIncarnation { node: self.node, run, address: self.address.clone() };
        HelloResponse::IdentityResponse(
            self.cluster,
            IdentityResponse { from, waits: false, knows: self.incarnations.last(of) },
        )
    }
}
