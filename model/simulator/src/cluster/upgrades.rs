//! Rolling upgrades: the cluster starts with this build's wire version, and its nodes are upgraded
//! one by one to a pretended next version, while the adversary stages a command that needs it (rule
//! U1).
//!
//! Old and new nodes run the same core, and differ only in the versions that they support. An old
//! node must never learn of anything that needs the next version.

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    format::Formats,
    id::NodeId,
    layout::Command,
    membership::{MemberInput, StagedChange},
};

use super::{Cluster, FollowUp};

/// The versions that an upgraded node supports.
const NEXT: Formats = Formats { newest: Formats::SUPPORTED.newest + 1, ..Formats::SUPPORTED };

impl Cluster {
    /// Returns the wire versions that a host's binary supports.
    pub(super) fn formats(&self, host: usize) -> Formats {
        let is_upgraded = self.settings.upgrades() && !self.hosts[host].has_old_binary;
        if is_upgraded { NEXT } else { Formats::SUPPORTED }
    }

    /// Returns the command that raises the cluster to the newest version of this run.
    pub(super) fn upgrade_command(&self) -> Command {
        Command::Upgrade(if self.settings.upgrades() { NEXT } else { Formats::SUPPORTED }.newest)
    }

    /// Restarts a node with the new binary, if it has the old one.
    pub(super) fn upgrade(&mut self, host: usize) {
        if std::mem::take(&mut self.hosts[host].has_old_binary) {
            self.restart(host);
        }
    }

    /// Reports the wire version of a host's connection to `node`, or that there is none.
    pub(super) fn report_wire_version(&mut self, host: usize, node: NodeId) {
        let process = self.hosts[host].process.as_ref();
        let Some(process) = process.filter(|_| self.settings.upgrades()) else { return };
        let peer = process.connected.get(&node);
        let version = peer.map(|peer| self.formats(host).newest.min(self.formats(*peer).newest));
        let input = MemberInput::WireVersion { node, version };
        self.follow_ups.push_back(FollowUp::Member(host, input));
    }

    /// Checks that an old node has no new command staged, that a view with a new command has the
    /// new version, and that such a view lists no old node.
    pub(super) fn check_wire_version(&self, host: usize) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return Ok(()) };
        let Some(view) = process.membership.view() else { return Ok(()) };
        let is_raised = view.wire_version() == NEXT.newest;
        let is_old_member = |other: &&super::Host| other.has_old_binary && view.lists(other.id());
        let what = if at.has_old_binary
            && let Some(staged) = process.membership.staged().find(|of| is_new(&of.change))
        {
            format!("runs the old binary, and has received {staged}")
        } else if is_raised && let Some(old) = self.hosts.iter().find(is_old_member) {
            format!("uses the new wire version while {} runs the old binary", old.member.name)
        } else if !is_raised
            && let Some(staged) = view.change().commands.iter().find(|of| is_new(&of.change))
        {
            format!("applies {staged} and keeps the old wire version")
        } else {
            return Ok(());
        };
        let why = format!("{} {what}", at.member.name);
        Err(Violation { property: Property::UpgradesWait, about: None, why })
    }
}

/// Whether the old binary lacks a change's command. The core's own answer is under test.
pub(super) fn is_new(change: &StagedChange) -> bool {
    let StagedChange::Change { command, .. } = change else { return false };
    *command == Command::Upgrade(NEXT.newest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Adversary, Settings};

    #[test]
    fn a_new_command_must_wait_for_the_last_old_node() {
        let adversary = Some(Adversary { upgrades: true, ..Adversary::default() });
        let settings = Settings { adversary, ..Settings::new(1, 3) };
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        let newest = NEXT.newest;
        cluster.upgrade(0);
        cluster.upgrade(1);
        cluster.stage(0, 1, Command::Upgrade(newest)).expect("the command is valid");
        cluster.run_until(5_000_000);
        assert_eq!(cluster.violation(), None);

        let mut misled = cluster.clone();
        misled.step_member(0, MemberInput::WireVersion { node: NodeId(3), version: Some(newest) });
        misled.run_until(20_000_000);
        assert_eq!(misled.violation().map(|of| of.property), Some(Property::UpgradesWait));

        cluster.upgrade(2);
        cluster.run_until(20_000_000);
        assert_eq!(cluster.violation(), None);
        assert_eq!(cluster.newest_view().map(|view| view.wire_version()), Some(newest));
    }
}
