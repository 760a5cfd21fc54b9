//! Progress during an outage: hinted handoff, anti-entropy, gossip and consensus must finish among
//! the live nodes while a minority stays down.
//!
//! Scheduled faults end, and work that waited for a dead node then finishes too. This check
//! therefore clones the cluster, takes a minority out for good, ends all other faults, and runs the
//! clone without clients. It does not affect the cluster. The remaining hints must then be idle.

use std::sync::Arc;

use cartwheel_environment::{ZoneLatency, rng::Rng};
use cartwheel_properties::{Property, Share, Violation, claims::handoff_targets};
use cartwheel_protocol::{
    FreeSpace,
    id::NodeId,
    key::RecordKey,
    record::{Record, Stored},
    view::View,
};

use crate::{
    DiskSpeed, DriverSettings, Link, Network,
    cluster::{Cluster, Purpose, checks::object_of},
    host::Host,
};

/// The interval at which hints are counted, and the first one at which a clone is inspected.
const POLL_US: u64 = 200_000;
/// The time by which one outage is tried even if no node has a backlog.
const FIRST_OUTAGE_US: u64 = 3_000_000;
/// A node's backlog of hints must grow by this factor to be worth another outage.
const BACKLOG_GROWTH: usize = 3;
/// The time that the live nodes get. Anti-entropy may wait a minute for a dead partner.
pub(super) const PATIENCE_US: u64 = 200_000_000;
/// The smallest backlog of hints whose disk reads are checked.
const MIN_WAITING_HINTS: usize = 50;
/// The time in which the live nodes count their hints, after their offers have timed out.
const SETTLE_US: u64 = 3_000_000;
/// The number of handoff intervals for which disk reads are counted.
const IDLE_INTERVALS: u64 = 4;

/// The schedule of outages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outages {
    next_us: u64,
    /// The largest number of pending handoffs of one node at the last outage.
    backlog: Option<usize>,
}

/// The way in which a node is out of service.
#[derive(Clone, Copy)]
enum Outage {
    Down,
    Paused,
    Full,
}

impl Cluster {
    /// Tries an outage early in a run, and whenever a backlog of hints is much longer than before.
    pub(crate) fn maybe_check_progress(&mut self) {
        if !self.settings.checks_liveness || self.now_us < self.outages.next_us {
            return;
        }
        self.outages.next_us = self.now_us + POLL_US;
        let Some(view) = self.newest_view() else { return };
        let backlogs = self.hosts.iter().map(|host| handoffs(host, view));
        let backlog = backlogs.max_by_key(Vec::len).unwrap_or_default();
        let has_grown = backlog.len() >= BACKLOG_GROWTH * self.outages.backlog.unwrap_or(0).max(2);
        let is_overdue = self.outages.backlog.is_none() && self.now_us >= FIRST_OUTAGE_US;
        if !has_grown && !is_overdue {
            return;
        }
        // The owner at the head of the queue is the most likely to block the others.
        let first = backlog.first().and_then(|(_, owner)| self.host_of(*owner));
        self.outages.backlog = Some(backlog.len());
        let behaviour = self.behaviour.take();
        let survived = self.clone().survive_outage(first);
        self.behaviour = behaviour;
        self.counts.outages += Share::one(survived != Ok(false));
        self.record_violation(survived.map(drop));
    }

    /// Takes a minority out of service, starting with `first`, and waits for the other nodes.
    /// Returns whether the cluster could spare one.
    fn survive_outage(mut self, first: Option<usize>) -> Result<bool, Violation> {
        let began_us = self.now_us;
        let mut rng = self.random(Purpose::Adversary, 0);
        self.end_faults();
        let Some(outage) = self.take_out_minority(first, &mut rng) else { return Ok(false) };

        let mut waited_us = POLL_US;
        let violation = loop {
            self.run_without_clients(began_us + waited_us);
            if let Some(violation) = self.ghost.violation.take() {
                break violation;
            }
            match self.check_live_nodes() {
                Ok(()) => match self.check_waiting_hints() {
                    Ok(()) => return Ok(true),
                    Err(violation) => break violation,
                },
                Err(violation) if waited_us >= PATIENCE_US => break violation,
                Err(_) => waited_us = PATIENCE_US.min(waited_us + POLL_US.max(waited_us / 4)),
            }
        };

        let why = format!(
            "if {outage} from {:.1} s on and all other faults end, then {} s later {violation}",
            began_us as f64 / 1e6,
            (self.now_us - began_us) / 1_000_000
        );
        Err(Violation { property: violation.property, about: None, why })
    }

