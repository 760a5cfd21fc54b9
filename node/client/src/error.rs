//! Client errors, which distinguish definite failures from unknown outcomes.

use std::sync::Arc;

use cartwheel_protocol::{
    client::retry::{Ambiguity, Failure},
    id::{AddId, ClusterId},
    request::Refusal,
};

use crate::connection::ConnectionError;

/// The error of a client operation.
///
/// Only [`Error::Unknown`] means that a write or an administrative change may have taken effect;
/// see [`Error::is_definite`].
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A node rejected the request, and nothing has changed. A retry helps only if the [`Refusal`]
    /// is transient, such as overload.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// A read did not reach its quorum in time. It is safe to retry.
    #[error("unavailable: {have} of {need} replicas responded in time")]
    Unavailable {
        /// The number of replicas that responded.
        have: u8,
        /// The number of responses required.
        need: u8,
    },
    /// The outcome of a write is unknown: it may have taken effect, or may do so later. Retry a
    /// cart operation with the same ids; read a register again before writing it.
    #[error("outcome unknown: {0}")]
    Unknown(Ambiguity),
    /// No node could be reached, or none responded to a read. Nothing has changed, and it is safe
    /// to retry.
    #[error("no node could be reached: {0}")]
    Unreachable(String),
    /// The causal context is corrupt. Read the key again to get a valid one.
    #[error("the causal context is corrupt; read the key again to get a valid one")]
    CorruptContext,
    /// The client's certificate does not authorize the operation. Nothing has changed.
    #[error("forbidden: this requires a certificate for admin.cartwheel.internal")]
    Forbidden,
    /// The bucket name is invalid: it must be 1 to 64 characters of `a-z`, `0-9`, `-` and `_`.
    #[error("invalid bucket name {0:?}: expected 1 to 64 characters of a-z, 0-9, - and _")]
    BucketName(String),
    /// The node could not decode the request, or its response does not match the request.
    #[error("unexpected response: {0}")]
    Unexpected(String),
    /// A [`Resolver`](crate::Resolver) failed to decode a stored value.
    #[error("cannot decode a value: {0}")]
    BadValue(String),
    /// Concurrent operations on an [`Atomic`](crate::Atomic) register used up this one's time.
    /// It occurs only as the cause of an [`AtomicError`](crate::AtomicError).
    #[error("too many concurrent operations on the key; try a longer timeout")]
    Contended,
    /// The client rejected an invalid request, for this reason. Nothing has changed.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    pub(crate) fn of_failure(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => Self::Refused(refusal),
            Failure::Unavailable { have, need } => Self::Unavailable { have, need },
            Failure::Unknown(ambiguity) => Self::Unknown(ambiguity),
            Failure::Unreachable(why) => Self::Unreachable(why),
        }
    }

    /// If an addition was refused because of its id's timestamp, returns an id just above which the
    /// cluster accepts it.
    ///
    /// The cluster refuses ids whose cancellations the cart may have forgotten, those that would
    /// expire too soon, and those that are over an hour ahead. Nothing has changed, so the addition
    /// can be retried under another id, as [`Cart::add`](crate::Cart::add) does.
    pub fn floor(&self) -> Option<AddId> {
        let Self::Refused(Refusal::TooOld(floor)) = self else { return None };
        Some(*floor)
    }

    /// Returns `true` if the operation definitely had no effect, which holds for every variant
    /// except [`Error::Unknown`].
    pub fn is_definite(&self) -> bool {
        match self {
            Self::Unknown(_) => false,
            Self::Refused(_)
            | Self::Unavailable { .. }
            | Self::Unreachable(_)
            | Self::CorruptContext
            | Self::Forbidden
            | Self::BucketName(_)
            | Self::Unexpected(_)
            | Self::BadValue(_)
            | Self::Contended
            | Self::Invalid(_) => true,
        }
    }
}

/// Why a client could not connect, in more detail than [`Error`] has.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// Every dial has failed. This is the first seed, and its error.
    #[error("no node could be reached: {0}: {1}")]
    Dial(String, Arc<ConnectionError>),
    /// No node has returned a layout, for this reason.
    #[error("no node could be reached: {0}")]
    NoLayout(String),
    /// The seeds lead to these clusters, each at this address.
    #[error("the addresses lead to two clusters: {0} at {1}, and {2} at {3}")]
    TwoClusters(ClusterId, String, ClusterId, String),
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Dial(address, why) => Self::Unreachable(format!("{address}: {why}")),
            ConnectError::NoLayout(why) => Self::Unreachable(why),
            ConnectError::TwoClusters(..) => Self::Invalid(error.to_string()),
        }
    }
}
