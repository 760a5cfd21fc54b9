//! Suspicions as operators see them: counts false positives, and tells brief from lasting ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Instant,
};

use cartwheel_protocol::id::NodeId;
use metrics::{Counter, Gauge, counter, gauge};

use crate::transport::LASTING;

/// Counts suspicions. A suspicion is *false* if it is withdrawn and the connection stayed open
/// throughout: the peer was alive, but briefly slow, paused or unreachable. If the connection was
/// lost, the peer may really have failed.
pub(super) struct Suspicions {
    /// Disconnected peers.
    lost: BTreeSet<NodeId>,
    /// Suspected peers whose connection has stayed open since the suspicion began, and that time.
    unproven: BTreeMap<NodeId, Instant>,
    all: Counter,
    wrong: Counter,
    now: Gauge,
}

impl Suspicions {
    pub(super) fn new() -> Self {
        Self {
            lost: BTreeSet::new(),
            unproven: BTreeMap::new(),
            all: counter!("cartwheel_suspicions_total"),
            wrong: counter!("cartwheel_false_suspicions_total"),
            now: gauge!("cartwheel_suspected"),
        }
    }

    /// Records that a connection opened or closed. Must be called before the failure detector sees
    /// the event.
    pub(super) fn connection(&mut self, node: NodeId, is_open: bool) {
        if is_open {
            self.lost.remove(&node);
        } else {
            self.lost.insert(node);
            self.unproven.remove(&node);
        }
    }

    /// Returns whether the last event of a peer's connection was its loss.
    pub(super) fn is_disconnected(&self, node: NodeId) -> bool {
        self.lost.contains(&node)
    }

    /// Records the start or end of a suspicion. Returns true if a false suspicion ended.
    pub(super) fn changed(&mut self, node: NodeId, suspected: bool) -> bool {
        if suspected {
            self.all.increment(1);
            if !self.lost.contains(&node) {
                self.unproven.insert(node, Instant::now());
            }
            return false;
        }
        let was_wrong = self.unproven.remove(&node).is_some();
        self.wrong.increment(u64::from(was_wrong));
        was_wrong
    }

    /// Returns whether a suspected peer is still connected, and may just be slow for a moment.
    pub(super) fn is_brief(&self, node: NodeId, now: Instant) -> bool {
        self.unproven.get(&node).is_some_and(|since| now < *since + LASTING)
    }

    /// Sets the number of peers that are suspected now.
    pub(super) fn count(&self, suspected: usize) {
        self.now.set(suspected as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    #[test]
    fn suspicion_is_brief_until_it_lasts_or_the_connection_is_lost() {
        let before = Instant::now();
        let mut suspicions = Suspicions::new();
        suspicions.changed(PEER, true);
        assert!(suspicions.is_brief(PEER, before));
        assert!(!suspicions.is_brief(PEER, Instant::now() + LASTING));
        suspicions.connection(PEER, false);
        assert!(!suspicions.is_brief(PEER, before));
    }

    #[test]
    fn suspicion_is_false_only_if_the_connection_stayed_open() {
        let mut suspicions = Suspicions::new();
        assert!(!suspicions.changed(PEER, true));
        assert!(suspicions.changed(PEER, false), "it was there all the time");

        suspicions.connection(PEER, false);
        suspicions.changed(PEER, true);
        suspicions.connection(PEER, true);
        assert!(!suspicions.changed(PEER, false), "its connection was lost before");

        suspicions.changed(PEER, true);
        suspicions.connection(PEER, false);
        suspicions.connection(PEER, true);
        assert!(!suspicions.changed(PEER, false), "its connection was lost meanwhile");
    }
}
