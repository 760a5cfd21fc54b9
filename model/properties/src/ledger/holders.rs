//! Quorum counts: a coordinator counts only nodes that have stored the write (rules D1, Q1).
//!
//! The durability check allows for lost disks, so it misses an inflated count while any disk is
//! lost. This check makes no such allowance: it counts every node that has ever stored the write.

use cartwheel_protocol::{id::NodeId, key::RecordKey, record::Stored, request::Response};

use super::{Effect, Invoked, Ledger, Violation, differing, entries, id_of};
use crate::Property;

/// The removal of an entry by a pending write. No earlier write removes that entry, so a node has
/// the removal only by a step that follows the invocation.
#[derive(Clone, Debug)]
pub(super) struct Removal {
    /// The number of the request.
    pub(super) number: u64,
    pub(super) entry: u128,
    /// The nodes that have stored the removal.
    pub(super) holders: Vec<NodeId>,
}

impl Ledger {
    /// Records `node` as a holder of the entries and removals that a step added to a record.
    pub fn held(&mut self, node: NodeId, key: &RecordKey, before: &Stored, after: &Stored) {
        if let Stored::Found(record) = after
            && let Some((key, mut removals)) = self.removals.remove_entry(key)
        {
            for Removal { entry, holders, .. } in &mut removals {
                if !holders.contains(&node)
                    && !self.lacks(&key, &record.object, Effect::Removed(*entry))
                {
                    holders.push(node);
                }
            }
            self.removals.insert(key, removals);
        }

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
    /// Fails if the response counts more slots or nodes than have ever stored the write's
    /// removal, or its entry unless a client has requested the removal of that.
    pub fn check_holders(&self, number: u64, response: &Response) -> Result<(), Violation> {
        let (Response::Written { slots, nodes, .. }, Some(Invoked { key, makes, .. })) =
            (response, self.invoked.get(&number))
        else {
            return Ok(());
        };
        let counted = usize::from(*slots.max(nodes));
        let is_released = |entry| self.released.get(key).is_some_and(|gone| gone.contains(entry));
        let made = makes.iter().filter(|entry| !is_released(*entry));
        let made = made.map(|entry| (entry, "it", self.holders.get(entry).map_or(0, Vec::len)));
        let removals = self.removals.get(key).into_iter().flatten();
        let removed = removals.filter(|removal| removal.number == number);
        let removed = removed.map(|removal| (&removal.entry, "its removal", removal.holders.len()));
        for (entry, what, held) in made.chain(removed) {
            if held < counted {
                return Err(Violation {
                    property: Property::AcksMatchDisk,
                    about: Some((key.clone(), *entry)),
                    why: format!("acknowledged for {counted} nodes, but only {held} stored {what}"),
                });
            }
        }
        Ok(())
    }
}
