//! Agreement on decrees: this node's part in it, as a proposer and as an acceptor. What Paxos calls
//! *accept* is called a vote here.

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    layout::{Staged, view::ViewId},
    membership::{
        change,
        decree::{Ballot, Decree, Proposal, Vote},
        machine::Membership,
        message::MemberMessage,
        paxos::Proposer,
        selection,
        step::{Choice, MemberEffect, MemberEffects, MemberTicket, MemberTimer, Saved},
    },
    rules::Mutant,
};

/// The number of steps in the random pause before a proposal.
const BACKOFF_STEPS: u64 = 8;
/// The number of times at most that the step of the pause is doubled: once for each attempt before.
const MAX_DOUBLINGS: u64 = 4;

impl Membership {
    /// Plans a proposal, after a random pause, if a decree is due.
    pub(super) fn propose_if_due(&mut self, effects: &mut MemberEffects) {
        if !self.will_propose && self.proposer.is_none() && self.due_decree().is_some() {
            self.choose_pause(effects);
        }
    }

    /// The decree that this node proposes next: one that it sees a need for, or else the one that
    /// it has voted for without seeing the outcome (L3). Its proposer may have died, and nobody
    /// else may remember what was staged; an unfinished vote would keep this node from taking part
    /// in reap rounds, and come back with the next change.
    fn due_decree(&self) -> Option<Decree> {
        let vote = self.acceptor.accepted.as_ref().filter(|_| self.is_member());
        let unfinished = vote.filter(|_| !self.config.rules.mutant(Mutant::VoteNotDue));
        self.wanted_decree().or_else(|| unfinished.map(|vote| vote.decree.clone()))
    }

    /// The decree that this node, as a member of the present layout, sees a need for.
    fn wanted_decree(&self) -> Option<Decree> {
        let view = self.view.as_ref().filter(|_| self.is_member() && self.adopting.is_none())?;
        let staged: Vec<Staged> = self.staged.values().cloned().collect();
        let suspected = self.detector.suspected();
        if view.next().is_none() {
            return selection::next_change(view, &staged, &suspected);
        }
        let progress = |node| self.progress(node);
        if change::may_finish(view, &self.must_catch_up, progress, self.config.rules) {
            return Some(Decree::Finish);
        }
        selection::amendment(view, &staged, &suspected)
    }

    /// Begins an attempt when the pause is over. The node promises its ballot to itself first, so
    /// that no restart can use the ballot again.
    pub(super) fn propose(&mut self, effects: &mut MemberEffects) {
        self.will_propose = false;
        self.proposer = None;
        if self.saves_next_era() {
            return;
        }
        let Some(decree) = self.due_decree() else { return };
        let round = self.acceptor.promised.round + 1;
        let ballot = Ballot { round, proposer: self.me.0 };
        self.proposer = Some(Proposer::new(ballot, decree));
        self.promise(self.me, ballot, effects);
        // If this attempt comes to nothing, another one follows.
        self.choose_pause(effects);
    }

    /// Has the length of a pause chosen: among more lengths where more nodes may propose.
    fn choose_pause(&mut self, effects: &mut MemberEffects) {
        self.will_propose = true;
        let members = self.view.as_ref().map_or(0, |view| view.layout().members().len() as u64);
        let is_first = self.acceptor.promised.round == 0;
        let among = if is_first { BACKOFF_STEPS.max(members) } else { BACKOFF_STEPS };
        effects.push(MemberEffect::Choose { choice: Choice::Backoff, among });
    }

    /// Sets the timer of the chosen pause. The pause grows with the attempts that this decree has
    /// seen, so that an attempt has the time that it needs on slow links, and proposers stop
    /// outbidding each other.
    pub(super) fn set_pause(&self, number: u64, effects: &mut MemberEffects) {
        let doublings = self.acceptor.promised.round.min(MAX_DOUBLINGS);
        let step_ms = self.config.backoff_ms << doublings;
        let after_ms = step_ms.saturating_mul(1 + number as u32);
        effects.push(MemberEffect::SetTimer { timer: MemberTimer::Propose, after_ms });
    }

