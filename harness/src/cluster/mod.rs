//! Clusters of real processes, and the [`Cluster`] interface that they implement.

pub mod process;

pub use cartwheel_campaign::cluster::*;
