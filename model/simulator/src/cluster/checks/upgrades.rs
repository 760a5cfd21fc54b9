//! Checks of rolling upgrades: nothing new is sent or stored until every node understands it (U1).

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::NodeId,
    membership::{Decree, MemberInput, MemberMessage, MemberTimer, Proposal},
    ring::Command,
};

use super::Checks;
use crate::cluster::inputs::upgrades::is_new;

impl Checks<'_> {
    /// Before a node begins a ballot, records whom it suspects, and a member, draining node or
    /// staged joiner that is not connected with the next version.
    pub(crate) fn note_ballot(&mut self, host: usize, input: &MemberInput) {
        let me = self.hosts[host].id();
        if let MemberInput::Timeout(MemberTimer::Propose) = input
            && let Some(process) = &self.hosts[host].process
            && let Some(view) = process.membership.view()
        {
            let joiners = process.membership.staged().filter_map(|staged| {
                let (Command::Join(new) | Command::Replace { new, .. }) =
                    staged.change.command()?
                else {
                    return None;
                };
                Some(new.id)
            });
            let mut peers = view.listed().into_iter().chain(joiners).filter(|node| *node != me);
            let ghost = &mut self.ghost.processes[host];
            ghost.upgrade_blocker = peers.find(|node| !ghost.upgraded_peers.contains(node));
            ghost.suspected_at_ballot = process.membership.suspected();
        }
    }

    /// Checks a message of a node whose view has the old version: it gossips the new command only
    /// to upgraded peers, and proposes it only if no node was missing when the ballot began. A
    /// proposal that an earlier vote binds is exempt, because it may have been decided.
    pub(crate) fn check_sent_version(
        &self,
        host: usize,
        to: NodeId,
        message: &MemberMessage,
    ) -> Result<(), Violation> {
        if self.hosts[host].process.is_none() || self.hosts[host].uses_next_version() {
            return Ok(());
        }
        let ghost = &self.ghost.processes[host];
        let what = if let MemberMessage::GossipOk { staged, .. } = message
            && staged.iter().any(|of| is_new(&of.change))
            && !ghost.upgraded_peers.contains(&to)
        {
            format!("gossips the upgrade to {to}, which is not connected with the new wire version")
        } else if let MemberMessage::Accept(.., Proposal { decree, is_bound: false }) = message
            && raises_version(decree)
            && let Some(node) = ghost.upgrade_blocker
        {
            let is_old = self.host_of(node).is_some_and(|at| self.hosts[at].has_old_binary);
            format!(
                "proposes the upgrade, although {node} was not connected with the new wire version \
                 when the ballot began{}",
                if is_old { ", and has the old binary" } else { "" }
            )
        } else {
            return Ok(());
        };
        Err(self.violates_upgrade(host, &what))
    }

    /// Checks that an old node runs with no command, vote or view of the next version, and that a
    /// view with a new command has that version.
    pub(crate) fn check_wire_version(&self, host: usize) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return Ok(()) };
        let Some(view) = process.membership.view() else { return Ok(()) };
        let is_raised = at.uses_next_version();
        let has_voted = || {
            let saved = at.disk.saved();
            saved.is_some_and(|of| of.accepted.iter().any(|vote| raises_version(&vote.decree)))
        };
        let what = if at.has_old_binary && (is_raised || at.has_staged_upgrade() || has_voted()) {
            "runs the old binary with a command, vote or view of the new wire version".to_owned()
        } else if !is_raised
            && let Some(staged) = view.change().commands.iter().find(|of| is_new(&of.change))
        {
            format!("applies {staged} and keeps the old wire version")
        } else {
            return Ok(());
        };
        Err(self.violates_upgrade(host, &what))
    }

    fn violates_upgrade(&self, host: usize, what: &str) -> Violation {
        let why = format!("{} {what}", self.hosts[host].member.name);
        Violation { property: Property::UpgradesWaitForEveryNode, about: None, why }
    }
}

fn raises_version(decree: &Decree) -> bool {
    matches!(decree, Decree::Joint { commands, .. } if commands.iter().any(|of| is_new(&of.change)))
}
