//! Clusters of real processes. All but the gated ones implement
//! [`cartwheel_campaign::cluster_api::Cluster`].

mod exit;
pub(crate) mod gated;
mod group;
mod log;
pub mod process;
mod quiet;
pub mod running;
pub mod third_party;

pub use exit::UnexpectedExit;
pub use quiet::wait_until_quiet;
