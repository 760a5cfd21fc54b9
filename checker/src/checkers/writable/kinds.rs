//! The kinds of client and of error that a history records with its writes.

use crate::history::{Event, Value};

/// The key that is true if the client never fails over.
pub const PINNED: &str = "pinned";
/// The key that is true if the client uses the HTTP API instead of the client library.
pub const HTTP: &str = "http";
/// The key of the nodes that a register put can go through: the contacted node and, if that has to
/// forward the put, the owners.
pub const VIA: &str = "via";
/// The key of an [`ErrorKind`].
pub const ERROR_KIND: &str = "error-kind";

/// A kind of client. Each can expect a different availability.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum ClientKind {
    /// The client uses sloppy quorums and may fail over.
    Failover,
    /// The client uses strict quorums.
    Strict,
    /// The client uses sloppy quorums, through one node only.
    Pinned,
}

impl ClientKind {
    /// Returns the kind of the client that recorded an event.
    pub fn of(event: &Event) -> Self {
        if event.strict {
            Self::Strict
        } else if event.extra(PINNED) == Some(&Value::Bool(true)) {
            Self::Pinned
        } else {
            Self::Failover
        }
    }
}

/// Returns whether the client that recorded an event uses the HTTP API.
pub fn is_http(event: &Event) -> bool {
    event.extra(HTTP) == Some(&Value::Bool(true))
}

/// The errors on which a verdict can depend. Their messages are only for people.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ErrorKind {
    /// A node refused the request for overload.
    Overloaded,
    /// A node refused a put that resolves none of a register's many siblings.
    TooManySiblings,
    /// A node refused an addition because its add_id was too old.
    TooOld,
    /// The HTTP API refused an add_id, as it does if that is an hour ahead.
    InvalidId,
    /// The request reached no node.
    Unreachable,
    /// The write was sent, but no replica is known to have acknowledged it.
    Unanswered,
}

impl ErrorKind {
    /// Returns the kind of an event's error, if it has one.
    pub fn of(event: &Event) -> Option<Self> {
        let name = event.extra(ERROR_KIND)?.name()?;
        [
            Self::Overloaded,
            Self::TooManySiblings,
            Self::TooOld,
            Self::InvalidId,
            Self::Unreachable,
            Self::Unanswered,
        ]
        .into_iter()
        .find(|kind| kind.name() == name)
    }

    /// Returns the name in histories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Overloaded => "overloaded",
            Self::TooManySiblings => "too-many-siblings",
            Self::TooOld => "too-old",
            Self::InvalidId => "invalid-id",
            Self::Unreachable => "unreachable",
            Self::Unanswered => "unanswered",
        }
    }
}
