//! Clusters of real processes, and the [`Cluster`] interface that they implement.

mod log;
pub mod process;
pub mod running;
pub mod target;

pub use cartwheel_campaign::cluster::*;
