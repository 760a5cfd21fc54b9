//! Rolling upgrades: the cluster starts with this build's wire version. The adversary upgrades its
//! nodes to a pretended next version, rolls some back, and stages a command that needs the next
//! version (rule U1). Old and new nodes run the same core, and differ only in the versions that
//! they support.
//!
//! A ballot for the command may begin only while its proposer is connected to every node with the
//! next version. A node may be rolled back at any time after that, so the outcome may list an old
//! node. Such a node is refused by its peers, or cannot open its store, until it is upgraded again.

use cartwheel_protocol::{
    format::{decode_persistent_state, encode_persistent_state},
    membership::StagedChange,
    ring::Command,
    wire_version::{BASE_VERSION, Formats},
};

use crate::{
    cluster::{Cluster, Purpose},
    host::Host,
};

/// The probability of a rollback just before the command is staged, when every peer has seen the
/// node with the next version.
const LATE_ROLLBACK: f64 = 0.9;
/// The probability that any other step of an unfinished upgrade is a rollback.
const ROLLBACK: f64 = 0.15;
/// The probability that a node stays down after its rollback.
const STAYS_DOWN: f64 = 0.75;
/// The probability that a stopped node is upgraded when its turn comes. It is low, so that a
/// proposer's backoff ends first.
const UPGRADE_WHILE_DOWN: f64 = 0.1;

/// The id of the change that ends the base version. No operator or adversary uses it.
const FIRST_UPGRADE: u128 = 1 << 99;

/// The versions that an upgraded node supports.
pub(crate) const NEXT: Formats =
    Formats { newest: Formats::SUPPORTED.newest + 1, ..Formats::SUPPORTED };

impl Cluster {
    /// Returns the wire versions that a host's binary supports.
    pub(crate) fn formats(&self, host: usize) -> Formats {
        let is_upgraded = self.settings.upgrades() && !self.hosts[host].has_old_binary;
        if is_upgraded { NEXT } else { Formats::SUPPORTED }
    }

    /// Returns the command that raises the cluster to the newest version of this run.
    pub(crate) fn upgrade_command(&self) -> Command {
        Command::Upgrade(if self.settings.upgrades() { NEXT } else { Formats::SUPPORTED }.newest)
    }

    /// Stages the upgrade of a cluster that has begun with the base version, once that is due. In a
    /// rolling upgrade, the adversary chooses the time instead.
    pub(crate) fn maybe_leave_base_version(&mut self, host: usize) {
        let is_due = self.settings.driver.upgrade_at_us().is_some_and(|at_us| at_us <= self.now_us);
        if is_due
            && !self.settings.upgrades()
            && !self.adversary.is_paused
            && self.newest_view().is_some_and(|view| view.wire_version() == BASE_VERSION)
            && !self.knows_change(FIRST_UPGRADE)
        {
            // If this node refuses, the next one is asked.
            let _refusal = self.stage(host, FIRST_UPGRADE, self.upgrade_command());
        }
    }

    /// Takes a random step of the upgrade, as an operator who works through the node on `host`.
    pub(crate) fn advance_upgrade(&mut self, host: usize) {
        let mut rng = self.random(Purpose::Adversary, host as u64);
        let old: Vec<usize> =
            (0..self.hosts.len()).filter(|at| self.hosts[*at].has_old_binary).collect();
        let is_unfinished = !self.hosts[host].uses_next_version();
        let stages = is_unfinished && old.is_empty() && !self.hosts[host].has_staged_upgrade();
        if is_unfinished && rng.chance(if stages { LATE_ROLLBACK } else { ROLLBACK }) {
            let other =
                (host + 1 + rng.below(self.hosts.len() as u64 - 1) as usize) % self.hosts.len();
            self.maybe_roll_back(other, rng.chance(STAYS_DOWN));
        } else if let Some(&old) = rng.pick(&old)
            && (self.is_up(old) || rng.chance(UPGRADE_WHILE_DOWN))
        {
            self.upgrade(old);
        }
        if stages {
            let is_accepted =
                self.stage(host, self.next_change_id(), self.upgrade_command()).is_ok();
            self.counts.targeted_faults += u64::from(is_accepted);
        }
    }

    /// Gives a node the new binary, if it has the old one. A node that another fault has stopped
    /// stays down.
    pub(crate) fn upgrade(&mut self, host: usize) {
        if !std::mem::take(&mut self.hosts[host].has_old_binary) {
            return;
        }
        self.trace_member(host, "is upgraded");
        if self.is_up(host) || self.hosts[host].awaits_upgrade {
            self.crash(host);
            self.start(host);
        }
    }

    /// Stops an upgraded node and gives it the old binary, with which it starts unless it
    /// `stays_down`. Returns `false` and does nothing while an earlier rollback keeps a node down.
    pub(crate) fn maybe_roll_back(&mut self, host: usize, stays_down: bool) -> bool {
        let is_one_down = self.hosts.iter().any(|at| at.awaits_upgrade);
        let at = &self.hosts[host];
        if is_one_down || self.adversary.is_retired || at.has_old_binary || !at.is_responsive() {
            return false;
        }
        self.crash(host);
        self.trace_member(host, "is rolled back to the old binary");
        self.hosts[host].has_old_binary = true;
        self.hosts[host].awaits_upgrade = true;
        if !stays_down {
            self.start(host);
        }
        true
    }

