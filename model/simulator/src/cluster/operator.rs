//! Operator commands: staging membership changes and starting reap rounds.

use std::sync::Arc;

use cartwheel_driver::control::{
    Event,
    staging::{self, Refusal},
};
use cartwheel_protocol::{
    Input, ReapRun,
    membership::{MemberInput, Membership, StagedChange},
    ring::Command,
    view::View,
};

use super::{Cluster, FollowUp};
use crate::host::newest_view;

impl Cluster {
    /// Returns the newest view of any running node.
    pub fn newest_view(&self) -> Option<&Arc<View>> {
        newest_view(&self.hosts)
    }

    /// The memberships of all running nodes, in the order of their hosts.
    pub fn memberships(&self) -> impl Iterator<Item = &Membership> {
        self.hosts.iter().filter_map(|host| Some(&host.process.as_ref()?.membership))
    }

    /// Stages `command` on `host` as the change `id`.
    ///
    /// # Errors
    /// Fails with the message for the operator if the node is unavailable or rejects the change.
    pub fn stage(&mut self, host: usize, id: u128, command: Command) -> Result<(), String> {
        let accept_loss = self.accepts_losses() && matches!(command, Command::Remove(_));
        self.stage_change(host, id, StagedChange::Change { command, accept_loss, force: true })
    }

    /// Stages a command or a withdrawal, like [`Cluster::stage`].
    ///
    /// # Errors
    /// Fails like [`Cluster::stage`].
    pub fn stage_change(
        &mut self,
        host: usize,
        id: u128,
        change: StagedChange,
    ) -> Result<(), String> {
        self.stage_changes(host, vec![(id, change)])
    }

    /// Stages all of these changes, each with its id, or none.
    pub(crate) fn stage_changes(
        &mut self,
        host: usize,
        changes: Vec<(u128, StagedChange)>,
    ) -> Result<(), String> {
        let _guard = self.enable_mutant();
        let process =
            self.hosts[host].process.as_ref().filter(|_| self.hosts[host].is_responsive());
        let membership = &process.ok_or("the node does not answer")?.membership;
        let checked = staging::check(self.hosts[host].id(), membership, changes.clone());
        self.checks().check_staging(host, &changes, &checked);
        let plan = checked.map_err(|refusal| match refusal {
            Refusal::NeedsUpgrade(disposition) => disposition.to_string(),
            Refusal::Rejected(index, plan) => plan.preview.dispositions[index].1.to_string(),
            Refusal::OwnerIsAlive(node, _) => format!("{node} is not suspected"),
            Refusal::NoView
            | Refusal::Removed
            | Refusal::ReplacementIsMember(_)
            | Refusal::Full => format!("the node refuses: {refusal:?}"),
        })?;
        for staged in plan.new {
            self.control(host, Event::Input(MemberInput::Stage(staged)));
        }
        self.settle();
        Ok(())
    }

    /// Whether the change `id` is staged on a running node or in progress in the newest view.
    pub fn knows_change(&self, id: u128) -> bool {
        let is_staged = |membership: &Membership| membership.staged().any(|staged| staged.id == id);
        let is_in_progress = |view: &Arc<View>| {
            view.next().is_some() && view.change().commands.iter().any(|staged| staged.id == id)
        };
        self.newest_view().is_some_and(is_in_progress) || self.memberships().any(is_staged)
    }

    /// Starts garbage collection on `host`. Returns whether it started.
    pub fn reap(&mut self, host: usize, run: ReapRun) -> bool {
        let _guard = self.enable_mutant();
        let me = self.hosts[host].id();
        if !self.hosts[host].is_responsive() {
            return false;
        }
        let Some(process) = &mut self.hosts[host].process else { return false };
        let is_member = process.membership.view().is_some_and(|view| view.is_member(me));
        if !is_member || process.reaping.is_some() {
            return false;
        }
        process.reaping = Some(run);
        self.ghost.min_age_ms = Some(run.min_age_ms.min(self.ghost.min_age_ms.unwrap_or(u64::MAX)));
        self.follow_ups.push_back(FollowUp::Shard(host, 0, self.event_for(host, Input::Reap(run))));
        self.settle();
        true
    }

    /// Whether garbage collection is in progress on `host`.
    pub fn reaps(&self, host: usize) -> bool {
        self.hosts[host].process.as_ref().is_some_and(|process| process.reaping.is_some())
    }

    /// The number of reap rounds that running nodes have completed.
    pub fn reap_rounds(&self) -> u64 {
        self.hosts.iter().filter_map(|host| Some(host.process.as_ref()?.rounds)).sum()
    }
}