    pub(crate) fn run_without_clients(&mut self, until_us: u64) {
        while self.now_us < until_us && self.ghost.violation.is_none() {
            self.outcomes.clear();
            self.run_until(until_us);
        }
    }

    /// Checks that a backlog for unresponsive owners is read less than once in several handoff
    /// intervals. A full disk is exempt, because its node responds and is asked again.
    fn check_waiting_hints(&mut self) -> Result<(), Violation> {
        let Some(view) = self.newest_view().cloned() else { return Ok(()) };
        let responsive = || self.hosts.iter().filter(|host| host.is_responsive());
        let hints: usize = responsive().map(|host| handoffs(host, &view).len()).sum();
        if hints < MIN_WAITING_HINTS || responsive().any(|host| host.space != FreeSpace::Ample) {
            return Ok(());
        }
        let interval_us = u64::from(self.settings.core.handoff_every_ms) * 1_000;
        let core = &self.settings.core;
        let timeout_us = (u64::from(core.transfer_timeout_ms) * 1_000) << core.retransmit_doublings;
        self.run_without_clients(self.now_us + timeout_us);
        self.ghost.transfers.writing_steps = 0;
        self.run_without_clients(self.now_us + SETTLE_US);
        self.ghost.transfers.handoff_reads = 0;
        self.run_without_clients(self.now_us + IDLE_INTERVALS * interval_us);
        if let Some(violation) = self.ghost.violation.take() {
            return Err(violation);
        }
        let reads = self.ghost.transfers.handoff_reads;
        // A new view changes the targets of all hints, and a write that was still queued on a slow
        // link may be a hint for a live owner.
        let is_new_view = self.newest_view().is_none_or(|new| new.id() != view.id());
        if reads < hints as u64 || is_new_view || self.ghost.transfers.writing_steps > 0 {
            return Ok(());
        }
        let why = format!("{hints} hints cost {reads} reads in {IDLE_INTERVALS} handoff intervals");
        Err(Violation { property: Property::WaitingHintsAreNotRead, about: None, why })
    }

    /// Ends all faults, except that stopped nodes stay down, as do those with a hung disk.
    pub(super) fn end_faults(&mut self) {
        let settings = Arc::make_mut(&mut self.settings);
        settings.checks_liveness = false;
        settings.runs_barriers = false;
        settings.encodes_messages = false;
        settings.network = Network::SOUND;
        settings.disk = DiskSpeed::SOUND;
        settings.driver = DriverSettings::default();
        settings.zone_latency = ZoneLatency::default();
        self.watched = None;
        self.member_trace = None;
        for (from, to) in self.network.links() {
            self.set_link(from, to, Link::default());
        }
        for host in 0..self.hosts.len() {
            self.hosts[host].disk.is_audited = false;
            self.pause(host, false);
            self.set_space(host, FreeSpace::Ample);
            if self.hosts[host].is_hung {
                self.crash(host);
            }
        }
        self.retire_adversary();
        self.pause_adversary();
    }

    /// Takes up to a minority of the members out of service, and describes their outage. Returns
    /// `None` if more are down already.
    fn take_out_minority(&mut self, first: Option<usize>, rng: &mut Rng) -> Option<String> {
        let view = self.newest_view()?.clone();
        let members = view.layout().members();
        let down = members.iter().filter(|member| self.live(member.id).is_none());
        let mut out: Vec<String> = down.map(|of| format!("{} stays down", of.name)).collect();
        let spare = ((members.len() - 1) / 2).checked_sub(out.len())?;

        let live = members.iter().filter(|member| self.live(member.id).is_some());
        let mut hosts: Vec<usize> = live.filter_map(|member| self.host_of(member.id)).collect();
        rng.shuffle(&mut hosts);
        // The sort is stable, so the hosts after `first` stay shuffled.
        hosts.sort_by_key(|host| Some(*host) != first);
        hosts.truncate(if rng.chance(0.7) { spare.min(1) } else { spare });

        for host in hosts {
            let how = match rng.pick(&[Outage::Down, Outage::Down, Outage::Paused, Outage::Full])? {
                Outage::Down => {
                    self.crash(host);
                    "down"
                }
                Outage::Paused => {
                    self.pause(host, true);
                    "paused"
                }
                Outage::Full => {
                    self.set_space(host, FreeSpace::Critical);
                    "out of disk space"
                }
            };
            out.push(format!("{} stays {how}", self.hosts[host].member.name));
        }
        (!out.is_empty()).then(|| out.join(", "))
    }

