//! Quorum counts: a coordinator counts only nodes that have stored the write (rules D1, Q1).
//!
//! The durability check allows for lost disks, so it misses an inflated count while any disk is
//! lost. This check makes no such allowance: it counts every node that has ever stored the write.

use cartwheel_protocol::{id::NodeId, record::Stored, request::Response};

use super::{Invoked, Ledger, Violation, differing, entries, id_of};
use crate::Property;

impl Ledger {
    /// Records `node` as a holder of the entries that a step added to a record.
    pub fn held(&mut self, node: NodeId, before: &Stored, after: &Stored) {
        let [_, added] = differing(entries(before), entries(after));
        for (_, entry) in added {
            let holders = self.holders.entry(id_of(entry)).or_default();
            if !holders.contains(&node) {
                holders.push(node);
            }
        }
    }

    /// Returns whether any node has ever stored the entry.
    pub fn was_stored(&self, entry: u128) -> bool {
        self.holders.contains_key(&entry)
    }

    /// Checks the replica counts in a write response. Call it before [`Ledger::responded`].
    ///
    /// # Errors
    /// Fails if the response counts more slots or nodes than have ever stored the entry, unless a
    /// client has requested the entry's removal.
    pub fn check_holders(&self, number: u64, response: &Response) -> Result<(), Violation> {
        let (Response::Written { slots, nodes, .. }, Some(Invoked { key, makes, .. })) =
            (response, self.invoked.get(&number))
        else {
            return Ok(());
        };
        let counted = usize::from(*slots.max(nodes));
        let is_released = |entry| self.released.get(key).is_some_and(|gone| gone.contains(entry));
        for entry in makes.iter().filter(|entry| !is_released(*entry)) {
            let held = self.holders.get(entry).map_or(0, Vec::len);
            if held < counted {
                return Err(Violation {
                    property: Property::AcksMatchDisk,
                    about: Some((key.clone(), *entry)),
                    why: format!("acknowledged for {counted} nodes, but only {held} stored it"),
                });
            }
        }
        Ok(())
    }
}
