//! Paxos (rule L3): each proposal, vote and decision is compared with the members' disks.
//!
//! The checks keep no history, which would multiply the states of the model. A disk that no longer
//! shows what its member has promised or voted counts as having agreed.

use cartwheel_protocol::{
    id::NodeId,
    membership::{
        Ballot, Decree, MemberEffect, MemberInput, MemberMessage, MemberSyncToken, PersistentState,
        Proposal, Vote,
    },
    view::{View, ViewId},
};

use super::require;
use crate::{
    Property::{OneDecreePerStep, ProposersAdoptHighestVote, VotesExpireWithEpoch},
    PropertySet, Violation, describe_saved,
};

/// One step of a node's membership, before its effects are executed.
pub struct MemberStep<'a> {
    /// The node.
    pub node: NodeId,
    /// The input that it handled.
    pub input: &'a MemberInput,
    /// The effects that it emitted.
    pub effects: &'a [MemberEffect],
    /// Returns the durable state of any node, or `None` if its disk has lost writes.
    pub durable: &'a dyn Fn(NodeId) -> Option<&'a PersistentState>,
}

/// The disks of the members that vote in one epoch: those of the old layout.
struct Acceptors<'a> {
    /// The members that are in the epoch.
    present: Vec<(NodeId, &'a PersistentState)>,
    /// The number of members that have left the epoch, or lost their disk.
    unknown: usize,
    majority: usize,
}

impl<'a> MemberStep<'a> {
    /// Checks the step, and returns the properties that it exercises.
    ///
    /// # Errors
    /// Fails if the step could make Paxos choose or apply a second decree.
    pub fn check(&self) -> Result<PropertySet, Violation> {
        let mut exercised = PropertySet::default();
        for effect in self.effects {
            if let MemberEffect::Send { message: MemberMessage::Accept(after, ballot, it), .. } =
                effect
                && !exercised.contains(ProposersAdoptHighestVote)
            {
                // Every member is sent the same proposal.
                self.check_proposal(*after, *ballot, it)?;
                exercised |= ProposersAdoptHighestVote;
            }
            let MemberEffect::Save { saved, token } = effect else { continue };
            if let MemberSyncToken::Send { message, .. } = token {
                self.check_response(saved, message)?;
            } else if let Some((after, ballot)) = self.counted_vote() {
                self.check_decision(after, ballot, &saved.view)?;
                exercised |= OneDecreePerStep;
            }
        }
        Ok(exercised)
    }

    /// Checks that some majority has promised the ballot, and would have led to this proposal.
    fn check_proposal(
        &self,
        after: ViewId,
        ballot: Ballot,
        Proposal { decree, is_bound }: &Proposal,
    ) -> Result<(), Violation> {
        let Some(acceptors) = self.acceptors(after) else { return Ok(()) };
        let mut unknown = acceptors.unknown;
        let mut reported: Vec<Option<&Vote>> = Vec::new();
        for (_, saved) in acceptors.present.iter().filter(|(_, saved)| saved.promised >= ballot) {
            match &saved.accepted {
                Some(vote) if vote.ballot >= ballot => unknown += 1,
                vote => reported.push(vote.as_ref()),
            }
        }

        let has_majority_up_to = |highest: Option<Ballot>| {
            let lower = reported.iter().filter(|vote| vote.map(|vote| vote.ballot) <= highest);
            unknown + lower.count() >= acceptors.majority
        };
        let is_safe = if !is_bound {
            has_majority_up_to(None)
        } else if unknown > 0 {
            has_majority_up_to(Some(ballot))
        } else {
            let mut same = reported.iter().flatten().filter(|vote| vote.decree == *decree);
            same.any(|vote| has_majority_up_to(Some(vote.ballot)))
        };
        require(is_safe, ProposersAdoptHighestVote, || {
            let source = if *is_bound { "an earlier vote" } else { "its own decree" };
            format!(
                "{} proposes `{decree}` in {ballot} as {source}, which follows from no majority of \
                 promises: {}",
                self.node,
                acceptors.describe()
            )
        })
    }

