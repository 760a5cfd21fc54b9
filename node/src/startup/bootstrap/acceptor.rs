//! Acceptor: answers handshakes while the node waits for a cluster.
//!
//! Callers are refused with the reason for the wait. A member's handshake supplies an address to
//! probe, and an operator's bootstrap request stays open until the node has decided on it.

use cartwheel_protocol::{
    format::Formats,
    id::{ClusterId, NodeId},
    membership::Run,
};
use cartwheel_rpc::handshake::{Answer, Hello, Kind, Refused, Welcome};
use tokio::sync::{mpsc, oneshot, watch};

/// A handshake that the waiting node must act on.
pub(super) enum Event {
    /// A member of a cluster has dialled, and told its own address.
    Member { address: String },
    /// An operator has the node bootstrap a cluster.
    BootstrapRequest(BootstrapRequest),
}

/// An operator's pending request to bootstrap a cluster.
pub(crate) struct BootstrapRequest {
    /// Whether silent seeds do not matter.
    pub(super) despite_silence: bool,
    /// Format of the answer.
    format: u8,
    reply: oneshot::Sender<Answer>,
}

impl BootstrapRequest {
    /// Tells the operator that this cluster is bootstrapped and that its first member serves.
    pub(crate) fn welcome(self, cluster: ClusterId, node: NodeId, run: Run) {
        let format = self.format;
        self.answer(Answer::Welcome(Welcome { cluster, node, format, run }));
    }

    /// Answers the operator, who may have gone away.
    pub(super) fn answer(self, answer: Answer) {
        let _gone: Result<(), Answer> = self.reply.send(answer);
    }
}

/// State of the wait, as callers are told it.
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
    /// Returns the answer to a hello. For a bootstrap request, waits for the outcome.
    pub(super) async fn decide(self, hello: Hello) -> Answer {
        match hello.kind {
            Kind::Client => {}
            Kind::Peer { node, address, .. } | Kind::Inquiry { node, address, .. } => {
                let is_of_cluster = hello.cluster.is_some() && node != self.node;
                if is_of_cluster && !address.is_empty() {
                    // It dials again if there is no room now.
                    let _full = self.calls.try_send(Event::Member { address });
                }
            }
            Kind::Bootstrap { despite_silence } => {
                let format = match Formats::SPOKEN.highest_common(hello.formats) {
                    Ok(format) => format,
                    Err(disjoint) => return Answer::Refused(disjoint.into()),
                };
                let (reply, answer) = oneshot::channel();
                let bootstrap = BootstrapRequest { despite_silence, format, reply };
                let is_queued = self.calls.send(Event::BootstrapRequest(bootstrap)).await.is_ok();
                if is_queued && let Ok(answer) = answer.await {
                    return answer;
                }
                let why = "another bootstrap request came first, or the node failed to start; \
                           retry, and check its log";
                return self.refusal(false, why.to_owned());
            }
        }
        let WaitStatus { why, is_bootstrapping } = self.status.borrow().clone();
        self.refusal(is_bootstrapping, why)
    }

    fn refusal(&self, is_bootstrapping: bool, why: String) -> Answer {
        Answer::Refused(Refused::NoCluster { node: self.node, is_bootstrapping, why })
    }
}
