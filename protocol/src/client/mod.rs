//! The client's side of the protocol, which the client library and the simulator share.
//!
//! [`cart`] turns a read into the lines that a shopper sees. [`retry`] decides when and where to
//! send a request again, and [`Coordinators`] orders the nodes by their measured latency.

pub mod cart;
mod coordinators;
pub mod retry;

pub use coordinators::Coordinators;
