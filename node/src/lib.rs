//! A Cartwheel node: drives the protocol core with sockets, threads and a disk.
//!
//! A client's put passes these files:
//! * `server/` takes it from the connection, and `service.rs` admits it;
//! * `router.rs` hands the request to the shard of its partition;
//! * `shard/` runs a step of the core and sends the copies to the other owners;
//! * [`committer`] makes the writes of all shards durable, through an [`engine`];
//! * `shard/` returns the tickets of durable steps to the core, which then replies.
//!
//! Beside the shards, `control/` runs membership, `pace.rs` slows background work down while
//! requests are slow, `space.rs` watches the disk, and `memory.rs` counts the bytes that wait.
//! [`config`] has all options.

#[doc(hidden)]
pub mod bell;
mod claim;
mod clock;
pub mod committer;
pub mod config;
mod control;
mod diary;
mod doors;
#[doc(hidden)]
pub mod drain;
mod durable;
pub mod engine;
mod error;
#[doc(hidden)]
pub mod gate;
mod http;
mod identity;
mod isolation;
mod kept_trees;
mod local;
mod memory;
mod metrics;
mod node;
mod outbound;
mod pace;
mod prepare;
mod process;
mod quarantine;
mod reply;
mod router;
mod run;
mod runs;
mod salvage;
mod server;
mod service;
mod shard;
mod shards;
mod space;
mod store;
mod succession;
mod sync;
mod transport;
mod waiting;

pub use axum::Router;
pub use config::{ClusterFile, ConfigError, EngineKind, NodeConfig};
pub use error::NodeError;
pub use node::{EXIT_FAIL_STOP, Node, OnFailure, Options, Routes, Site};
pub use run::{ExitReason, run};
pub use salvage::{Records, Salvage};
pub use store::{StoreError, StoreId, format_store, store_id};
