//! The test harness for real nodes: fault-injection campaigns, benchmarks and development clusters.
//!
//! A [`cluster`] is a set of `cartwheel serve` processes on this machine, and the links between
//! them pass through a fault-injecting [proxy](cartwheel_traffic::proxy). The [`runner`] runs the
//! workloads, nemeses and executor of [`cartwheel_campaign`] against it, as Jepsen would, and
//! writes a [report](cartwheel_report). [`mod@bench`] measures such a cluster, and [`dev`] keeps
//! one running for interactive use.
//!
//! `runner` uses `cluster` and the reports, which know neither it nor each other.

pub mod bench;
pub mod cluster;
pub mod dev;
mod options;
mod orphans;
pub mod pinned;
pub mod runner;
pub mod runtime;
mod stall;
