//! Adoption of views: a newer view is saved, and then given to the shards (L1).

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::NodeId,
    layout::view::{View, ViewId},
    membership::{
        change::who_must_catch_up,
        machine::Membership,
        message::MemberMessage,
        paxos::Acceptor,
        roster::{Row, Status},
        step::{MemberEffect, MemberEffects, MemberTicket, Saved},
    },
    rules::Mutant,
};

impl Membership {
    /// Saves a view that is newer than this node's; the node goes by it when it is durable (L1).
    ///
    /// A view with another number of partitions, which is fixed for life, is a peer's fault: the
    /// stored records have no place in it.
    pub(super) fn adopt(&mut self, view: Arc<View>, effects: &mut MemberEffects) {
        let is_unfit = |newest: &Arc<View>| {
            newest.id() >= view.id() || newest.partitions() != view.partitions()
        };
        if self.newest().is_some_and(is_unfit) {
            return;
        }
        if self.config.rules.mutant(Mutant::ViewNotPersisted) {
            return self.finish_adoption(view, effects);
        }
        let acceptor = if self.keeps_votes(&view) {
            self.acceptor.clone()
        } else {
            // A vote of this node's own that was saved from now on would be one on the decree that
            // made the newer view.
            self.proposer = None;
            Acceptor::default()
        };
        self.adopting = Some(view.clone());
        let was_member = self.was_member || view.lists(self.me);
        let Acceptor { promised, accepted } = acceptor;
        let saved = Saved { view: view.clone(), promised, accepted, was_member };
        let saved = Arc::new(saved);
        let ticket = MemberTicket::Adopt(view);
        effects.push(MemberEffect::Save { saved, ticket });
    }

    /// Whether promise and vote stay in force in a newer view. They do in one that was only raised:
    /// the same decree follows it.
    fn keeps_votes(&self, view: &View) -> bool {
        self.era() == Some(view.id().era()) && !self.config.rules.mutant(Mutant::RaiseForgetsVotes)
    }

    /// Goes by a view that is on disk now, if there is no newer one.
    pub(super) fn finish_adoption(&mut self, view: Arc<View>, effects: &mut MemberEffects) {
        if self.adopting.as_ref().is_some_and(|adopting| adopting.id() == view.id()) {
            self.adopting = None;
        }
        if Some(view.id()) <= self.view_id() {
            return;
        }
        if !self.keeps_votes(&view) {
            self.acceptor = Acceptor::default();
            self.proposer = None;
            self.will_propose = false;
        }
        let raise = view.id().raise;
        if raise.number > 0 && raise.by == self.me {
            self.tell_listed(&view, &[&view], effects);
        }
        self.go_by(view, effects);
    }

    /// Goes by a view that is on disk, and gives it to the shards.
    pub(super) fn go_by(&mut self, view: Arc<View>, effects: &mut MemberEffects) {
        self.has_asked = false;
        self.was_member |= view.lists(self.me);
        self.must_catch_up = who_must_catch_up(&view);
        for layout in view.layouts() {
            for member in layout.members().iter().chain(layout.draining()) {
                let name = member.name.clone();
                let address = member.address.clone();
                self.roster.add(Row::new(member.id, name, address));
            }
        }
        let before = self.view.replace(view.clone());
        self.update_statuses(before.as_deref(), &view);
        self.drop_settled();
        effects.push(MemberEffect::View(self.for_shards(view)));
        effects.push(MemberEffect::Addresses);
        self.stage_own_join();
        self.stage_own_address();
        self.propose_if_due(effects);
    }

    /// Gives every node the status that it has in the view. A former member that the view does not
    /// list any more is removed.
    ///
    /// The view before tells who was a member. The rows do not: by them, a member of a view that
    /// this node has not come to yet would be removed by a view on the way.
    fn update_statuses(&mut self, before: Option<&View>, view: &View) {
        let nodes: Vec<NodeId> = self.roster.rows().map(|row| row.node).collect();
        for node in nodes {
            let newest = view.next().unwrap_or(view.layout());
            let was_member = node == self.me && self.was_member;
            let Some(row) = self.roster.row_mut(node) else { continue };
            let status = if newest.member(node).is_some() {
                Status::Up
            } else if view.lists(node) {
                Status::Leaving
            } else if before.is_some_and(|before| before.lists(node)) || was_member {
                Status::Removed
            } else {
                Status::Joining
            };
            row.status = row.status.max(status);
        }
    }

    /// Asks a node that goes by a newer view for it, and tells this node's view to one that goes by
    /// an older one.
    pub(super) fn compare_views(
        &self,
        from: NodeId,
        theirs: Option<ViewId>,
        effects: &mut MemberEffects,
    ) {
        let mine = self.view_id();
        if theirs > mine {
            effects.push(MemberEffect::Send { to: from, message: MemberMessage::AskView });
        } else if theirs < mine {
            self.tell_view(from, effects);
        }
    }

    /// Tells this node's view to another one.
    pub(super) fn tell_view(&self, to: NodeId, effects: &mut MemberEffects) {
        if let Some(view) = &self.view {
            let message = MemberMessage::View(view.clone());
            effects.push(MemberEffect::Send { to, message });
        }
    }

    /// Tells a view to all other nodes that the views in `listing` list.
    pub(super) fn tell_listed(
        &self,
        view: &Arc<View>,
        listing: &[&View],
        effects: &mut MemberEffects,
    ) {
        let mut others: Vec<NodeId> = listing.iter().flat_map(|view| view.listed()).collect();
        others.sort_unstable();
        others.dedup();
        for to in others.into_iter().filter(|node| *node != self.me) {
            let message = MemberMessage::View(view.clone());
            effects.push(MemberEffect::Send { to, message });
        }
    }
}
