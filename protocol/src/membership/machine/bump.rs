//! View bumps: a node increments the view id without a decree, and the layouts stay the same.
//!
//! A response that carries the bumped view must have been sent after the bump. The repair of
//! corrupt records (W1) uses this to count only responses sent after the corruption was detected. A
//! bump needs no consensus: concurrent bumps create distinct views, and all nodes converge on the
//! newest. A node bumps for repair at most once per gossip period, for all of its waiting shards.
//!
//! A reap round (T1) also starts with a bump, whose view carries the page of keys to reap. The
//! round sets a fence and a floor, which every later view must inherit. Nodes may apply the next
//! decree to different views of the epoch, including one from before the round. The decree
//! therefore carries its proposer's fence and floor, and two rules keep it from losing a completed
//! round:
//!
//! * An acceptor ignores a proposal whose fence or floor is lower than its own, unless an earlier
//!   vote binds the proposer to that decree. Without the exception, a decree that received a vote
//!   before the round began could never be decided.
//! * A node that has voted before it adopts a round's view is ineligible for the round: its shards
//!   receive the view without the page.
//!
//! A round completes only if all members were eligible, so no member voted before adopting its
//! view. The first vote for any decree is for an unbound proposal, which the voter has therefore
//! checked against the round's fence and floor. Hence every decree with a vote preserves the round.
//! No round starts in a joint view, so all members have the same fence and floor for the later
//! decrees of a change.

use alloc::sync::Arc;

use crate::{
    membership::{
        decree::Decree,
        machine::{Membership, clocks::ReapRequest},
        step::MemberEffects,
    },
    ring::{
        reap_page::Reaped,
        view::{View, ViewId},
    },
};

impl Membership {
    /// Handles a shard's request for a view newer than `view`.
    pub(super) fn request_bump(&mut self, view: ViewId, effects: &mut MemberEffects) {
        self.bump_requested_for = self.bump_requested_for.max(Some(view));
        self.maybe_bump(effects);
    }

    /// Bumps the view if a shard is still waiting for a newer one, at most once per gossip period.
    pub(super) fn maybe_bump(&mut self, effects: &mut MemberEffects) {
        let Some(newest) = self.newest().cloned() else { return };
        if self.bump_requested_for < Some(newest.id()) {
            self.bump_requested_for = None;
            return;
        }
        let may_bump = !self.has_bumped && newest.is_member(self.me);
        mutant!(BumpWaitsForChange, let may_bump = may_bump && newest.next().is_none());
        if may_bump {
            self.has_bumped = true;
            self.bump_requested_for = None;
            self.adopt(Arc::new(newest.bumped(self.me)), effects);
        }
    }

    /// Starts a reap round for a shard, unless a layout change is in progress, this node is
    /// ineligible, or the request is stale.
    pub(super) fn reap(&mut self, round: ReapRequest, effects: &mut MemberEffects) {
        let Some(newest) = self.newest().cloned() else { return };
        let may = newest.next().is_none() && newest.is_member(self.me) && !self.has_voted();
        if may
            && newest.id() == round.above
            && let Some(round) = self.limit_floor(round, &newest, effects)
        {
            self.adopt(Arc::new(newest.reaping(self.me, round.page, round.floor)), effects);
        }
    }

    /// Whether this node has voted in the current epoch.
    fn has_voted(&self) -> bool {
        self.acceptor.accepted.is_some()
    }

    /// Returns the view to install in the shards. The reap page is removed if this node has voted
    /// and is therefore ineligible for the round.
    pub(super) fn for_shards(&self, view: Arc<View>) -> Arc<View> {
        let is_unfit = view.page().is_some() && self.has_voted();
        mutant!(ReapIgnoresPendingVote, let is_unfit = false);
        if !is_unfit {
            return view;
        }
        Arc::new(view.without_page())
    }

    /// Whether a decree's reap fence or floor is lower than that of this node's newest view.
    pub(super) fn forgets_reap_round(&self, decree: &Decree) -> bool {
        let Decree::Joint { reaped: proposed, .. } = decree else { return false };
        let Reaped { fence, floor } =
            self.newest().map(|newest| newest.reaped()).unwrap_or_default();
        mutant!(DecreeIgnoresReapRound, return false);
        proposed.fence < fence || proposed.floor < floor
    }
}
