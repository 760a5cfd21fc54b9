//! The adversary: injects faults at specific steps of the protocol.
//!
//! Many rules matter only for a few milliseconds, for example while a vote is saved or a record is
//! repaired. Scheduled faults rarely hit such a window. The adversary makes the windows longer and
//! more frequent and injects faults inside them, like FoundationDB's `BUGGIFY` but from outside the
//! core. It pauses while the cluster is expected to become quiet.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    FreeSpace, ReplicationPath,
    id::NodeId,
    key::RecordKey,
    membership::MemberMessage,
    record::{Storage, Stored},
    request::{Operation, Request},
    ring::Command,
    shard_of,
};

use crate::{
    cluster::{Cluster, Purpose},
    event::{Envelope, Event, Run, TargetedFault},
    host::Host,
    settings::Adversary,
};

/// The maximum delay between a step and the fault that it triggers, in microseconds.
const MAX_FAULT_DELAY_US: u64 = 20_000;
/// One in this many crashes after a vote becomes a cluster-wide power loss.
const POWER_LOSS_ONE_IN: u64 = 2;
/// The probability per node and gossip period that a rolling upgrade takes a step.
const UPGRADE_PER_PERIOD: f64 = 0.3;
/// The probability that a node is rolled back after it has promised or voted during an upgrade.
const ROLLBACK_PPM: u64 = 100_000;
/// The timeout of a request for a corrupt record, in milliseconds.
const ACCESS_TIMEOUT_MS: u32 = 2_000;
/// The first id of the adversary's changes, chosen not to collide with the ids of operators.
const FIRST_CHANGE: u128 = 1 << 100;
/// The maximum number of messages withheld from one host.
const MAX_WITHHELD: usize = 256;
/// The maximum delivery delay of a released message, in microseconds.
const MAX_RELEASE_DELAY_US: u64 = 2_000;
/// The probability of releasing a withheld message when a shard of its receiver adopts a view,
/// which includes restarts.
pub(crate) const RELEASE_AT_VIEW: f64 = 0.2;
/// The chance that a withheld message is released when its receiver reaps a record.
pub(crate) const RELEASE_AT_REAP: f64 = 0.2;

/// What the adversary remembers.
#[derive(Clone, Debug, Default)]
pub(crate) struct AdversaryState {
    pub(crate) is_paused: bool,
    /// Whether its next pause is permanent. Otherwise a client's write ends a pause.
    pub(crate) is_retired: bool,
    has_lost_power: bool,
    /// The messages that it withholds from each host, with their senders.
    withheld: BTreeMap<usize, Vec<(NodeId, Envelope)>>,
}

impl Cluster {
    /// Pauses the adversary until a client writes again.
    pub fn pause_adversary(&mut self) {
        let _guard = self.enable_mutant();
        if std::mem::replace(&mut self.adversary.is_paused, true)
            || self.settings.adversary.is_none()
        {
            return;
        }
        (0..self.hosts.len()).for_each(|host| self.release_withheld(host, 1.0));
        for host in 0..self.hosts.len() {
            self.upgrade(host);
            if self.settings.adversary.is_some_and(|adversary| adversary.fill_ppm > 0) {
                self.set_space(host, FreeSpace::Ample);
            }
        }
        // Restart nodes with corrupt records: the background scan would take many minutes to find
        // those that no client reads.
        for host in 0..self.hosts.len() {
            if self.hosts[host].disk.records().values().any(|stored| *stored == Stored::Corrupt) {
                self.restart(host);
            }
        }
    }

    /// Makes the adversary's next pause permanent, since the final reads of atomic registers also
    /// write, and upgrades every node for good.
    pub fn retire_adversary(&mut self) {
        let _guard = self.enable_mutant();
        self.adversary.is_retired = true;
        (0..self.hosts.len()).for_each(|host| self.upgrade(host));
    }

    /// Whether the simulated operator accepts data loss.
    pub(crate) fn accepts_losses(&self) -> bool {
        self.settings.adversary.is_some_and(|adversary| adversary.accepts_losses)
    }

