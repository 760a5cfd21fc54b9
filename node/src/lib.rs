//! A Cartwheel node: drives the protocol core with sockets, threads and a disk.
//!
//! A client's put passes these files:
//! * `server/` takes it from the connection, and `service.rs` admits it;
//! * `router.rs` hands the request to the shard of its partition;
//! * `shard/` runs a step of the core and sends the copies to the other owners;
//! * [`committer`] makes the writes of all shards durable, through an [`engine`];
//! * `shard/` returns the tickets of durable steps to the core, which then replies.
//!
//! Beside the shards, `control/` runs membership, `throttle.rs` slows background work down while
//! requests are slow, `space.rs` watches the disk, and `memory.rs` counts the bytes that wait.
//! [`config`] has all options.

pub mod committer;
pub mod config;
mod control;
pub mod engine;
mod error;
mod load;
mod metrics;
mod node;
mod server;
mod shard;
mod startup;
mod store;
#[doc(hidden)]
pub mod sync;
mod system;
mod transport;

pub use axum::Router;
pub use config::{ClusterFile, ConfigError, NodeConfig};
pub use engine::EngineKind;
pub use error::NodeError;
pub use node::{EXIT_FAIL_STOP, ExitReason, Node, OnFailure, Options, run};
pub use server::http::{Routes, Site};
pub use store::{Records, Salvage, StoreError, StoreId, format_store, store_id};
