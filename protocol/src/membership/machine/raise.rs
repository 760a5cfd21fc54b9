//! Raises of a view: the same layouts go on under the next number, without a decree.
//!
//! A node that goes by the raised view has heard of it after it was raised. That is what the
//! repairing of damaged records waits for (W1): an answer from such a node was given after the
//! damage was found. Raising settles nothing, so one node does it alone; two that raise at once
//! make two views, and all nodes come to go by the newer one. A node raises once a period at most,
//! for all of its shards that wait.
//!
//! A reap round (T1) begins with a raised view too, one that names a page. It leaves behind a fence
//! and a floor, which every later view must carry. The next decree is made of a view of this era
//! that was raised differently, perhaps before the round: so the decree names fence and floor
//! itself, as its proposer knows them, and two rules keep it from forgetting a completed round.
//!
//! * An acceptor votes for no decree that falls short of its own view's fence and floor, unless the
//!   proposer is bound to it by an earlier vote. If those were refused too, a vote given before a
//!   round began could never be completed.
//! * A node that has voted before it comes to a round's view is not fit: its shards get the view
//!   without the page.
//!
//! When a round was completed, all members were fit, so none of them had voted before it came to
//! the round's view. From then on a member votes for a decree that carries the round, or for one
//! that has a vote already. The first vote that a decree ever got was for an unbound proposal, and
//! its giver had come to the round's view: so the decree carries the round. In a joint view there
//! are no rounds: the later decrees of a change find the same fence and floor at all members.

use alloc::sync::Arc;

use crate::{
    layout::{
        reap_page::Reaped,
        view::{View, ViewId},
    },
    membership::{
        decree::Decree,
        machine::{Membership, clocks::WantedRound},
        step::MemberEffects,
    },
    rules::Mutant,
};

impl Membership {
    /// Raises the view for a shard that wants a newer one than this.
    pub(super) fn want_above(&mut self, view: ViewId, effects: &mut MemberEffects) {
        self.wants_above = self.wants_above.max(Some(view));
        self.maybe_raise(effects);
    }

    /// Raises the view if a shard still waits for a newer one and this period has had no raise.
    pub(super) fn maybe_raise(&mut self, effects: &mut MemberEffects) {
        let Some(newest) = self.newest().cloned() else { return };
        if self.wants_above < Some(newest.id()) {
            self.wants_above = None;
        } else if !self.has_raised
            && newest.is_member(self.me)
            && !(newest.next().is_some() && self.config.rules.mutant(Mutant::RaiseWaitsForChange))
        {
            self.has_raised = true;
            self.wants_above = None;
            self.adopt(Arc::new(newest.raised(self.me)), effects);
        }
    }

    /// Begins a reap round for a shard. There is no round while the layout changes, none for which
    /// this node itself would not be fit, and none whose floor lies in some node's future.
    pub(super) fn reap(&mut self, round: WantedRound, effects: &mut MemberEffects) {
        let Some(newest) = self.newest().cloned() else { return };
        let may = newest.next().is_none() && newest.is_member(self.me) && !self.has_voted();
        if may && newest.id() == round.above && self.clocks_allow(&round, &newest, effects) {
            self.adopt(Arc::new(newest.reaping(self.me, round.page, round.floor)), effects);
        }
    }

    /// Whether this node has voted on the decree that follows its view.
    fn has_voted(&self) -> bool {
        self.acceptor.accepted.is_some()
    }

    /// The view as the shards get it: without the page of a reap round for which this node is not
    /// fit.
    pub(super) fn for_shards(&self, view: Arc<View>) -> Arc<View> {
        let is_unfit = view.page().is_some() && self.has_voted();
        if !is_unfit || self.config.rules.mutant(Mutant::VoterIsFit) {
            return view;
        }
        Arc::new(view.without_page())
    }

    /// Whether a decree falls short of the fence or the floor of a reap round that this node has
    /// come to.
    pub(super) fn forgets_reap_round(&self, decree: &Decree) -> bool {
        let Decree::Joint { reaped: told, .. } = decree else { return false };
        let Reaped { fence, floor } =
            self.newest().map(|newest| newest.reaped()).unwrap_or_default();
        let falls_short = told.fence < fence || told.floor < floor;
        falls_short && !self.config.rules.mutant(Mutant::DecreeForgetsRound)
    }
}
