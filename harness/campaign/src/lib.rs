//! Jepsen-style campaigns: one workload, one set of nemeses and one executor for real and simulated
//! clusters.
//!
//! The [`executor`] runs a [`workload`] through the [`cluster_api`] while it injects a seeded
//! [`schedule`] of [`fault`]s. It then heals the cluster, waits for the replicas to converge and
//! reads every cart, so that the checker can verify the recorded [`history`].
//!
//! `cartwheel-scenarios` runs campaigns on simulated nodes in virtual time, and `cartwheel-harness`
//! on real processes. Both leave the decisions about faults to the [`operator`].

pub mod audit;
pub mod cluster_api;
pub mod executor;
pub mod fault;
pub mod history;
pub mod operator;
pub mod progress;
pub mod schedule;
pub mod words;
pub mod workload;