    /// Returns the host of a node that is in service.
    fn live(&self, node: NodeId) -> Option<&Host> {
        let host = &self.hosts[self.host_of(node)?];
        (host.is_responsive() && host.space == FreeSpace::Ample).then_some(host)
    }

    /// Checks that no work is left that needs only live nodes.
    fn check_live_nodes(&self) -> Result<(), Violation> {
        let responsive = self.hosts.iter().filter(|host| host.is_responsive());
        let views = responsive.filter_map(|host| host.process.as_ref()?.membership.view());
        let Some(view) = views.max_by_key(|view| view.id()) else { return Ok(()) };
        let members = view.layout().members();
        let voters = members.iter().filter(|member| self.live(member.id).is_some()).count();
        for host in view.listed().into_iter().filter_map(|node| self.live(node)) {
            let stuck = |property, what: String| {
                let why = format!("{} {what}", host.member.name);
                Err(Violation { property, about: None, why })
            };
            let Some(saved) = host.disk.saved().filter(|saved| saved.view.id() >= view.id()) else {
                return stuck(Property::GossipConverges, format!("has not adopted {}", view.id()));
            };
            if saved.accepted.is_some() && 2 * voters > members.len() {
                return stuck(Property::ConsensusTerminates, "has an undecided vote".to_owned());
            }
            for (key, owner) in handoffs(host, view) {
                if let Some(owner) = self.live(owner) {
                    let what = format!("has not handed {} off to {}", key.key, owner.member.name);
                    return stuck(Property::HintedHandoffCompletes, what);
                }
            }
            for key in host.disk.records().keys() {
                if let Some(other) = self.differing_owner(host, key, view) {
                    let what = format!("and {} differ in {}", other.member.name, key.key);
                    return stuck(Property::AntiEntropyConverges, what);
                }
            }
        }
        Ok(())
    }

    /// Returns a live owner whose copy differs from that of `host`, if that is an owner too. The
    /// catch-up of a new owner and the repair of a corrupt record may have to wait for a quorum.
    fn differing_owner(&self, host: &Host, key: &RecordKey, view: &View) -> Option<&Host> {
        let n = view.bucket(&key.key.bucket)?.n;
        let owners = view.owners(key.partition, n);
        let compares = |host: &Host| {
            let stored = host.disk.record(key);
            owners.contains(&host.id())
                && !view.must_catch_up(host.id(), key.partition, n)
                && matches!(stored, Stored::Absent | Stored::Found(Record { corrupt: None, .. }))
        };
        if !compares(host) {
            return None;
        }
        let own = object_of(host.disk.record(key));
        let mut others = owners.iter().filter_map(|owner| self.live(*owner));
        others.find(|other| compares(other) && object_of(other.disk.record(key)) != own)
    }
}

/// Returns a host's pending handoffs in scan order, each as a key and an owner.
fn handoffs<'a>(host: &'a Host, view: &View) -> Vec<(&'a RecordKey, NodeId)> {
    let mut pending = Vec::new();
    for (key, stored) in host.disk.records() {
        if let Stored::Found(record) = stored {
            let owners = handoff_targets(host.id(), view, key, record);
            pending.extend(owners.into_iter().map(|owner| (key, owner)));
        }
    }
    pending
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{id::AddId, key::Key, object::Object, vector_clock::VersionVector};

    use super::*;
    use crate::Settings;

    #[test]
    fn live_owners_must_converge_while_the_third_is_down() {
        let mut settings = Settings::new(1, 3);
        settings.core.tree_rescan_every_ms = 0;
        let key = Key::new(settings.buckets[0].name.clone(), *b"k");
        let mut cluster = Cluster::new(settings).expect("the layout forms");
        cluster.run_until(1_000_000);
        // Anti-entropy cannot see this record until a restart rebuilds the trees.
        let key = cluster.newest_view().expect("the nodes run").place(key);
        let object = Object::from_parts(VersionVector::default(), Vec::new(), vec![AddId(1)]);
        cluster.hosts[0]
            .disk
            .overwrite(&key, Stored::Found(Record { object, ..Record::default() }));
        let violation = cluster.clone().survive_outage(Some(2)).expect_err("n2 lacks the record");
        assert_eq!(violation.property, Property::AntiEntropyConverges, "{violation}");
        cluster.restart(0);
        assert_eq!(cluster.survive_outage(Some(2)), Ok(true));
    }
}
