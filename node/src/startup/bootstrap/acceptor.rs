//! Acceptor: answers handshakes while the node waits for a cluster.
//!
//! Callers are refused with the reason for the wait. A member's handshake supplies an address to
//! probe, and an operator's bootstrap request stays open until the node has decided on it.

use cartwheel_protocol::{
    format::Formats,
    id::{ClusterId, NodeId},
    membership::Run,
};
use cartwheel_rpc::handshake::{Hello, HelloResponse, Kind, Refused, Welcome};
use tokio::sync::{mpsc, oneshot, watch};

/// A handshake that the waiting node must act on.
pub(super) enum Event {
    /// A cluster member connected and announced its address.
    Member { address: String },
    /// An operator requested a bootstrap.
    BootstrapRequest(BootstrapRequest),
}

/// An operator's pending request to bootstrap a cluster.
pub(crate) struct BootstrapRequest {
    /// Whether to bootstrap even if some seeds are unreachable.
    pub(super) despite_silence: bool,
    /// The negotiated wire format version.
    format: u8,
    reply: oneshot::Sender<HelloResponse>,
}

impl BootstrapRequest {
    /// Replies to the operator that the cluster has been bootstrapped and this node is serving.
    pub(crate) fn welcome(self, cluster: ClusterId, node: NodeId, run: Run) {
        let format = self.format;
        self.respond(HelloResponse::Welcome(Welcome { cluster, node, format, run }));
    }

    /// Sends the response, unless the operator has disconnected.
    pub(super) fn respond(self, response: HelloResponse) {
        let _gone: Result<(), HelloResponse> = self.reply.send(response);
    }
}

/// The status that a waiting node reports when it refuses a handshake.
#[derive(Clone, Debug, Default)]
pub(super) struct WaitStatus {
    pub(super) why: String,
    pub(super) is_bootstrapping: bool,
}

/// Answers handshakes on behalf of the waiting node.
#[derive(Clone)]
pub(super) struct Acceptor {
    pub(super) node: NodeId,
    pub(super) status: watch::Receiver<WaitStatus>,
    pub(super) calls: mpsc::Sender<Event>,
}

impl Acceptor {
    /// Returns the response to a handshake. For a bootstrap request, waits for the outcome.
    pub(super) async fn decide(self, hello: Hello) -> HelloResponse {
        match hello.kind {
            Kind::Client => {}
            Kind::Peer { node, address, .. } | Kind::IdentityQuery { node, address, .. } => {
                let is_of_cluster = hello.cluster.is_some() && node != self.node;
                if is_of_cluster && !address.is_empty() {
                    // If the queue is full, drop the event; the peer will reconnect.
                    let _full = self.calls.try_send(Event::Member { address });
                }
            }
            Kind::Bootstrap { despite_silence } => {
                let format = match Formats::SUPPORTED.highest_common(hello.formats) {
                    Ok(format) => format,
                    Err(disjoint) => return HelloResponse::Refused(disjoint.into()),
                };
                let (reply, response) = oneshot::channel();
                let bootstrap = BootstrapRequest { despite_silence, format, reply };
                let is_queued = self.calls.send(Event::BootstrapRequest(bootstrap)).await.is_ok();
                if is_queued && let Ok(response) = response.await {
                    return response;
                }
                let why = "another bootstrap request came first, or the node failed to start; \
                           retry, and check its log";
                return self.refusal(false, why.to_owned());
            }
        }
        let WaitStatus { why, is_bootstrapping } = self.status.borrow().clone();
        self.refusal(is_bootstrapping, why)
    }

    fn refusal(&self, is_bootstrapping: bool, why: String) -> HelloResponse {
        HelloResponse::Refused(Refused::NoCluster { node: self.node, is_bootstrapping, why })
    }
}
