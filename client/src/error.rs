//! Errors of operations, and whether a failed write may have taken effect.

use cartwheel_protocol::{
    id::AddId,
    request::Refusal,
    requests::retry::{Ambiguity, Failure},
};

/// Why an operation did not succeed, or is not known to have succeeded.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Error {
    /// The operation was refused: nothing has changed and nothing will.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// Too few nodes answered a read in time.
    #[error("unavailable: {have} of {need} answered in time")]
    Unavailable {
        /// The number of answers.
        have: u8,
        /// The quorum.
        need: u8,
    },
    /// A write that may have taken effect, or still may, or not. A cart operation can be repeated
    /// with the same ids; a register must be read again.
    #[error("outcome unknown: {0}")]
    Unknown(Ambiguity),
    /// No node could be reached, or none answered a read; nothing has changed.
    #[error("no node could be reached: {0}")]
    Unreachable(String),
    /// The context is damaged or was never one.
    #[error("the context is damaged; read the key again and use the context of that read")]
    DamagedContext,
    /// The client's certificate does not allow the operation; nothing has changed.
    #[error("forbidden: that needs a certificate for admin.cartwheel.internal")]
    Forbidden,
    /// The bucket's name is invalid.
    #[error("{0:?} is no bucket's name: 1 to 64 characters of a-z, 0-9, - and _")]
    BucketName(String),
    /// The node's answer does not fit the request.
    #[error("unexpected answer: {0}")]
    Unexpected(String),
    /// The resolver cannot decode a stored value.
    #[error("a value cannot be decoded: {0}")]
    BadValue(String),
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

    /// The newest add_id that is refused, if the addition's is too old (T1): nothing has changed,
    /// and the addition may be made anew with a newer id, as [`Cart::add`](crate::Cart::add) does.
    pub fn floor(&self) -> Option<AddId> {
        match self {
            Self::Refused(Refusal::TooOld(floor)) => Some(*floor),
            Self::Refused(_)
            | Self::Unavailable { .. }
            | Self::Unknown(_)
            | Self::Unreachable(_)
            | Self::DamagedContext
            | Self::Forbidden
            | Self::BucketName(_)
            | Self::Unexpected(_)
            | Self::BadValue(_) => None,
        }
    }

    /// Whether it is certain that nothing has changed and nothing will.
    pub fn is_definite(&self) -> bool {
        match self {
            Self::Unknown(_) => false,
            Self::Refused(_)
            | Self::Unavailable { .. }
            | Self::Unreachable(_)
            | Self::DamagedContext
            | Self::Forbidden
            | Self::BucketName(_)
            | Self::Unexpected(_)
            | Self::BadValue(_) => true,
        }
    }
}
