//! Incarnations: what a node announces and verifies in handshakes, in order to detect rolled-back
//! and duplicated stores (rule I3).

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cartwheel_protocol::{
    format,
    id::NodeId,
    membership::{IncarnationHistory, LastSeenIncarnation, LastSeenIncarnations, Run},
};
use parking_lot::RwLock;

use crate::{commit::Write, engine::checksum};

/// Key of the last seen incarnations of other nodes in the engine.
pub const PEER_INCARNATIONS: &[u8] = &[3];

/// This node's incarnation history, and the last seen incarnation of each peer. The threads
/// that run handshakes share it with the control thread.
#[derive(Debug, Default)]
pub struct Incarnations {
    /// The incarnations of this node's store, including the current one.
    past: IncarnationHistory,
    /// The durable commit count that is announced to peers.
    commits: AtomicU64,
    known: RwLock<LastSeenIncarnations>,
}

impl Incarnations {
    /// Creates those of a starting process, whose incarnation is the last of `past`.
    pub fn new(past: IncarnationHistory, known: LastSeenIncarnations) -> Self {
        let commits = AtomicU64::new(past.last().commits);
        Self { past, commits, known: RwLock::new(known) }
    }

    /// Returns the store's incarnation history with the current commit count.
    pub fn history(&self) -> IncarnationHistory {
        self.past.with_commits(self.commits.load(Ordering::Relaxed))
    }

    /// Returns whether the store's history now includes `known` and all of its commits.
    pub fn holds(&self, known: &Run) -> bool {
        self.history().holds(known)
    }

    /// Updates the durable commit count. Must be called before the count is gossiped.
    pub fn set_commits(&self, commits: u64) {
        self.commits.fetch_max(commits, Ordering::Relaxed);
    }

    /// Returns the last seen incarnation of a peer.
    pub fn last(&self, node: NodeId) -> Option<LastSeenIncarnation> {
        self.known.read().last(node).cloned()
    }

    /// Returns the last seen incarnations of all peers.
    pub fn known(&self) -> Vec<LastSeenIncarnation> {
        self.known.read().iter().cloned().collect()
    }

    /// Records incarnations learned from gossip.
    pub(super) fn learn(&self, gossiped: impl Iterator<Item = LastSeenIncarnation>) {
        let mut known = self.known.write();
        gossiped.for_each(|last_seen| known.learn(last_seen));
    }

    /// Records the incarnation of a connecting peer.
    ///
    /// # Errors
    /// Fails with the last seen incarnation if the peer's history lacks it.
    pub fn admit(
        &self,
        node: NodeId,
        address: &str,
        past: &IncarnationHistory,
    ) -> Result<(), LastSeenIncarnation> {
        self.known.write().take(node, address, past)
    }

    /// Returns whether a newer incarnation of `node` has been seen.
    pub fn is_outdated(&self, node: NodeId, run: &Run) -> bool {
        self.known.read().is_outdated(node, run)
    }
}

impl Clone for Incarnations {
    fn clone(&self) -> Self {
        Self {
            past: self.past.clone(),
            commits: AtomicU64::new(self.commits.load(Ordering::Relaxed)),
            known: RwLock::new(self.known.read().clone()),
        }
    }
}

/// Returns the write that persists the last seen incarnations of other nodes.
pub fn write_peer_incarnations(known: &[LastSeenIncarnation]) -> Write {
    let sealed = checksum::seal_owned(PEER_INCARNATIONS, format::encode_incarnations(known));
    Write::new(Bytes::from_static(PEER_INCARNATIONS), Some(sealed))
}
