//! Staging: accepts changes from operators and from this node, and keeps them until they are
//! settled.

use crate::{
    id::NodeId,
    layout::{
        Command, Staged, StagedChange,
        view::{View, ViewId},
    },
    membership::{
        machine::Membership,
        roster::Status,
        selection::ChangePreview,
        settled::{is_settled, own_id},
    },
    rules::Mutant,
};

impl Membership {
    /// Keeps a staged change, unless nothing is to be done for it any more or there are too many.
    pub(super) fn stage(&mut self, staged: Staged) {
        if self.is_over(&staged) {
            return;
        }
        let has_room = self.staged.len() < Staged::MAX;
        match self.staged.get_mut(&staged.id) {
            Some(known) => known.base = known.base.max(staged.base),
            None if has_room => {
                self.staged.insert(staged.id, staged);
            }
            None => {}
        }
    }

    /// Whether nothing is to be done for a staged change any more, as far as this node knows: it is
    /// settled, or about a node that was removed for good.
    fn is_over(&self, staged: &Staged) -> bool {
        let is_removed =
            |node| self.roster.row(node).is_some_and(|row| row.status == Status::Removed);
        let forgets = self.config.rules.mutant(Mutant::SettledForgotten);
        staged.command().is_some_and(|command| command.nodes().any(is_removed))
            || self.view.as_deref().is_some_and(|view| !forgets && is_settled(view, staged))
    }

    /// Drops the staged changes for which nothing is to be done any more.
    pub(super) fn drop_settled(&mut self) {
        let mut staged = core::mem::take(&mut self.staged);
        staged.retain(|_, staged| !self.is_over(staged));
        self.staged = staged;
    }

    /// Stages this node's own join, if it is to be a member and never was one.
    ///
    /// A member with its name is a node whose disk was lost: it is replaced, once it is suspected
    /// and its heartbeat has stopped for everybody. While it lives nothing is staged: neither a
    /// mistyped name nor a refused connection must evict a node.
    pub(super) fn stage_own_join(&mut self) {
        let Some(view) = self.view.clone().filter(|_| !self.was_member) else { return };
        let Some(command) = self.config.joins.clone() else { return };
        let Command::Join(new) = &command else {
            return self.stage_own(command, &view);
        };
        let newest = view.next().unwrap_or(view.layout());
        let namesake = newest.members().iter().find(|member| member.name == new.name);
        match namesake.map(|member| member.id) {
            None => self.stage_own(command, &view),
            Some(old) if self.detector.suspects(old) && self.is_still(old) => {
                let new = new.clone();
                self.stage_own(Command::Replace { old, new }, &view);
            }
            Some(_) => {}
        }
    }

    /// Stages a change of this node's address, if the layout has another one: clients go by the
    /// layout. A node may move back, and a change may be given up, so each view has an id of its
    /// own for it.
    pub(super) fn stage_own_address(&mut self) {
        let Some(view) = self.view.clone() else { return };
        let newest = view.next().unwrap_or(view.layout());
        let address = &self.config.address;
        if newest.member(self.me).is_none_or(|member| member.address == *address) {
            return;
        }
        let command = Command::Address(self.me, address.clone());
        let run = self.config.run.incarnation.0;
        let decree = view.id().decree;
        let id = own_id(&command) ^ (u128::from(run) << 64 | u128::from(decree));
        let change = StagedChange::Change { command, accept_loss: false, force: false };
        if self.staged.values().all(|staged| staged.change != change) {
            self.stage(Staged { id, base: view.layout().number(), change });
        }
    }

    /// Stages that this node is forgotten, if it was removed and all of its shards are drained.
    pub(super) fn stage_own_forget(&mut self) {
        let drained = self.shards.iter().map(|shard| shard.drained).min().flatten();
        let Some(drained) = drained else { return };
        if let Some(view) = self.view.clone().filter(|view| drained.era() == view.id().era()) {
            self.stage_own(Command::Forget(self.me), &view);
        }
    }

    /// Stages that the node whose place this one took is forgotten, since it cannot drain: it had
    /// this node's name and address and is silent, so its disk is lost. What it held is repaired
    /// once this node has caught up, which it must before it is a member alone, and has compared
    /// all its trees with all other owners since.
    pub(super) fn stage_forget_of_predecessor(&mut self) {
        let Some(view) = self.view.clone().filter(|view| view.next().is_none()) else { return };
        let compared = self.shards.iter().map(|shard| shard.compared_all).min().flatten();
        let Some(own) = view.layout().member(self.me) else { return };
        if compared.map(ViewId::era) != Some(view.id().era()) {
            return;
        }
        for old in view.layout().draining() {
            let had_its_place = old.name == own.name && old.address == own.address;
            if had_its_place && self.detector.suspects(old.id) && self.is_still(old.id) {
                self.stage_own(Command::Forget(old.id), &view);
            }
        }
    }

    /// Stages a command of this node's own. Its id is always the same, so that the node does not
    /// ask again for what a decree has settled or an operator has withdrawn.
    fn stage_own(&mut self, command: Command, view: &View) {
        let id = own_id(&command);
        let change = StagedChange::Change { command, accept_loss: false, force: false };
        self.stage(Staged { id, base: view.layout().number(), change });
    }

    /// The owner that a change names as lost (L3) and that this node has no reason to think dead.
    ///
    /// To name a living one gives up what it was promised: a strict read that it answers by itself
    /// may be stale.
    pub fn names_a_living_owner(&self, change: &StagedChange) -> Option<NodeId> {
        let StagedChange::Change { command, accept_loss: true, .. } = change else { return None };
        command.dead_node().filter(|node| !self.detector.suspects(*node))
    }

    /// Shows what these changes would do to the layout that follows the change under way. `None`
    /// before there is a view.
    ///
    /// It goes by this node's opinion about which owners live.
    pub fn preview(&self, staged: &[Staged]) -> Option<ChangePreview> {
        Some(ChangePreview::new(self.view()?, staged, &self.suspected()))
    }
}
