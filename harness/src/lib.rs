//! Workloads, nemeses, schedules and campaigns against live clusters.
//!
//! A [`campaign`] has clients work on a [`cluster`] ([`workload`]), disturbs it by a seeded
//! [`schedule`] of [`fault`]s, heals it, waits for quiet, reads everything, and has the checker
//! judge the history. The nodes are real processes, and the links between them run through a faulty
//! [`proxy`].

pub mod bench;
pub mod campaign;
pub mod cluster;
pub mod dev;
pub mod fault;
pub mod history;
mod http;
mod options;
pub mod progress;
pub mod proxy;
pub mod report;
pub mod runtime;
pub mod schedule;
pub mod simulate;
mod temporary;
pub mod workload;

pub use cartwheel_simulator::rng;
