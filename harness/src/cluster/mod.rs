//! Clusters of real processes, which implement [`cartwheel_campaign::cluster_api::Cluster`].

mod exit;
mod group;
mod log;
pub mod process;
mod quiet;
pub mod running;
pub mod third_party;

pub use exit::UnexpectedExit;
pub use quiet::wait_until_quiet;