    /// Checks a state that is saved for a promise or a vote. It belongs to the ballot's epoch, and
    /// a vote contradicts neither its own ballot nor a decree that was chosen in a lower one.
    fn check_response(
        &self,
        saved: &PersistentState,
        response: &MemberMessage,
    ) -> Result<(), Violation> {
        let node = self.node;
        let (MemberMessage::Promise(after, ..) | MemberMessage::Accepted(after, _)) = response
        else {
            return Ok(());
        };
        require(saved.view.id().epoch() == after.epoch(), VotesExpireWithEpoch, || {
            format!("{node} saves [{}] in order to send {response}", describe_saved(saved))
        })?;

        let (MemberMessage::Accepted(..), Some(vote), Some(acceptors)) =
            (response, &saved.accepted, self.acceptors(*after))
        else {
            return Ok(());
        };
        let is_chosen = |other: &Vote| {
            acceptors.votes().filter(|vote| *vote == other).count() >= acceptors.majority
        };
        let mut rivals = acceptors.votes().filter(|other| other.decree != vote.decree);
        let is_second = rivals.any(|other| {
            other.ballot == vote.ballot || (other.ballot < vote.ballot && is_chosen(other))
        });
        require(!is_second, OneDecreePerStep, || {
            let Vote { ballot, decree } = vote;
            format!("{node} votes in {ballot} to {decree}, although {}", acceptors.describe())
        })
    }

    /// Checks that a majority has voted in the ballot whose outcome the node takes for decided.
    fn check_decision(&self, after: ViewId, ballot: Ballot, view: &View) -> Result<(), Violation> {
        let Some(acceptors) = self.acceptors(after) else { return Ok(()) };
        let votes = acceptors.votes().filter(|vote| {
            vote.ballot > ballot || (vote.ballot == ballot && leads_to(&vote.decree, view))
        });
        require(acceptors.unknown + votes.count() >= acceptors.majority, OneDecreePerStep, || {
            format!(
                "{} decides {} in {ballot}, for which no majority has voted: {}",
                self.node,
                view.id(),
                acceptors.describe()
            )
        })
    }

    /// Returns the view and the ballot of the vote that the step counts, which may be its own.
    fn counted_vote(&self) -> Option<(ViewId, Ballot)> {
        let (MemberInput::Message { message, .. }
        | MemberInput::Synced(MemberSyncToken::Send { message, .. })) = self.input
        else {
            return None;
        };
        let MemberMessage::Accepted(after, ballot) = message else { return None };
        Some((*after, *ballot))
    }

    /// Returns the acceptors in the epoch of `after`, unless the node's own disk has left it.
    fn acceptors(&self, after: ViewId) -> Option<Acceptors<'a>> {
        let epoch = after.epoch();
        let own = (self.durable)(self.node).filter(|own| own.view.id().epoch() == epoch)?;
        let members = own.view.layout().members();
        let majority = members.len() / 2 + 1;
        let mut acceptors = Acceptors { present: Vec::new(), unknown: 0, majority };
        for member in members {
            match (self.durable)(member.id) {
                Some(saved) if saved.view.id().epoch() < epoch => {}
                Some(saved) if saved.view.id().epoch() == epoch => {
                    acceptors.present.push((member.id, saved));
                }
                Some(_) | None => acceptors.unknown += 1,
            }
        }
        Some(acceptors)
    }
}

impl Acceptors<'_> {
    fn votes(&self) -> impl Iterator<Item = &Vote> {
        self.present.iter().filter_map(|(_, saved)| saved.accepted.as_ref())
    }

    /// `n1 has [v1, promised b1/n1], n2 has […]`
    fn describe(&self) -> String {
        let disks = self.present.iter();
        let disks = disks.map(|(node, saved)| format!("{node} has [{}]", describe_saved(saved)));
        disks.collect::<Vec<_>>().join(", ")
    }
}

/// Whether `view` can be the outcome of `decree`. It does not compute the layout again.
fn leads_to(decree: &Decree, view: &View) -> bool {
    match decree {
        Decree::Finish => view.next().is_none(),
        Decree::Joint { commands, reaped, .. } => {
            view.next().is_some() && view.change().commands == *commands && view.reaped() == *reaped
        }
    }
}
