//! Reply addresses: a local client, or the node that forwarded the request.

use crate::{
    id::{NodeId, RequestId},
    requests::request::{Refusal, Response},
};

/// The receiver of a request's response.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct ReplyTo {
    pub(crate) receiver: Receiver,
    /// The quorum of the request, if another node may have carried it out already: then no refusal
    /// is definite any more.
    started_elsewhere: Option<u8>,
}

/// Where a response goes.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) enum Receiver {
    /// A client of this node, by the caller's number of the request.
    Client(u64),
    /// The node that forwarded the request, by its request id.
    Peer(NodeId, RequestId),
}

/// A request's identity: its id, and who waits for the response.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Caller {
    pub(crate) id: RequestId,
    pub(crate) reply_to: ReplyTo,
}

impl ReplyTo {
    /// A client of this node, by the caller's number of the request.
    pub(crate) fn client(number: u64) -> Self {
        Self { receiver: Receiver::Client(number), started_elsewhere: None }
    }

    /// The node that forwarded the request, by its request id.
    pub(crate) fn peer(node: NodeId, request: RequestId) -> Self {
        Self { receiver: Receiver::Peer(node, request), started_elsewhere: None }
    }

    /// Whether another node forwarded the request.
    pub(crate) fn is_peer(self) -> bool {
        matches!(self.receiver, Receiver::Peer(..))
    }

    /// The same receiver, for a request of quorum `need` that a silent node may have carried out.
    pub(crate) fn maybe_started(self, need: u8) -> Self {
        Self { started_elsewhere: Some(need), ..self }
    }

    /// The response as the receiver may be told it: a refusal is no definite answer where another
    /// node may have started.
    pub(crate) fn weaken(self, response: Response) -> Response {
        match (response, self.started_elsewhere) {
            (Response::Refused(refusal), Some(need)) if refusal.is_definite() => {
                Response::Refused(Refusal::Unavailable { have: 0, need })
            }
            (response, _) => response,
        }
    }
}
