//! Filled slots: a coordinator counts only nodes that have held the write (rules D1, Q1).
//!
//! The durability check excuses every lost disk, so it misses a false count while any disk is lost.
//! This check excuses none: a node that has lost or handed off a write has still held it.

use cartwheel_protocol::{id::NodeId, record::Stored, request::Response};

use super::{Invoked, Ledger, Violation, differing, entries, id_of};
use crate::Property;

impl Ledger {
    /// Notes the entries that a step of `node` has added to a record.
    pub fn held(&mut self, node: NodeId, before: &Stored, after: &Stored) {
        let [_, added] = differing(entries(before), entries(after));
        for (_, entry) in added {
            let holders = self.holders.entry(id_of(entry)).or_default();
            if !holders.contains(&node) {
                holders.push(node);
            }
        }
    }

    /// Checks the numbers in the response to a write. Call it before [`Ledger::answered`].
    ///
    /// # Errors
    /// It counts more slots or nodes than have ever held an entry that no client has removed.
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
                    property: Property::AcknowledgementsAreTrue,
                    about: Some((key.clone(), *entry)),
                    why: format!("acknowledged for {counted} nodes, and {held} have ever held it"),
                });
            }
        }
        Ok(())
    }
}
