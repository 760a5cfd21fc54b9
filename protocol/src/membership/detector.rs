//! Failure detection: tracks which peers this node suspects to be down (paper §4.8.3).
//!
//! Suspicion is local and never gossiped. It guides the choice of fallbacks and of the layout
//! changes to propose, but safety never depends on it. A suspected peer still receives writes and
//! gossip. Direct observations override gossiped heartbeats: a peer that this node cannot reach is
//! suspected even if other nodes can reach it.

use alloc::{collections::BTreeMap, vec::Vec};
use core::fmt;

use crate::id::NodeId;

/// A direct observation of a peer, from this node's own requests and connections.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Evidence {
    /// The peer responded to gossip, or to a request while it was suspected.
    Responded(NodeId),
    /// A request to the peer timed out.
    Silent(NodeId),
    /// The connection to the peer was closed or refused, which counts as an immediate timeout.
    Closed(NodeId),
    /// A connection to the peer completed its handshake.
    Opened(NodeId),
}

/// The cause of a suspicion. A direct response clears either cause; a gossiped heartbeat clears
/// only `Heartbeat`.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
enum Cause {
    /// The peer's heartbeat did not advance.
    Heartbeat,
    /// A request to the peer timed out, or its connection was closed.
    Silence,
}

/// A change in whether a peer is suspected.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct SuspicionChange {
    pub(crate) node: NodeId,
    pub(crate) suspected: bool,
}

/// A node's failure detector, shared by its shards.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Detector(BTreeMap<NodeId, Cause>);

impl Detector {
    /// Records a direct observation. Returns the peer's suspicion state if it changed.
    pub(crate) fn observe(&mut self, evidence: Evidence) -> Option<SuspicionChange> {
        match evidence {
            Evidence::Silent(node) | Evidence::Closed(node) => {
                let before = self.0.insert(node, Cause::Silence);
                before.is_none().then_some(SuspicionChange { node, suspected: true })
            }
            Evidence::Responded(node) | Evidence::Opened(node) => {
                self.0.remove(&node).map(|_| SuspicionChange { node, suspected: false })
            }
        }
    }

    /// Records that a peer's heartbeat has advanced or has timed out. Returns the peer's suspicion
    /// state if it changed.
    pub(crate) fn observe_heartbeat(
        &mut self,
        node: NodeId,
        advances: bool,
    ) -> Option<SuspicionChange> {
        match self.0.get(&node) {
            None if !advances => {
                self.0.insert(node, Cause::Heartbeat);
                Some(SuspicionChange { node, suspected: true })
            }
            Some(Cause::Heartbeat) if advances => {
                self.0.remove(&node);
                Some(SuspicionChange { node, suspected: false })
            }
            None | Some(_) => None,
        }
    }

    pub(crate) fn suspects(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// The peers that are suspected now, sorted.
    pub(crate) fn suspected(&self) -> Vec<NodeId> {
        self.0.keys().copied().collect()
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Responded(node) => write!(f, "{node} answered"),
            Self::Silent(node) => write!(f, "{node} silent"),
            Self::Closed(node) => write!(f, "{node} closed"),
            Self::Opened(node) => write!(f, "{node} opened"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn changed_to(suspected: bool) -> Option<SuspicionChange> {
        Some(SuspicionChange { node: PEER, suspected })
    }

    #[test]
    fn gossiped_heartbeat_does_not_clear_a_direct_suspicion() {
        let mut detector = Detector::default();
        assert_eq!(detector.observe(Evidence::Closed(PEER)), changed_to(true));
        assert_eq!(detector.observe_heartbeat(PEER, true), None);
        assert!(detector.suspects(PEER));
        assert_eq!(detector.observe(Evidence::Opened(PEER)), changed_to(false));
    }

    #[test]
    fn heartbeat_suspicion_is_cleared_by_a_heartbeat_or_response() {
        let mut detector = Detector::default();
        assert_eq!(detector.observe_heartbeat(PEER, false), changed_to(true));
        assert_eq!(detector.observe_heartbeat(PEER, false), None);
        assert_eq!(detector.observe_heartbeat(PEER, true), changed_to(false));
        detector.observe_heartbeat(PEER, false);
        assert_eq!(detector.observe(Evidence::Opened(PEER)), changed_to(false));
        assert_eq!(detector.suspected(), []);
    }
}