    /// Whether a permanent node failure is simulated as a hung disk. Never true if data loss is
    /// accepted, because a node that is declared lost must not respond (rule L3).
    pub fn hangs_disks(&self) -> bool {
        self.settings.adversary.is_some_and(|of| of.hangs_disks && !of.accepts_losses)
    }

    pub(crate) fn adversary(&self) -> Option<Adversary> {
        self.settings.adversary.filter(|_| !self.adversary.is_paused)
    }

    /// Returns the extra delay of a message in microseconds, or `None` to drop it. The adversary
    /// *blocks* one kind of message to one host for a period, in which it is delayed or dropped.
    pub(crate) fn adversary_delay(
        &mut self,
        from: usize,
        to: usize,
        envelope: &Envelope,
    ) -> Option<u64> {
        let Some(adversary) = self.adversary() else { return Some(0) };
        if let Envelope::Shard(message) = envelope
            && adversary.keeps_owners_stale
            && let Some((way, _)) = message.copies(self.hosts[to].id())
        {
            let mut rng = self.random(Purpose::Adversary, to as u64);
            let is_lost = matches!(way, ReplicationPath::Repaired | ReplicationPath::Exchanged);
            if is_lost || (way == ReplicationPath::Replicated && rng.chance(0.7)) {
                self.counts.blocked += 1;
                return (!is_lost && rng.chance(0.6)).then(|| rng.below(adversary.block_us));
            }
        }
        let block_us = adversary.block_us.max(1);
        let target = (to as u64) << 8 | kind_of(envelope);
        // Stagger the periods of different targets, so that they partly overlap.
        let shifted_us = self.now_us + Rng::of(self.settings.seed, target).below(block_us);
        let mut rng = Rng::of(self.settings.seed ^ target << 40, shifted_us / block_us);
        let is_blocked = rng.below(1_000_000) < adversary.block_ppm;
        let senders = if rng.chance(0.5) { u64::MAX } else { rng.bits() };
        if !is_blocked || senders.rotate_right(from as u32) & 1 == 0 {
            return Some(0);
        }
        self.counts.blocked += 1;
        rng.chance(0.5).then(|| block_us - shifted_us % block_us)
    }

    /// Sometimes withholds a message or its duplicate; returns whether the original is withheld.
    ///
    /// The protocol assumes no bound on delays, since a message may wait in the queue of a paused
    /// or disconnected sender. A random delay rarely ends just after the view change or reap that
    /// makes a message stale, so those events trigger the release.
    pub(crate) fn withhold(&mut self, to: usize, sender: NodeId, envelope: &Envelope) -> bool {
        let chance_ppm = self.adversary().map_or(0, |adversary| adversary.withhold_ppm);
        if chance_ppm == 0 {
            return false;
        }
        let mut rng = self.random(Purpose::Adversary, to as u64);
        let withheld = self.adversary.withheld.entry(to).or_default();
        if rng.below(1_000_000) >= chance_ppm || withheld.len() == MAX_WITHHELD {
            return false;
        }
        withheld.push((sender, envelope.clone()));
        self.counts.blocked += 1;
        let receiver = &self.hosts[to];
        if let (Envelope::Shard(message), Some(process)) = (envelope, &receiver.process)
            && matches!(message.copies(receiver.id()), Some((ReplicationPath::CaughtUp, _)))
            && receiver.disk.has_tail()
            && rng.chance(0.3)
        {
            self.events
                .add(self.now_us, Event::Inject { of: process.run, fault: TargetedFault::Crash });
        }
        !envelope.may_be_duplicated() || rng.chance(0.2)
    }

    /// Releases each message that is withheld from a host with this probability.
    pub(crate) fn release_withheld(&mut self, to: usize, probability: f64) {
        let Some(mut withheld) = self.adversary.withheld.remove(&to) else { return };
        let mut rng = self.random(Purpose::Adversary, to as u64);
        let released: Vec<_> = withheld.extract_if(.., |_| rng.chance(probability)).collect();
        for (from, envelope) in released {
            let at_us = self.now_us + rng.below(MAX_RELEASE_DELAY_US);
            self.events.add(at_us, Event::Envelope { to, from, envelope, is_stale: true });
        }
        self.adversary.withheld.insert(to, withheld);
    }

