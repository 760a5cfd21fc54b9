//! Checks of membership claims: Paxos promises and votes, installed views, and draining.

use cartwheel_protocol::{
    id::NodeId,
    membership::{MemberEffect, MemberMessage, Membership, PersistentState},
    ring::{Command, StagedChange},
    view::ViewId,
};

use super::require;
use crate::{Property, Violation};

/// Checks an effect of the membership of `node` against the state that is `durable` on its disk.
///
/// # Errors
/// Fails if a crash now would lose the promise, vote or view (rules L1, L3).
pub fn check_member_effect(
    node: NodeId,
    durable: &PersistentState,
    effect: &MemberEffect,
) -> Result<(), Violation> {
    let is_decided = |after: &ViewId| durable.view.id().epoch() > after.epoch();
    let voted = durable.accepted.as_ref().map(|vote| vote.ballot);
    if let MemberEffect::View(view) = effect {
        require(durable.view.id() >= view.id(), Property::AcksMatchDisk, || {
            format!("{node} installs {} in its shards before it is durable", view.id())
        })?;
    }
    let MemberEffect::Send { message, .. } = effect else { return Ok(()) };
    let is_true = if let MemberMessage::Promise(after, ballot, vote) = message {
        // The disk may already have a later vote than the promise reports.
        let reports_vote = *vote == durable.accepted || voted >= Some(*ballot);
        is_decided(after) || (durable.promised >= *ballot && reports_vote)
    } else if let MemberMessage::Accepted(after, ballot) = message {
        is_decided(after) || voted >= Some(*ballot)
    } else {
        true
    };
    require(is_true, Property::AcksMatchDisk, || {
        format!("{node} sends {message}, which differs from what is on its disk")
    })
}

/// Whether `node` has staged a `Forget` command for itself, which implies that all of its shards
/// have drained (rule H3).
pub fn stages_own_forget(node: NodeId, membership: &Membership) -> bool {
    membership.staged().any(|staged| {
        let StagedChange::Change { command, .. } = &staged.change else { return false };
        *command == Command::Forget(node)
    })
}
