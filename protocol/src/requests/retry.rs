//! The client's retry policy: whether an operation ends after an attempt or moves to another node.
//!
//! The client library and the simulated client both use it, so simulated clusters test the
//! decisions that applications rely on. A register put is retried only if it is certain that no
//! node has started it (F1).

use alloc::string::String;
use core::{fmt, time::Duration};

use crate::request::{Refusal, Request, Response};

/// Minimum time that a client waits for a response before it sends a hedged request to the next
/// node.
pub const HEDGE_DELAY: Duration = Duration::from_millis(100);
/// Minimum time that a client waits beyond the request timeout, so that the node's *unavailable*
/// response can arrive.
pub const GRACE: Duration = Duration::from_millis(250);
/// The mean of the first pause of a [`Backoff`].
const MIN_BACKOFF: Duration = Duration::from_millis(5);
/// The mean of its longest pauses.
const MAX_BACKOFF: Duration = Duration::from_millis(200);

/// The state of one operation across its attempts at different nodes.
///
/// The `record_` methods return the operation's result if the attempt ends the operation.
#[derive(Debug)]
pub struct Outcome {
    is_read: bool,
    may_repeat: bool,
    /// Set once an attempt may have taken effect; no later refusal clears it.
    ambiguity: Option<Ambiguity>,
    last: Failure,
    disk_full_refusals: usize,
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

/// Exponential backoff with jitter, so that operations that failed together do not retry together.
#[derive(Debug, Default)]
pub struct Backoff {
    mean: Duration,
}

impl Backoff {
    /// Returns the next pause. `jitter`, from 0 to 1, selects from half to 1.5 times its mean.
    pub fn next_pause(&mut self, jitter: f64) -> Duration {
        self.mean = (self.mean * 2).clamp(MIN_BACKOFF, MAX_BACKOFF);
        self.mean.mul_f64(0.5 + jitter)
    }
}

impl Outcome {
    /// Starts an operation. With `single_node` it is never repeated on another node.
    pub fn new(request: &Request, single_node: bool) -> Self {
        Self {
            is_read: request.operation.is_read(),
            may_repeat: request.operation.is_repeatable() && !single_node,
            ambiguity: None,
            last: Failure::Unreachable("no node is known".into()),
            disk_full_refusals: 0,
        }
    }

    /// Records a node's response.
    pub fn record_response(&mut self, response: Response) -> Option<Result<Response, Failure>> {
        let Response::Refused(refusal) = response else { return Some(Ok(response)) };
        if let Refusal::Unavailable { have, need } = refusal {
            let ambiguity = Ambiguity::Unavailable { have, need };
            return self.record_ambiguity(ambiguity, Failure::Unavailable { have, need });
        }
        // A last attempt may be shed for lack of time, which must not hide why the others failed.
        if refusal != Refusal::Overloaded || matches!(self.last, Failure::Unreachable(_)) {
            self.last = Failure::Refused(refusal);
        }
        self.disk_full_refusals += usize::from(refusal == Refusal::DiskFull);
        (!refusal.is_node_specific()).then(|| Err(self.give_up()))
    }

    /// Records that the request was not sent. Another node may always be tried.
    pub fn record_not_sent(&mut self, why: String) -> Option<Result<Response, Failure>> {
        if self.last != Failure::Refused(Refusal::Overloaded) {
            self.last = Failure::Unreachable(why);
        }
        None
    }

    /// Records that the request was sent but got no response. A write may still take effect.
    pub fn record_silence(&mut self, why: String) -> Option<Result<Response, Failure>> {
        self.record_ambiguity(Ambiguity::Silence(why.clone()), Failure::Unreachable(why))
    }

    /// Returns whether the operation is read-only.
    pub fn is_read(&self) -> bool {
        self.is_read
    }

    /// Returns whether the request may be sent to another node while an attempt's outcome is
    /// unknown.
    pub fn may_repeat(&self) -> bool {
        self.may_repeat
    }

    /// Returns how many attempts were refused for lack of disk space.
    pub fn disk_full_refusals(&self) -> usize {
        self.disk_full_refusals
    }

    /// Returns why an attempt so far may have taken effect, if one may have.
    pub fn ambiguity(&self) -> Option<Ambiguity> {
        self.ambiguity.clone()
    }

    /// Returns the failure to report when no attempt has succeeded.
    pub fn give_up(&self) -> Failure {
        self.ambiguity().map_or_else(|| self.last.clone(), Failure::Unknown)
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
        (!self.may_repeat).then(|| Err(self.give_up()))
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