    /// Randomly schedules a crash, power loss or rollback after a node has saved a view or a vote.
    pub(crate) fn maybe_inject_after_vote(&mut self, run: Run, has_voted: bool) {
        let Some(adversary) = self.adversary() else { return };
        let is_all = has_voted && self.random(Purpose::Adversary, 0).below(POWER_LOSS_ONE_IN) == 0;
        let fault = if is_all { TargetedFault::PowerLoss } else { TargetedFault::Crash };
        self.maybe_inject(run, adversary.crash_ppm, fault);
        if self.hosts[run.host].has_staged_upgrade() {
            self.maybe_inject(run, ROLLBACK_PPM, TargetedFault::RollBack);
        }
    }

    /// Randomly schedules a crash, or corruption of the record, after a shard has written a record.
    pub(crate) fn maybe_inject_after_write(&mut self, run: Run) {
        let Some(adversary) = self.adversary() else { return };
        let written = self.hosts[run.host].disk.written().next().map(|(key, _, _)| key.clone());
        if let Some(key) = written {
            let at = &self.hosts[run.host];
            let view = at.view_of(key.partition).filter(|_| adversary.unfit_crash_ppm > 0);
            if view.is_some_and(|view| self.ghost.rounds.was_unfit(view.id(), at.id())) {
                self.maybe_inject(run, adversary.unfit_crash_ppm, TargetedFault::Crash);
            }
            self.maybe_inject(run, adversary.corrupt_ppm, TargetedFault::Corrupt(key));
        }
    }

    /// Randomly schedules a layout change after a node has received a client request.
    pub(crate) fn maybe_inject_after_request(&mut self, run: Run) {
        let Some(adversary) = self.adversary() else { return };
        self.maybe_inject(run, adversary.change_ppm, TargetedFault::Change);
    }

    /// Randomly fills or frees a node's disk, sends it a request or advances an upgrade. It is
    /// called once per gossip period.
    pub(crate) fn maybe_disturb(&mut self, host: usize) {
        let Some(adversary) = self.adversary() else { return };
        let mut rng = Self::random_at(&self.settings, self.now_us, Purpose::Period, host as u64);
        self.settle();
        if rng.below(1_000_000) < adversary.fill_ppm {
            let space = match rng.below(6) {
                0 => FreeSpace::Short,
                1 | 2 => FreeSpace::Critical,
                _ => FreeSpace::Ample,
            };
            self.set_space(host, space);
        }
        if rng.below(1_000_000) < adversary.request_ppm {
            self.send_unusual_request(host, &mut rng);
        }
        if rng.chance(UPGRADE_PER_PERIOD) && adversary.upgrades {
            self.advance_upgrade(host);
        }
        if rng.below(1_000_000) < adversary.retry_ppm {
            self.send_late_write(host, &mut rng);
        }
    }

    fn maybe_inject(&mut self, of: Run, chance_ppm: u64, fault: TargetedFault) {
        let mut rng = self.random(Purpose::Adversary, of.host as u64);
        if rng.below(1_000_000) < chance_ppm {
            let at_us = self.now_us + (rng.below(MAX_FAULT_DELAY_US) >> rng.below(4));
            self.events.add(at_us, Event::Inject { of, fault });
        }
    }

    pub(crate) fn inject(&mut self, of: Run, fault: &TargetedFault) {
        if self.adversary().is_none() || !self.hosts[of.host].is_run(of) {
            return;
        }
        let has_acted = match fault {
            TargetedFault::Crash => self.restart(of.host),
            TargetedFault::PowerLoss => {
                self.adversary.has_lost_power = true;
                (0..self.hosts.len()).filter(|host| self.restart(*host)).count() > 0
            }
            TargetedFault::Corrupt(key) => self.corrupt_record(of.host, key),
            // A new change would complete, and so hide, a vote left pending by the power loss.
            TargetedFault::Change => !self.adversary.has_lost_power && self.change_layout(of.host),
            TargetedFault::EarlyWrite(template) => {
                return self.write_to_new_bucket(of.host, *template);
            }
            TargetedFault::RollBack => self.maybe_roll_back(of.host, false),
        };
        self.counts.targeted_faults += u64::from(has_acted);
    }

