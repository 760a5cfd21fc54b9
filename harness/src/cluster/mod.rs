//! Clusters of real processes, and the [`Cluster`] interface that they implement.

mod log;
pub mod process;
pub mod running;
pub mod third_party;

pub use cartwheel_campaign::cluster::*;
