//! Clusters of real processes, and the [`Cluster`] interface that they implement.

mod group;
mod log;
pub mod process;
mod quiet;
pub mod running;
pub mod third_party;

pub use cartwheel_campaign::cluster_api::*;
pub use quiet::wait_until_quiet;
