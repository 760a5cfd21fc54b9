//! The wire protocol between clients and nodes, and between nodes.
//!
//! A node listens on one address. Each connection starts with a [`handshake`] that identifies the
//! dialler as a *peer*, which sends one-way batches of protocol messages, or as a *client*, which
//! makes request/response calls. Both use the tarpc services in [`service`], over length-prefixed,
//! versioned postcard frames ([`codec`]). With mutual TLS, the certificate determines what the
//! dialler may do ([`tls`]).
//!
//! This crate contains only what both sides share. The client is `cartwheel-client`; the server and
//! the peer transport are in `cartwheel-node`.

pub mod codec;
pub mod connect;
pub mod copies;
mod directory;
pub mod error_code;
pub mod gate;
pub mod handshake;
pub mod http_route;
pub mod ids;
pub mod members;
pub mod names;
pub mod pool;
pub mod ports;
pub mod reaping;
pub mod reload;
pub mod service;
pub mod stream;
pub mod tls;

/// A log filter directive that disables tarpc's per-call spans, which cost about as much as the
/// calls, and its warning at every closed connection.
pub const TARPC_LOG_FILTER: &str = "tarpc=error";