    /// Whether a host's binary can decode its saved view and vote. The old binary is this build.
    pub(crate) fn can_open_store(&self, host: usize) -> bool {
        let at = &self.hosts[host];
        !at.has_old_binary
            || at.disk.saved().is_none_or(|saved| {
                decode_persistent_state(&encode_persistent_state(&saved)).is_ok()
            })
    }

    /// Whether the node on `host` refuses the one on `peer`, whose binary is older than its view.
    pub(crate) fn is_too_old(&self, peer: usize, host: usize) -> bool {
        self.hosts[peer].has_old_binary && self.hosts[host].uses_next_version()
    }

    /// Closes a node's connections to the peers that it now refuses.
    pub(crate) fn disconnect_old_peers(&mut self, host: usize) {
        for peer in 0..self.hosts.len() {
            if self.is_too_old(peer, host) {
                self.disconnect(host, peer);
                self.disconnect(peer, host);
            }
        }
    }
}

impl Host {
    /// Whether the node runs, and has staged a command that the old binary lacks.
    pub(crate) fn has_staged_upgrade(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.membership.staged().any(|of| is_new(&of.change)))
    }

    /// Whether the node runs, and its view has the next version.
    pub(crate) fn uses_next_version(&self) -> bool {
        let view = self.process.as_ref().and_then(|of| of.membership.view());
        view.is_some_and(|view| view.wire_version() == NEXT.newest)
    }
}

/// Whether the old binary lacks a change's command. The core's own answer is under test.
pub(crate) fn is_new(change: &StagedChange) -> bool {
    let StagedChange::Change { command, .. } = change else { return false };
    *command == Command::Upgrade(NEXT.newest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Adversary, Settings, StoreSettings};

    /// Returns three upgraded nodes, of which the first has staged the new command.
    fn upgrading() -> Cluster {
        let adversary = Some(Adversary { upgrades: true, ..Adversary::default() });
        let settings = Settings { adversary, ..Settings::new(1, 3) };
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        cluster.pause_adversary();
        cluster.run_until(2_000_000);
        cluster.stage(0, 1, cluster.upgrade_command()).expect("the command is valid");
        cluster
    }

    /// Runs for ten seconds, and returns which nodes use the next version.
    fn outcome(cluster: &mut Cluster) -> [bool; 3] {
        cluster.run_until(cluster.now_us + 10_000_000);
        assert_eq!(cluster.violation(), None);
        [0, 1, 2].map(|host| cluster.hosts[host].uses_next_version())
    }

    #[test]
    fn a_cluster_with_the_base_version_is_upgraded_when_that_is_due() {
        let mut settings = Settings::new(1, 3);
        settings.driver.store = Some(StoreSettings {
            cache_bytes: 0,
            min_cached_records: 1,
            min_split_bytes: 1,
            heads_from_us: 2_000_000,
            is_sled: false,
            chunk_bytes: 64,
            batch_chunks: 2,
            prefetch_us: 0,
            max_reads: 1,
            max_waiting_inputs: 1,
        });
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        for (until_us, version) in
            [(1_999_999, BASE_VERSION), (20_000_000, Formats::SUPPORTED.newest)]
        {
            cluster.run_until(until_us);
            assert_eq!(cluster.violation(), None);
            assert_eq!(cluster.newest_view().map(|view| view.wire_version()), Some(version));
        }
    }

    #[test]
    fn a_rollback_before_the_ballot_holds_up_the_upgrade() {
        for stays_down in [false, true] {
            let mut cluster = upgrading();
            assert!(cluster.maybe_roll_back(2, stays_down));
            assert_eq!(outcome(&mut cluster), [false; 3]);
            cluster.upgrade(2);
            assert_eq!(outcome(&mut cluster), [true; 3]);
        }
    }

    #[test]
    fn a_node_that_is_rolled_back_during_the_ballot_is_shut_out_until_its_upgrade() {
        for has_voted in [false, true] {
            let mut cluster = upgrading();
            let is_voter = |at: &Host| {
                let saved = at.disk.durable_saved().expect("it is a member");
                let has_promised = saved.promised.round > 0 && saved.promised.proposer != at.id().0;
                has_promised && saved.accepted.is_some() == has_voted
            };
            let voter = loop {
                if let Some(voter) = cluster.hosts.iter().position(is_voter) {
                    break voter;
                }
                assert!(cluster.now_us < 20_000_000, "no ballot has reached a node");
                cluster.run_until(cluster.now_us + 10);
            };
            assert!(cluster.maybe_roll_back(voter, false));
            assert_eq!(cluster.is_up(voter), !has_voted);
            assert_eq!(outcome(&mut cluster), [0, 1, 2].map(|host| host != voter));
            assert!(cluster.hosts[voter].process.iter().all(|of| of.connected.is_empty()));
            cluster.upgrade(voter);
            assert_eq!(outcome(&mut cluster), [true; 3]);
        }
    }
}
