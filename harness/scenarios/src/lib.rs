//! Simulated campaigns: `cartwheel simulate` runs thousands of clusters, one for each seed.
//!
//! A seed determines a [`Scenario`]: the cluster, its network and disks, the clients and the fault
//! schedule. [`play()`] runs the ordinary campaign executor on a [`SimulatedCluster`] in virtual
//! time. A failing scenario is minimized by [`Shrinking`], described by [`explain()`] and saved as
//! JSON. Every eighth seed runs the `cas-register` workload instead of carts. Every third also runs
//! a deployment, whose machines start empty.
//!
//! This crate depends on neither the node nor the client library, so its binary rebuilds quickly
//! after a change to the protocol:
//!
//! ```text
//! cargo run --bin cartwheel-simulate -- --seeds 1..100
//! ```

mod args;
mod draw;
mod explain;
mod file;
mod judge;
mod mutants;
mod play;
mod scenario;
mod seeds;
mod shrink;
mod simulated_cluster;

use args::save_as;
pub use args::{SeedRange, SimulateArgs, run};
pub use draw::buckets::{BucketQuorums, RequestQuorums};
pub use draw::driver_limits::STORE_EVERY;
pub use explain::explain;
pub use judge::{monitors::Exercised, shares::Shares};
pub use mutants::{Kill, kill_all};
pub use play::{Failure, Kind, Played, play, play_recorded, play_watching, play_with_proposers};
pub use scenario::{ClientPlan, ClusterPlan, Fork, Scenario};
pub use seeds::{Batch, Seed, Summary, play_batch};
pub use shrink::{Shrinking, drop_parts};
pub use simulated_cluster::{Covered, Moments, Reaping, SimulatedCluster};

#[cfg(test)]
mod tests;
