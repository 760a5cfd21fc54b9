//! A Cartwheel node: gives the core and its driver sockets, threads and a storage engine.
//!
//! A client's put takes this path:
//! 1. `server` reads it from the connection and applies admission control.
//! 2. `shard::Router` queues it for the shard that owns its partition.
//! 3. The shard runs one step of the core, and `transport` sends the write to the other replicas.
//! 4. The [`committer`] makes the writes of all shards durable in one commit of the [`engine`].
//! 5. The shard reports the commit to the core, which replies once W replicas have acknowledged.
//!
//! Outside of tests, a module imports only those listed below it:
//!
//! | module | purpose |
//! | --- | --- |
//! | `node` | [`Node`] and [`run`]: start and stop all parts in order; a gated node |
//! | `startup` | open the store, and run the driver's startup machine for it |
//! | `server` | the RPC server for peers and clients, and the HTTP port |
//! | `control` | the membership thread: gossip, failure detection, layout changes |
//! | `shard` | the threads that run the driver's shards, and their inboxes |
//! | `transport` | outgoing connections to peers |
//! | `error` | [`NodeError`] |
//! | `store` | the data directory: identity, metadata, quarantine, salvage |
//! | `load` | memory budget, disk reserve, throttling of background work |
//! | [`config`] | options, from flags and a file |
//! | [`committer`] | group commit |
//! | [`engine`] | fjall, sled and an in-memory engine |
//! | `metrics`, `sync`, `system` | Prometheus metrics, concurrency primitives, OS interfaces |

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

pub use self::metrics::{METRICS, MetricGroup};
pub use axum::Router;
pub use config::{ConfigError, NodeConfig};
pub use engine::EngineKind;
pub use error::NodeError;
pub use node::{
    EXIT_FAIL_STOP, EXPIRY_OVERDUE_INTERVALS, ExitReason, Expire, Node, OnFailure, Options, run,
};
pub use server::http::{Routes, Site};
#[doc(hidden)]
pub use store::{DataDir, Store, quarantine::open_checked};
pub use store::{Records, Salvage, StoreError, StoreId, format_store, set_aside_stores, store_id};
pub use system::{log, process::memory_bytes};

/// Whether the node is compiled with optimizations, as in every profile but `dev` and `test`.
pub const IS_OPTIMIZED: bool = !matches!(env!("NODE_OPT_LEVEL").as_bytes(), b"0");