    pub(crate) fn restart(&mut self, host: usize) -> bool {
        let is_responsive = self.hosts[host].is_responsive();
        if is_responsive {
            self.crash(host);
            self.start(host);
        }
        is_responsive
    }

    /// Corrupts a synced record if the fault budget allows its key to lose another copy. Returns
    /// whether it did.
    fn corrupt_record(&mut self, host: usize, key: &RecordKey) -> bool {
        let bucket = self.settings.buckets.iter().find(|bucket| bucket.name == key.key.bucket);
        let budget = bucket.map_or(0, |bucket| usize::from(bucket.w.min(bucket.strict_w)) - 1);
        let max_lost = budget.saturating_sub(self.adversary().map_or(0, |of| of.reserved_losses));
        let mut rng = self.store_rng(host);
        let Host { disk, process: Some(process), .. } = &mut self.hosts[host] else { return false };
        let shards = process.shards.len() as u16;
        let index = shard_of(key.partition, shards);
        let shard = &mut process.shards[usize::from(index)];
        // Otherwise the record may still be in memory: in the overlay, or in a prefetch.
        let is_idle = shard.inbox.is_empty() && shard.prefetches == 0;
        let is_on_disk = matches!(disk.record(key), Stored::Found(_)) && disk.is_synced(key);
        if !is_idle || !is_on_disk || !self.ghost.ledger.maybe_lose_copy(key, host, max_lost) {
            return false;
        }
        disk.corrupt(key, &mut rng);
        // The oracle has no cache, so a scan must evict the record from the real one.
        let (_, storage) = shard.driver.as_mut().expect("no turn is running").parts();
        disk.access([index, shards], storage, Duration::ZERO, |it| it.scan(key, None, 1));
        self.checks().check_store(host);
        self.trace_entry(host, || "the record is corrupted".to_owned());
        // Access the record, so that its repair races with the write that is still in progress.
        let operation =
            if self.accepts_losses() { Operation::AcceptLoss } else { Operation::GetLocal };
        let timeout_ms = ACCESS_TIMEOUT_MS;
        let key = key.key.clone();
        self.request(host, Request { key, operation, quorum: None, strict: false, timeout_ms });
        true
    }

    /// Stages a random weight for the node on `host`, or a new bucket, unless it already has a
    /// staged change.
    fn change_layout(&mut self, host: usize) -> bool {
        let process = self.hosts[host].process.as_ref();
        if process.is_none_or(|process| process.membership.staged().next().is_some()) {
            return false;
        }
        let mut rng = self.random(Purpose::Adversary, host as u64);
        let weight = Command::Weight(self.hosts[host].id(), 1 << rng.below(4));
        let command = self.maybe_create_bucket(host, &mut rng).unwrap_or(weight);
        self.stage(host, self.next_change_id(), command).is_ok()
    }

    /// Returns the id for the adversary's next staged change.
    pub(crate) fn next_change_id(&self) -> u128 {
        FIRST_CHANGE + u128::from(self.counts.targeted_faults)
    }
}

/// Returns the class of a message. Each class is blocked independently.
fn kind_of(envelope: &Envelope) -> u64 {
    let message = match envelope {
        Envelope::Shard(message) => return 8 + message.kind() as u64,
        Envelope::Member(stamped) => &stamped.message,
    };
    match message {
        MemberMessage::Gossip { .. } | MemberMessage::GossipOk { .. } => 0,
        MemberMessage::AskView | MemberMessage::View(_) => 1,
        MemberMessage::Prepare(..) => 2,
        MemberMessage::Promise(..) | MemberMessage::Rejected(..) => 3,
        MemberMessage::Accept(..) => 4,
        MemberMessage::Accepted(..) => 5,
        MemberMessage::AskClock | MemberMessage::Clock(_) => 6,
    }
}