    /// Answers a request for a promise.
    pub(super) fn prepare(
        &mut self,
        from: NodeId,
        after: ViewId,
        ballot: Ballot,
        effects: &mut MemberEffects,
    ) {
        if self.config.rules.mutant(Mutant::ForgetDecree) && self.era() > Some(after.era()) {
            let message = MemberMessage::Promise(after, ballot, None);
            return effects.push(MemberEffect::Send { to: from, message });
        }
        if self.votes_after(from, after, effects) {
            self.promise(from, ballot, effects);
        }
    }

    /// Answers a request for a vote.
    pub(super) fn accept(
        &mut self,
        from: NodeId,
        after: ViewId,
        ballot: Ballot,
        proposal: Proposal,
        effects: &mut MemberEffects,
    ) {
        if self.config.rules.mutant(Mutant::ForgetDecree) && self.era() > Some(after.era()) {
            let message = MemberMessage::Accepted(after, ballot);
            return effects.push(MemberEffect::Send { to: from, message });
        }
        if self.votes_after(from, after, effects) {
            self.vote(from, ballot, proposal, effects);
        }
    }

    /// Whether this node votes on the decree that follows `after`. That is one decree for all views
    /// of an era, of which all but the newest may be forgotten. A node beyond that decree answers
    /// with its view; a node that is not there yet asks for the view.
    fn votes_after(&self, from: NodeId, after: ViewId, effects: &mut MemberEffects) -> bool {
        if self.saves_next_era() {
            return false;
        }
        self.compare_views(from, Some(after), effects);
        self.era() == Some(after.era()) && self.is_member()
    }

    /// Whether the outcome of the decree that follows this node's view is being saved. Then the
    /// node takes no part in that decree any more, not even for itself: its promise or vote would
    /// be on disk with the newer view, and count for the next decree after a crash.
    fn saves_next_era(&self) -> bool {
        let is_beyond = self.newest().map(|newest| newest.id().era()) > self.era();
        is_beyond && !self.config.rules.mutant(Mutant::VotesWhileSaving)
    }

    /// Promises to vote in no lower ballot, or tells of the higher one that is promised already.
    fn promise(&mut self, to: NodeId, ballot: Ballot, effects: &mut MemberEffects) {
        let Some(after) = self.view_id() else { return };
        let message = if self.acceptor.prepare(ballot, self.config.rules) {
            MemberMessage::Promise(after, ballot, self.acceptor.accepted.clone())
        } else {
            MemberMessage::Rejected(after, self.acceptor.promised)
        };
        self.save_then_send(to, message, effects);
    }

    /// Votes for a decree, or tells of the higher ballot that is promised already.
    fn vote(
        &mut self,
        to: NodeId,
        ballot: Ballot,
        Proposal { decree, is_bound }: Proposal,
        effects: &mut MemberEffects,
    ) {
        let Some(view) = &self.view else { return };
        if change::outcome(view, &decree).is_none() || !is_bound && self.forgets_reap_round(&decree)
        {
            return;
        }
        let after = view.id();
        let message = if self.acceptor.accept(ballot, decree) {
            MemberMessage::Accepted(after, ballot)
        } else {
            MemberMessage::Rejected(after, self.acceptor.promised)
        };
        self.save_then_send(to, message, effects);
    }

    /// Sends a promise or vote when it is on disk. It is saved together with the newest view, never
    /// over it.
    fn save_then_send(&self, to: NodeId, message: MemberMessage, effects: &mut MemberEffects) {
        let Some(view) = self.newest().cloned() else { return };
        let promised = self.acceptor.promised;
        let accepted = self.acceptor.accepted.clone();
        let saved = Arc::new(Saved { view, promised, accepted, was_member: self.was_member });
        effects.push(MemberEffect::Save { saved, ticket: MemberTicket::Send { to, message } });
    }

    /// Sends a promise or vote that is on disk now, or takes it if this node itself proposes.
    pub(super) fn send_saved(
        &mut self,
        to: NodeId,
        message: MemberMessage,
        effects: &mut MemberEffects,
    ) {
        if to != self.me {
            return effects.push(MemberEffect::Send { to, message });
        }
        if let MemberMessage::Promise(after, ballot, _) = message {
            let is_mine = self.proposer.as_ref().is_some_and(|mine| mine.ballot == ballot);
            if is_mine && self.era() == Some(after.era()) {
                self.tell_members(&MemberMessage::Prepare(after, ballot), effects);
            }
        }
        self.receive(self.me, message, effects);
    }

