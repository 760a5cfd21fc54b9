//! Simulated campaigns: thousands of clusters from thousands of seeds.
//!
//! A seed stands for a [`Scenario`]: a cluster with its network and disks, clients, and faults. It
//! is [played](play) by the campaign's own code in virtual time. A scenario that fails is
//! [shrunk](Shrinking) and [told](tell).

mod args;
mod bench;
mod cluster;
mod draw;
mod explain;
mod mutants;
mod play;
mod scenario;
mod seeds;
mod shrink;
mod subject;
mod targeted;

use args::save_as;
pub use args::{SeedRange, SimulateArgs, run};
pub use cluster::{Covered, Moments, Reaping, SimulatedCluster};
pub use explain::explain;
pub use mutants::{Kill, kill_all};
pub use play::{Failure, Kind, Played, play, play_watching};
pub use scenario::{ClientPlan, ClusterPlan, Fork, Scenario};
pub use seeds::{Batch, Seed, Summary, play_batch};
pub use shrink::Shrinking;

#[cfg(test)]
mod tests;
