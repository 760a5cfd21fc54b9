//! Clusters of real processes, which implement [`cartwheel_campaign::cluster_api::Cluster`].

mod group;
mod log;
pub mod process;
mod quiet;
pub mod running;
pub mod third_party;

pub use quiet::wait_until_quiet;
