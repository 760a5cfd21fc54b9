//! Requests: what clients ask, and how a node coordinates or forwards it (paper §4.5 and §4.6).

pub mod limits;
pub mod request;
pub mod retry;

pub(crate) mod coordinate;
pub(crate) mod forward;
pub(crate) mod get;
pub(crate) mod in_flight;
pub(crate) mod put;
pub(crate) mod reply_to;
pub(crate) mod sizes;
pub(crate) mod validate;
