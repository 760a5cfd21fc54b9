//! Mutants of membership that need more than one line.

use crate::membership::roster::{Row, RowChanges};

impl Row {
    /// `gossip-overwrites-newer`: a row from gossip replaces the one that the node has.
    pub(super) fn overwrite(&mut self, other: &Self) -> RowChanges {
        let before = core::mem::replace(self, other.clone());
        let heartbeat = before.heartbeat != self.heartbeat;
        RowChanges { heartbeat, label: before.label != self.label }
    }
}