    /// Counts a promise, and puts a decree to the vote when a majority has promised.
    pub(super) fn take_promise(
        &mut self,
        from: NodeId,
        after: ViewId,
        ballot: Ballot,
        vote: Option<Vote>,
        effects: &mut MemberEffects,
    ) {
        let Some(majority) = self.majority(from, after).filter(|_| !self.saves_next_era()) else {
            return;
        };
        let Some(proposer) = self.proposer.as_mut().filter(|mine| mine.ballot == ballot) else {
            return;
        };
        if let Some(proposal) = proposer.count_promise(from, vote, majority) {
            let message = MemberMessage::Accept(after, ballot, proposal.clone());
            self.tell_members(&message, effects);
            self.vote(self.me, ballot, proposal, effects);
        }
    }

    /// Counts a vote, and carries the decree out when a majority has voted for it.
    pub(super) fn take_vote(
        &mut self,
        from: NodeId,
        after: ViewId,
        ballot: Ballot,
        effects: &mut MemberEffects,
    ) {
        let Some(majority) = self.majority(from, after) else { return };
        let Some(proposer) = self.proposer.as_mut().filter(|mine| mine.ballot == ballot) else {
            return;
        };
        let Some(decree) = proposer.count_vote(from, majority) else { return };
        let Some(view) = &self.view else { return };
        let outcome =
            change::outcome(view, &decree).expect("no acceptor votes for a decree without outcome");
        let outcome = Arc::new(outcome);
        self.tell_listed(&outcome, &[&outcome, view], effects);
        self.adopt(outcome, effects);
    }

    /// Gives up an attempt that a higher ballot has outbid. The next one goes beyond that.
    pub(super) fn take_rejection(
        &mut self,
        after: ViewId,
        promised: Ballot,
        effects: &mut MemberEffects,
    ) {
        let is_outbid = self.proposer.as_ref().is_some_and(|mine| mine.ballot < promised);
        if Some(after.era()) == self.era() && is_outbid {
            self.proposer = None;
            self.acceptor.promised.round = self.acceptor.promised.round.max(promised.round);
            self.propose_if_due(effects);
        }
    }

    /// Whether an answer makes a difference to this node's present attempt. A promise or a vote
    /// that makes none now never will. For messages that answer no attempt it returns `true`.
    pub fn waits_for(&self, answer: &MemberMessage) -> bool {
        let attempt =
            |after: &ViewId| self.proposer.as_ref().filter(|_| self.era() == Some(after.era()));
        match answer {
            MemberMessage::Promise(after, ballot, _) => {
                attempt(after).is_some_and(|mine| mine.ballot == *ballot && mine.proposed.is_none())
            }
            MemberMessage::Accepted(after, ballot) => {
                let members = self.view.as_ref().map_or(0, |view| view.layout().members().len());
                attempt(after)
                    .is_some_and(|mine| mine.ballot == *ballot && mine.votes() <= members / 2)
            }
            MemberMessage::Rejected(after, promised) => {
                attempt(after).is_some_and(|mine| mine.ballot < *promised)
            }
            MemberMessage::Gossip { .. }
            | MemberMessage::GossipOk { .. }
            | MemberMessage::AskView
            | MemberMessage::AskClock
            | MemberMessage::Clock(_)
            | MemberMessage::View(_)
            | MemberMessage::Prepare(..)
            | MemberMessage::Accept(..) => true,
        }
    }

    /// The number of the present layout's members that make a majority, if `from` is one of them
    /// and the decree that follows `after` is the one to decide.
    fn majority(&self, from: NodeId, after: ViewId) -> Option<usize> {
        let view = self.view.as_ref().filter(|view| view.id().era() == after.era())?;
        view.layout().member(from)?;
        Some(view.layout().members().len() / 2 + 1)
    }

    fn tell_members(&self, message: &MemberMessage, effects: &mut MemberEffects) {
        let Some(view) = &self.view else { return };
        let members = view.layout().members().iter().map(|member| member.id);
        for to in members.filter(|node| *node != self.me) {
            effects.push(MemberEffect::Send { to, message: message.clone() });
        }
    }
}
