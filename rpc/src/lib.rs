//! The wire between clients and nodes, and between nodes: handshake, frames, services, values.
//!
//! A node has one address. Whoever connects says first what it is ([`handshake`]): a *peer*, which
//! then sends batches of messages one way, or a *client*, which then makes requests and gets
//! responses ([`service`]). Frames are bounded, begin with the number of their format and carry
//! postcard ([`codec`]). All of it may lie
//! within TLS, and then certificates say who may do what ([`tls`]).
//!
//! This crate has neither a client nor a server: the client library is `cartwheel-client`, and the
//! server and the transport between peers belong to `cartwheel-node`.

pub mod codec;
pub mod connect;
pub mod copies;
pub mod handshake;
pub mod ids;
pub mod members;
pub mod reaping;
pub mod service;
pub mod stream;
pub mod tls;

/// The directive for a log filter that turns tarpc's spans off: they cost about as much as the
/// calls.
pub const TARPC_LOG_FILTER: &str = "tarpc=warn";
