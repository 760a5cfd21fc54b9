//! Scripted clusters: test fixtures that run one half of every node while the test plays the other.
//!
//! [`Replicas`] runs the shards and lets the test install views. [`Members`] runs the membership
//! state machines with stub shards. Both use the hosts, disks, links and effect handling of
//! [`Cluster`]. Nodes are numbered from one: n1 runs on the first host.
//!
//! To run a mutant, a test [enables](cartwheel_protocol::mutants::enable) it for as long as the
//! cluster exists.

pub mod members;
mod replicas;
pub mod requests;
mod setup;

use cartwheel_protocol::membership::MemberEffect;
pub use members::Members;
pub use replicas::{Flight, NodeEffect, Replicas};
pub use setup::Setup;

use super::Cluster;

/// Which state machines of each node run. The partial modes buffer their effects for the script.
#[derive(Clone, Debug)]
pub(super) enum Part {
    Whole,
    Shards {
        seen: Vec<NodeEffect>,
        /// Whether messages and timers go through the event queue, instead of the script.
        is_timed: bool,
    },
    Membership(Vec<(usize, MemberEffect)>),
}

impl Cluster {
    /// Whether claims and persisted state are checked. Scripted mutants skip these checks, so that
    /// their tests can show the resulting harm, such as a lost write.
    pub(super) fn checks_claims(&self) -> bool {
        matches!(self.part, Part::Whole) || self.settings.mutant.is_none()
    }
}

/// The host of a node.
fn host(node: u64) -> usize {
    node as usize - 1
}
