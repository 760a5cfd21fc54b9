//! Client requests: validation, coordination and forwarding (paper §4.5 and §4.6).
//!
//! [`request`] defines the API and [`limits`] its bounds. A node validates a request
//! (`validate.rs`) and either forwards it to an owner (`forward.rs`) or coordinates it. The
//! coordinator applies a write to its own replica (`coordinate.rs`) and tracks the request
//! (`in_flight/`) until the read or write quorum is reached (`quorum/`). [`retry`] is the
//! client's retry loop, and [`stall`] lets it avoid a node whose disk hangs. [`availability`]
//! predicts which quorums a node misses while it cannot reach some peers.

pub mod availability;
pub mod limits;
pub mod request;
pub mod retry;
pub mod stall;

pub(crate) mod coordinate;
pub(crate) mod forward;
pub(crate) mod in_flight;
mod owners;
pub(crate) mod quorum;
pub(crate) mod reply_to;
pub(crate) mod sizes;
pub(crate) mod validate;

pub use validate::check_addition;
