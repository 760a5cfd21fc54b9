//! Single-decree Paxos among the members of the present layout: it decides which change comes next.
//!
//! There is one decree at a time: the one that follows the view that a node goes by, however often
//! that was raised. A node votes on that decree only. It answers a message about an earlier decree
//! with its view, which is that decree's outcome or a later one, and only then has it forgotten its
//! votes on it: so nobody can be brought to vote twice on one decree. Promises and votes are on
//! disk before they are sent. Only layout changes need a majority: the side of a partition that
//! lacks one goes on taking every read and write.

use alloc::collections::{BTreeMap, BTreeSet};

use crate::{
    id::NodeId,
    membership::decree::{Ballot, Decree, Proposal, Vote},
    rules::{Mutant, Rules},
};

/// An acceptor of the decree that follows a node's view: its promise and its last vote.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Acceptor {
    pub(crate) promised: Ballot,
    pub(crate) accepted: Option<Vote>,
}

impl Acceptor {
    /// Answers a request for a promise, and returns whether it is given. It must be on disk before
    /// it is sent.
    pub(crate) fn prepare(&mut self, ballot: Ballot, rules: Rules) -> bool {
        if rules.mutant(Mutant::TwoDecrees) {
            *self = Self::default();
        }
        let gives = ballot >= self.promised;
        if gives {
            self.promised = ballot;
        }
        gives
    }

    /// Answers a request for a vote, and returns whether it is given. It must be on disk before it
    /// is sent.
    pub(crate) fn accept(&mut self, ballot: Ballot, decree: Decree) -> bool {
        let gives = ballot >= self.promised;
        if gives {
            self.promised = ballot;
            self.accepted = Some(Vote { ballot, decree });
        }
        gives
    }
}

/// One attempt of a proposer to have a decree decided.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Proposer {
    pub(crate) ballot: Ballot,
    /// The decree that the proposer itself wants.
    wanted: Decree,
    /// The members that have promised, each with the last vote that it told of.
    promises: BTreeMap<NodeId, Option<Vote>>,
    /// The decree that is put to the vote, once a majority has promised.
    pub(crate) proposed: Option<Decree>,
    votes: BTreeSet<NodeId>,
}

impl Proposer {
    /// An attempt to have `wanted` decided. It may end with what another proposer wanted.
    pub(crate) fn new(ballot: Ballot, wanted: Decree) -> Self {
        let promises = BTreeMap::new();
        let votes = BTreeSet::new();
        Self { ballot, wanted, promises, proposed: None, votes }
    }

    /// Counts a promise. The one that makes the majority returns the decree to put to the vote: of
    /// the votes that the promises tell of the one in the highest ballot, to which the attempt is
    /// bound, or else the decree that the proposer wants.
    pub(crate) fn count_promise(
        &mut self,
        from: NodeId,
        last_vote: Option<Vote>,
        majority: usize,
    ) -> Option<Proposal> {
        self.promises.insert(from, last_vote);
        if self.proposed.is_some() || self.promises.len() < majority {
            return None;
        }
        let votes = self.promises.values().flatten();
        let newest = votes.max_by_key(|vote| vote.ballot).map(|vote| vote.decree.clone());
        let is_bound = newest.is_some();
        let decree = newest.unwrap_or_else(|| self.wanted.clone());
        self.proposed = Some(decree.clone());
        Some(Proposal { decree, is_bound })
    }

    /// The number of votes.
    pub(crate) fn votes(&self) -> usize {
        self.votes.len()
    }

    /// Counts a vote. The one that makes the majority returns the decree that is decided.
    pub(crate) fn count_vote(&mut self, from: NodeId, majority: usize) -> Option<Decree> {
        self.votes.insert(from);
        if self.votes.len() == majority { self.proposed.clone() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::reap_page::Reaped;

    fn ballot(round: u64, proposer: u64) -> Ballot {
        Ballot { round, proposer }
    }

    #[test]
    fn an_acceptor_votes_in_no_ballot_below_its_promise() {
        let mut acceptor = Acceptor::default();
        let sound = Rules::sound();
        assert!(acceptor.prepare(ballot(2, 1), sound));
        assert!(!acceptor.prepare(ballot(1, 9), sound));
        assert!(!acceptor.accept(ballot(1, 9), Decree::Finish));
        assert!(acceptor.accept(ballot(2, 1), Decree::Finish));
        let vote = Vote { ballot: ballot(2, 1), decree: Decree::Finish };
        assert_eq!(acceptor.accepted, Some(vote));
    }

    #[test]
    fn a_proposer_takes_up_the_newest_vote_that_it_hears_of() {
        let abort =
            Decree::Joint { commands: [].into(), withdrawn: [].into(), reaped: Reaped::default() };
        let mut proposer = Proposer::new(ballot(3, 1), Decree::Finish);
        assert_eq!(proposer.count_promise(NodeId(1), None, 2), None);
        let vote = Some(Vote { ballot: ballot(1, 2), decree: abort.clone() });
        let bound = Proposal { decree: abort.clone(), is_bound: true };
        assert_eq!(proposer.count_promise(NodeId(2), vote, 2), Some(bound));
        assert_eq!(proposer.count_promise(NodeId(3), None, 2), None, "it is put to the vote once");
        assert_eq!(proposer.count_vote(NodeId(1), 2), None);
        assert_eq!(proposer.count_vote(NodeId(1), 2), None, "a vote counts once");
        assert_eq!(proposer.votes(), 1);
        assert_eq!(proposer.count_vote(NodeId(3), 2), Some(abort));
    }
}
