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

use cartwheel_protocol::{Effect, membership::MemberEffect};
pub use members::Members;
pub use replicas::{Flight, NodeEffect, Replicas};
pub use setup::Setup;

use super::Cluster;

/// A fixture's hook into the nodes. It sees every [`Signal`], and takes those that its test plays.
#[derive(Clone, Debug)]
pub(super) struct Hook {
    takes: fn(&Signal) -> bool,
    /// The signals that the fixture has yet to collect, with their hosts.
    seen: Vec<(usize, Signal)>,
}

/// What one part of a node passes to another.
#[derive(Clone, Debug)]
pub(super) enum Signal {
    Effect(Effect),
    MemberEffect(MemberEffect),
    /// An event for a shard from the rest of its node, such as a view.
    ShardEvent,
}

impl Cluster {
    /// Shows a signal to the hook, if there is one. Returns whether the node may act on it.
    pub(super) fn passes_hook(&mut self, host: usize, signal: impl FnOnce() -> Signal) -> bool {
        let Some(hook) = &mut self.hook else { return true };
        let signal = signal();
        let is_taken = (hook.takes)(&signal);
        hook.seen.push((host, signal));
        !is_taken
    }

    /// Installs a fixture's hook. With a mutant, claims and persisted state are no longer checked,
    /// so that its test can show the resulting harm, such as a lost write.
    fn hooked(mut self, takes: fn(&Signal) -> bool) -> Self {
        self.hook = Some(Hook { takes, seen: Vec::new() });
        self.ghost.skips_claims = self.settings.mutant.is_some();
        self
    }

    fn take_signals(&mut self) -> Vec<(usize, Signal)> {
        std::mem::take(&mut self.hook.as_mut().expect("a fixture has a hook").seen)
    }
}

/// The host of a node.
fn host(node: u64) -> usize {
    node as usize - 1
}
