//! The client's retry loop: which node an operation asks next, when, and what its caller is told
//! (rules O3 and F1).
//!
//! [`Attempts`] is the state machine of one operation. The client library and the simulated client
//! both drive it: they send what it asks for, sleep until the time that it names, and report how
//! each attempt ended. What a client knows of the nodes is behind [`Routing`].
//!
//! Reads and cart operations are idempotent, so they are *hedged*: when a node is slow, the request
//! is also sent to the next one, and the first response wins. No hedge is sent while a response is
//! arriving, because two large responses would share the link. A register write is sent to one node
//! at a time, and fails over only if it definitely was not started (F1).
//!
//! The first hedge goes out *early* if a response takes four times as long as usual, long before
//! its node counts as failed. A paused node thus costs a caller about 10 ms.
//!
//! Hedges and retries draw on the client's [`RetryBudget`]. An operation that finds it empty backs
//! off, and so does one that has asked every node. If it was refused for overload and many such
//! operations wait already, it fails instead (O3).
//!
//! While an owner is overloaded, an operation asks no other nodes than owners: they would forward a
//! hot key past the owners' queues, or store hints for it. An owner whose disk has
//! [stalled](crate::queue::stall) counts as down instead.

mod attempts;
mod budget;
mod outcome;
mod routing;
#[cfg(test)]
mod tests;

pub use self::{
    attempts::{Attempt, AttemptId, Attempts, GRACE, HEDGE_DELAY, Next, Policy, Reply},
    budget::{MAX_TOKENS, RetryBudget},
    outcome::{Ambiguity, Failure},
    routing::{Candidate, DIRECTORY_MAX_AGE, Expected, FAILURE_PENALTY, Routing},
};
