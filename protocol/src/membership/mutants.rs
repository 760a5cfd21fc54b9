//! Mutants of membership that need more than one line.

use crate::membership::roster::{News, Row};

impl Row {
    /// `gossip-overwrites-newer`: a row from gossip replaces the one that the node has.
    pub(super) fn overwrite(&mut self, other: &Self) -> News {
        let before = core::mem::replace(self, other.clone());
        let heartbeat = before.heartbeat != self.heartbeat;
        News { heartbeat, label: before.label != self.label }
    }
}
