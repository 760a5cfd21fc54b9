//! Outcomes: whether an operation ends after an attempt, and whether its failure is definite.
//!
//! A register put is retried only if it is certain that no node has started it (F1).

use alloc::string::String;
use core::fmt;

use super::{Policy, Reply};
use crate::request::{Refusal, Request, Response};

/// The result of one operation so far, across its attempts at different nodes.
#[derive(Debug)]
pub(super) struct Outcome {
    is_read: bool,
    may_repeat: bool,
    /// Set once an attempt may have taken effect; no later refusal clears it.
    ambiguity: Option<Ambiguity>,
    last: Failure,
}

/// Why an operation failed, or is not known to have succeeded.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Failure {
    /// A node refused the operation, which has no effect.
    Refused(Refusal),
    /// Too few replicas responded to a read in time.
    Unavailable {
        /// The number of responses.
        have: u8,
        /// The quorum.
        need: u8,
    },
    /// The write may or may not take effect.
    Unknown(Ambiguity),
    /// No node could be reached, or none responded to a read. The operation has no effect.
    Unreachable(String),
}

/// Why the outcome of a write is unknown.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Ambiguity {
    /// Too few replicas acknowledged the write in time. Those that stored it keep it.
    Unavailable {
        /// The number of acknowledgements.
        have: u8,
        /// The quorum.
        need: u8,
    },
    /// The write was sent, but no response arrived.
    Silence(String),
}

impl Outcome {
    pub(super) fn new(request: &Request, policy: Policy) -> Self {
        let is_repeatable = request.operation.is_repeatable();
        mutant!(ClientRepeatsPut, let is_repeatable = true);
        Self {
            is_read: request.operation.is_read(),
            may_repeat: is_repeatable && !policy.is_single,
            ambiguity: None,
            last: Failure::Unreachable("no node is known".into()),
        }
    }

    /// Records the end of an attempt, and returns the operation's result if that ends it too.
    pub(super) fn record(&mut self, reply: Reply) -> Option<Result<Response, Failure>> {
        match reply {
            Reply::Answered(Response::Refused(refusal)) | Reply::Rejected(refusal) => {
                self.record_refusal(refusal)
            }
            Reply::Answered(response) => Some(Ok(response)),
            Reply::NotSent(why) => {
                if !matches!(self.last, Failure::Refused(refusal) if refusal.is_overload()) {
                    self.last = Failure::Unreachable(why);
                }
                None
            }
            Reply::Silent(why) => {
                mutant!(ClientTimeoutIsDefinite, return mutants::forget_silence(self, why));
                self.record_ambiguity(Ambiguity::Silence(why.clone()), Failure::Unreachable(why))
            }
        }
    }

    /// Returns whether the request may be sent to another node while an attempt's outcome is
    /// unknown.
    pub(super) fn may_repeat(&self) -> bool {
        self.may_repeat
    }

    /// Returns why an attempt so far may have taken effect, if one may have.
    pub(super) fn ambiguity(&self) -> Option<Ambiguity> {
        self.ambiguity.clone()
    }

    /// Returns the failure to report when no attempt has succeeded.
    pub(super) fn failure(&self) -> Failure {
        self.ambiguity().map_or_else(|| self.last.clone(), Failure::Unknown)
    }

    fn record_refusal(&mut self, refusal: Refusal) -> Option<Result<Response, Failure>> {
        if let Refusal::Unavailable { have, need } = refusal {
            let ambiguity = Ambiguity::Unavailable { have, need };
            return self.record_ambiguity(ambiguity, Failure::Unavailable { have, need });
        }
        // A last attempt may be shed for lack of time, which must not hide why the others failed.
        if !refusal.is_overload() || matches!(self.last, Failure::Unreachable(_)) {
            self.last = Failure::Refused(refusal);
        }
        (!refusal.is_node_specific()).then(|| Err(self.failure()))
    }

    fn record_ambiguity(
        &mut self,
        ambiguity: Ambiguity,
        if_read: Failure,
    ) -> Option<Result<Response, Failure>> {
        if !self.is_read {
            self.ambiguity = Some(ambiguity);
        }
        self.last = if_read;
        (!self.may_repeat).then(|| Err(self.failure()))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => write!(f, "refused: {refusal}"),
            Self::Unavailable { have, need } => {
                write!(f, "unavailable: {have} of {need} answered in time")
            }
            Self::Unknown(ambiguity) => write!(f, "outcome unknown: {ambiguity}"),
            Self::Unreachable(why) => write!(f, "no node could be reached: {why}"),
        }
    }
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable { have, need } => write!(f, "{have} of {need} acknowledged in time"),
            Self::Silence(why) => write!(f, "no answer: {why}"),
        }
    }
}

impl core::error::Error for Ambiguity {}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `client-timeout-is-definite`: records a silent attempt as if it could not have taken effect.
    pub(super) fn forget_silence(
        outcome: &mut Outcome,
        why: String,
    ) -> Option<Result<Response, Failure>> {
        outcome.last = Failure::Unreachable(why);
        (!outcome.may_repeat).then(|| Err(outcome.failure()))
    }
}
