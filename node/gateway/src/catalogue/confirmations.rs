//! Confirmations: decides when a deletion has reached every node. This module does no I/O.
//!
//! Each confirmation carries its node's view, read after the change. The deletion is done when all
//! members and draining nodes of the newest of these views have confirmed. No member is overlooked:
//! a later view is decided by nodes of this one, so none existed when they confirmed, and a node
//! that joins afterwards lists the catalogue before it trusts its memory.

use std::collections::BTreeSet;

use cartwheel_client::members::Members;

use crate::mutants::Mutant;

/// A node that has to confirm.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Peer {
    /// The node's id.
    pub(crate) node: u64,
    /// The node's name.
    pub(crate) name: String,
    /// The node's address, as `host:port`.
    pub(crate) address: String,
}

/// The state of one round of asking for confirmations.
#[derive(Clone, Debug)]
pub(super) struct Confirmations {
    /// The current and next layout of the newest view reported so far.
    view: Option<(u64, Option<u64>)>,
    /// The nodes of that view, or the initial guess before the first confirmation.
    required: Vec<Peer>,
    asked: BTreeSet<Peer>,
    confirmed: BTreeSet<u64>,
}

impl Confirmations {
    /// Starts a round with the members of a cached layout, which may be out of date.
    pub(super) fn new(members: Vec<Peer>) -> Self {
        Self { view: None, required: members, asked: BTreeSet::new(), confirmed: BTreeSet::new() }
    }

    /// Returns the nodes to ask now. Each is returned once, unless its address changes.
    pub(super) fn take_unasked(&mut self) -> Vec<Peer> {
        self.missing().into_iter().filter(|peer| self.asked.insert(peer.clone())).collect()
    }

    /// Counts a confirmation for the node that gave it, whichever was expected at that address
    /// (rule I1). One without a view does not count.
    pub(super) fn add(&mut self, seen: &Members) {
        let Some(view) = &seen.view else { return };
        self.confirmed.insert(seen.node);
        let reported = Some((view.layout, view.next));
        if reported <= self.view {
            return;
        }
        self.view = reported;
        if Mutant::ConfirmsInCachedView.is_on() {
            return;
        }
        let rows = seen.rows.iter().filter(|row| row.is_member() || seen.drains(row.node));
        self.required = rows
            .map(|row| Peer {
                node: row.node,
                name: row.name.clone(),
                address: row.address.clone(),
            })
            .collect();
    }

    /// Returns whether every node has confirmed.
    pub(super) fn is_done(&self) -> bool {
        let tolerated = usize::from(Mutant::DoneWithoutAllConfirmations.is_on());
        self.view.is_some() && self.missing().len() <= tolerated
    }

    /// Returns the nodes that have not confirmed.
    pub(super) fn missing(&self) -> Vec<Peer> {
        self.required.iter().filter(|peer| !self.confirmed.contains(&peer.node)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::members::{MemberStatus, ViewSeen};

    use super::*;

    #[test]
    fn a_draining_node_has_to_confirm_until_a_newer_view_forgets_it() {
        let row = |node, is_member: bool| MemberStatus {
            node,
            zone: is_member.then(String::new),
            ..MemberStatus::default()
        };
        let seen = |node, layout, draining: &[u64]| Members {
            node,
            view: Some(ViewSeen { layout, draining: draining.to_vec(), ..ViewSeen::default() }),
            rows: vec![row(1, true), row(2, true), row(3, false)],
            ..Members::default()
        };
        let mut round = Confirmations::new(Vec::new());
        assert!(!round.is_done(), "no view has been read");
        round.add(&seen(1, 4, &[3]));
        round.add(&seen(2, 4, &[3]));
        round.add(&Members { node: 3, ..Members::default() });
        assert_eq!(round.missing().iter().map(|peer| peer.node).collect::<Vec<_>>(), [3]);
        round.add(&seen(2, 5, &[]));
        round.add(&seen(1, 4, &[3]));
        assert!(round.is_done());
    }
}
