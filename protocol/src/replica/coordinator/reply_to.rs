//! Reply addresses: a local client, or the node that forwarded the request.

use crate::{
    id::{NodeId, RequestId},
    requests::request::{Refusal, Response},
};

/// The receiver of a request's response.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct ReplyTo {
    pub(crate) receiver: Receiver,
    /// The request's quorum, set if another node may already have executed it. No refusal is
    /// definite in that case.
    started_elsewhere: Option<u8>,
}

/// The destination of a response.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum Receiver {
    /// A local client, identified by its request number.
    Client(u64),
    /// The node that forwarded the request, and the request's id there.
    Peer(NodeId, RequestId),
}

/// A request's id and reply address.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Caller {
    pub(crate) id: RequestId,
    pub(crate) reply_to: ReplyTo,
}

impl ReplyTo {
    /// Creates the reply address of a local client.
    pub(crate) fn client(number: u64) -> Self {
        Self { receiver: Receiver::Client(number), started_elsewhere: None }
    }

    /// Creates the reply address of a forwarding node.
    pub(crate) fn peer(node: NodeId, request: RequestId) -> Self {
        Self { receiver: Receiver::Peer(node, request), started_elsewhere: None }
    }

    /// Whether another node forwarded the request.
    pub(crate) fn is_peer(self) -> bool {
        matches!(self.receiver, Receiver::Peer(..))
    }

    /// Records that another node may already have executed the request.
    pub(crate) fn maybe_started(self, quorum: u8) -> Self {
        Self { started_elsewhere: Some(quorum), ..self }
    }

    /// Turns a definite refusal into an unknown outcome if another node may have executed the
    /// request.
    pub(crate) fn weaken(self, response: Response) -> Response {
        match (response, self.started_elsewhere) {
            (Response::Refused(refusal), Some(quorum)) if refusal.is_definite() => {
                Response::Refused(Refusal::Unavailable { have: 0, need: quorum })
            }
            (response, _) => response,
        }
    }
}
