//! Reap (garbage collection) rounds: the views that they create and the entries that they remove.

use std::sync::Arc;

use cartwheel_protocol::{
    id::AddId,
    membership::allowed_floor,
    object::Object,
    reap_page::{ReapPage, Reaped},
    vector_clock::VersionVector,
    view::{View, ViewId},
};

use crate::world::{
    World,
    plan::clocks::clock_ms,
    turn::{Act, Turn},
};

/// A shard's request to start a reap round.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct RoundRequest {
    /// The view that the round's view must follow.
    pub(crate) above: ViewId,
    pub(crate) page: Arc<ReapPage>,
    pub(crate) floor: Option<AddId>,
}

/// A view as reap rounds have changed it.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct ReapView {
    pub(crate) number: u8,
    pub(crate) view: Arc<View>,
}

/// The entries that reap rounds have removed, at any node.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct ReapedEntries {
    /// Entries of version vectors: no write that they cover was live any more.
    pub(crate) seen: VersionVector,
    /// Cancelled add_ids, sorted.
    pub(crate) cancelled: Vec<AddId>,
}

impl ReapedEntries {
    /// Records the entries that a round removed in turning `before` into `after`.
    pub(crate) fn add(&mut self, before: &Object, after: &Object) {
        let is_kept = |actor| after.seen().dots().iter().any(|dot| dot.actor == actor);
        let dots = before.seen().dots().iter().copied().filter(|dot| !is_kept(dot.actor));
        self.seen = self.seen.join(&VersionVector::from_dots(dots));
        let stays = |add_id: &AddId| after.cancelled().binary_search(add_id).is_ok();
        self.cancelled.extend(before.cancelled().iter().copied().filter(|id| !stays(id)));
        self.cancelled.sort_unstable();
        self.cancelled.dedup();
    }
}

impl World {
    /// Records the entries that a node's turn reaps. This precedes the checks of the turn's acts,
    /// because they see the disk as the turn leaves it: a node may acknowledge a removal after one
    /// fsync and reap it after the next, in a single turn.
    pub(crate) fn record_reaped(&mut self, at: usize, turn: &Turn) {
        for act in &turn.acts {
            if let Act::Write(written) = act
                && !written.reaped.is_empty()
                && !self.knows_of_deletion(at)
            {
                let reaped = &mut self.ghost.make_mut().reaped;
                written.reaped.iter().for_each(|object| reaped.add(&object.before, &object.after));
                self.note_reap_in_sessions();
            }
        }
    }

    /// Returns the view with this index, including changes by reap rounds.
    pub(crate) fn view(&self, number: u8) -> &Arc<View> {
        let changed = self.reap_views.iter().find(|changed| changed.number == number);
        changed.map_or_else(|| self.setup.view(number), |changed| &changed.view)
    }

    /// Copies the results of earlier reap rounds into a new view.
    pub(crate) fn carry_rounds(&mut self, number: u8, reaped: Reaped) {
        if reaped != Reaped::default() {
            let view = Arc::new(self.setup.view(number).carrying(reaped));
            self.reap_views.make_mut().push(ReapView { number, view });
        }
    }

    /// Returns the view that would start the round requested by this node's shard, if it may start
    /// now. No round starts after a newer decree, whose voters fail the round's preconditions.
    pub(crate) fn view_of_round(&self, at: usize) -> Option<View> {
        let view = self.view_of(at)?;
        let request = self.hosts[at].round_request.as_ref()?;
        let is_newest = view.next().is_none() && self.newest().id().epoch() == view.id().epoch();
        let may_begin = request.above == view.id() && is_newest;
        may_begin.then(|| {
            let clock = |node| clock_ms(self.setup.plan.slow_clock, self.setup.index(node));
            let clocks_ms = view.listed().into_iter().map(clock).collect();
            let floor = allowed_floor(request.floor, clocks_ms, 0);
            view.reaping(self.setup.nodes[at], request.page.clone(), floor)
        })
    }
}
