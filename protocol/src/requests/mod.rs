//! The API between clients and replicas (paper §4.1).
//!
//! [`request`] defines operations, responses and refusals, and [`limits`] their bounds, which
//! `validate.rs` enforces. [`stall`] chooses the refusal of a node whose disk hangs.

pub mod limits;
pub mod request;
pub mod stall;
pub(crate) mod validate;

pub use validate::check_addition;
