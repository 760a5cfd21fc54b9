//! Reachability: whether this run of the node has reached a peer, and a peer has reached it at its
//! advertised address (rule I7).
//!
//! An incoming connection does not prove that, because peers keep dialling the previous run's
//! address until they learn the new one. A gossip digest with this run's row proves both: only this
//! node can have sent the row out, and a peer that has the row dials the address in it (rule I2).

use std::collections::VecDeque;

use cartwheel_protocol::membership::RowDigest;

/// Number of versions of the own row that are recognized. Every view bump makes a new one.
const MAX_VERSIONS: usize = 64;

/// Evidence that this run is reachable. It is never withdrawn, or a network partition would take
/// nodes that still accept writes out of their load balancer.
#[derive(Default)]
pub(super) struct Reachability {
    is_confirmed: bool,
    /// The hashes of the latest versions of the own row, newest first.
    versions: VecDeque<u64>,
}

impl Reachability {
    pub(super) fn confirm(&mut self) {
        self.is_confirmed = true;
    }

    /// Compares a peer's copy of this node's row with the current and recent versions of `own`.
    pub(super) fn observe(&mut self, own: RowDigest, at_peer: RowDigest) {
        if !self.versions.contains(&own.rest) {
            self.versions.push_front(own.rest);
            self.versions.truncate(MAX_VERSIONS);
        }
        self.is_confirmed |= self.versions.contains(&at_peer.rest);
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{id::NodeId, membership::Row, view::ViewId};

    use super::*;

    #[test]
    fn only_a_row_of_this_run_confirms_even_if_its_view_is_stale() {
        let previous_run = Row::new(NodeId(1), "n1".into(), "host:1".into());
        let mut own = previous_run.clone();
        own.run.start += 1;
        let mut reachability = Reachability::default();
        reachability.observe(own.digest(), previous_run.digest());
        assert!(!reachability.is_confirmed());

        let sent = own.digest();
        own.view = Some(ViewId::of_layout(2));
        reachability.observe(own.digest(), sent);
        reachability.observe(own.digest(), previous_run.digest());
        assert!(reachability.is_confirmed());
    }
}
