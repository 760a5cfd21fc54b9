//! Jepsen-style campaigns: one workload, one set of nemeses and one driver for real and simulated
//! clusters.
//!
//! The [`driver`] runs a [`workload`] through the [`cluster_api`] while it injects a seeded
//! [`schedule`] of [`fault`]s. It then heals the cluster, waits for the replicas to converge and
//! reads every cart, so that the checker can verify the recorded [`history`].
//!
//! [`simulate`] runs campaigns on simulated nodes in virtual time; `cartwheel-harness` runs them on
//! real processes. This crate depends on neither the node nor the client library, so its binary
//! rebuilds quickly after a change to the protocol:
//!
//! ```text
//! cargo run --release -p cartwheel-campaign -- --seeds 1..100
//! cargo run --release -p cartwheel-campaign --features mutants -- --mutant ack-before-sync
//! ```

pub mod cluster_api;
pub mod driver;
pub mod fault;
pub mod history;
pub mod progress;
pub mod schedule;
pub mod simulate;
pub mod workload;

pub use cartwheel_simulator::rng;
