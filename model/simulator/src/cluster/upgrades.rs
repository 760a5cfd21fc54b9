//! Rolling upgrades: the cluster starts with the oldest wire version, and its nodes are upgraded
//! one by one while the adversary stages commands that need the newest (rule U1).
//!
//! An old node runs the same core as the others. It only announces the old version in its
//! handshakes, and must never learn of anything that an old binary could not decode.

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    format::Formats,
    id::NodeId,
    layout::Command,
    membership::{MemberInput, StagedChange},
};

use super::{Cluster, FollowUp};

impl Cluster {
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
        let version = process.connected.get(&node).map(|peer| {
            let is_old = self.hosts[host].has_old_binary || self.hosts[*peer].has_old_binary;
            if is_old { Formats::SUPPORTED.oldest } else { Formats::SUPPORTED.newest }
        });
        let input = MemberInput::WireVersion { node, version };
        self.follow_ups.push_back(FollowUp::Member(host, input));
    }

    /// Checks that an old node has no new command staged, that a view with a new command has the
    /// new version, and that such a view lists no old node.
    pub(super) fn check_wire_version(&self, host: usize) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let Some(process) = &at.process else { return Ok(()) };
        let Some(view) = process.membership.view() else { return Ok(()) };
        let is_raised = view.wire_version() > Formats::SUPPORTED.oldest;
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

/// Whether the oldest binary lacks a change's command. The core's own answer is under test.
pub(super) fn is_new(change: &StagedChange) -> bool {
    let StagedChange::Change { command, .. } = change else { return false };
    matches!(command, Command::BucketSpread { .. } | Command::Upgrade(_))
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
        let newest = Formats::SUPPORTED.newest;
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
