//! The API between clients and replicas (paper §4.1).
//!
//! [`request`] defines operations, responses and refusals, and `scan.rs` the pages of a scan.
//! `validate.rs` checks a request against its bucket and the [limits](crate::limits).

pub mod request;
pub(crate) mod scan;
pub(crate) mod validate;

pub use validate::check_addition;
