//! Node lifecycle and faults: starts, crashes, pauses, lost or corrupt disks, and clock skew.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_driver::{
    commit::ShardId,
    control::{self, Incarnations},
    shard as driver,
};
use cartwheel_protocol::{
    FreeSpace, Input, Replica,
    id::{Incarnation, NodeId},
    key::RecordKey,
    membership::{Claim, ClusterClock, MemberConfig, MemberInput, Membership},
    mutants::Mutant,
    ring::{Command, Member},
};

use crate::{
    cluster::{Cluster, Purpose, RequestOutcome},
    disk::Disk,
    event::{Event, Run},
    host::{Host, Process, Shard, address, host_of, incarnation, member},
};

/// The number of records per disk page. One flipped bit corrupts all of them.
const PAGE: usize = 4;

impl Cluster {
    /// The number of hosts.
    pub fn hosts(&self) -> usize {
        self.hosts.len()
    }

    /// Returns the identity with which the node on `host` starts.
    pub fn member(&self, host: usize) -> &Member {
        &self.hosts[host].member
    }

    /// Returns the host of `node`, or `None` if no host has its disk.
    pub fn host_of(&self, node: NodeId) -> Option<usize> {
        host_of(&self.hosts, node)
    }

    /// Whether a process runs at a host, paused or not.
    pub fn is_up(&self, host: usize) -> bool {
        self.hosts[host].process.is_some()
    }

    /// The number of records on a host's disk.
    pub fn records(&self, host: usize) -> usize {
        self.hosts[host].disk.records().len()
    }

    /// Adds a host with an empty disk and no process. Gaps in the numbering are filled with unused
    /// hosts.
    pub fn add_host(&mut self, host: usize, zone: usize) {
        while self.hosts.len() <= host {
            let next = member(self.hosts.len(), 0, zone);
            self.hosts.push(Host::new(next, zone, &self.settings));
        }
        (self.hosts[host].member, self.hosts[host].zone) = (member(host, 0, zone), zone);
    }

    /// Sets the hosts that nodes get as seeds when they start. A running node keeps its own.
    pub fn set_seeds(&mut self, seeds: Vec<usize>) {
        self.seeds = seeds;
    }

    /// Sets the command that the node on `host` stages to join the cluster.
    pub fn set_joins(&mut self, host: usize, joins: Option<Command>) {
        self.hosts[host].joins = joins;
    }

    /// Starts the node on `host`, unless it is already running or its binary cannot open its store.
    pub fn start(&mut self, host: usize) {
        let _guard = self.enable_mutant();
        if self.is_up(host) || !self.can_open_store(host) {
            return;
        }

        self.hosts[host].awaits_upgrade = false;
        let incarnation = incarnation(host, self.hosts[host].runs + 1);
        self.check(|checks| checks.judge_store(host, |at| &at.disk).map(drop));
        let run = self.spawn(host, incarnation);

        self.ghost.decrees.node_started(self.hosts[host].id());
        self.start_control(host);
        if let Some(join) = self.hosts[host].joins.clone() {
            self.control(host, control::Event::Input(MemberInput::Join(join)));
        }
        if self.hosts[host].space != FreeSpace::Ample {
            self.notify_shards(host, &Input::Space(self.hosts[host].space));
        }

        let soon = self.random(Purpose::Start, host as u64).below(20_000);
        self.events.add(self.now_us + soon, Event::Seeds { of: run });
        self.settle();
    }

    /// Creates the process on `host`, without passing it any input.
    pub(crate) fn spawn(&mut self, host: usize, incarnation: Incarnation) -> Run {
        let formats = self.formats(host);
        let at = &mut self.hosts[host];
        at.runs += 1;
        let run = Run { host, number: at.runs };
        at.disk.open();
        at.disk.past = at.disk.past.begin(incarnation, at.disk.commits);
        at.disk.incarnation = Some(incarnation);

        self.ghost.note_spawn(host, at.shards);

        let me = at.id();
        let core = self.settings.core.clone();
        let config = MemberConfig {
            shards: at.shards,
            gossip_every_ms: self.settings.gossip_every_ms,
            suspect_after: self.settings.suspect_after,
            backoff_ms: self.settings.backoff_ms,
            run: at.disk.past.last(),
            formats,
            ..MemberConfig::new(&at.member.name, &at.member.address)
        };

        let core = std::sync::Arc::new(core);
        let limits = self.settings.driver.limits(at.shards);
        let shard = |index| {
            let replica = Replica::new(me, incarnation, core.clone()).of_shard(index, at.shards);
            Shard::new(driver::Shard::new(replica, ShardId(index), at.shards, limits))
        };

        at.process = Some(Process {
            run,
            started_us: self.now_us,
            membership: Membership::new(me, config),
            clock: ClusterClock::new(me, incarnation),
            control: None,
            wakeups_us: BTreeSet::new(),
            incarnations: Incarnations::new(at.disk.past.clone(), at.disk.known.clone()),
            peers: BTreeMap::new(),
            seed_watch: None,
            connected: BTreeMap::new(),
            reported: BTreeMap::new(),
            shards: (0..at.shards).map(shard).collect(),
            syncing_since_us: None,
            slow_until_us: 0,
            hung_sync: None,
            calls: BTreeMap::new(),
            reaping: None,
            rounds: 0,
        });
        run
    }

    /// Kills a process. A random prefix of each shard's unsynced steps survives.
    pub fn crash(&mut self, host: usize) {
        self.note_step(host, || "crashes".to_owned());
        self.hosts[host].deferred = None;
        let Some(process) = self.hosts[host].process.take() else { return };
        self.trace_member(host, "crashes");
        self.ghost.transfers.faults += 1;
        let mut rng = self.random(Purpose::Crash, host as u64);
        let mut store_rng = self.store_rng(host);
        let keep = |steps| rng.below(steps + 1);
        self.counts.steps_lost += self.hosts[host].disk.crash(keep, &mut store_rng);
        self.checks().check_store(host);
        if self.settings.shards_vary {
            self.hosts[host].shards = 1 + rng.below(3) as u16;
        }
        for number in process.calls.into_keys() {
            self.respond(host, number, RequestOutcome::Closed);
        }
        for other in 0..self.hosts.len() {
            self.disconnect(other, host);
        }
        self.trace_entry(host, || "its process has ended".to_owned());
    }

    /// Pauses or resumes a process.
    pub fn pause(&mut self, host: usize, is_paused: bool) {
        let at = &mut self.hosts[host];
        if is_paused && at.process.is_some() {
            at.deferred.get_or_insert_default();
        } else if let Some(deferred) = at.deferred.take() {
            self.ghost.transfers.faults += 1;
            for mut event in deferred {
                if let Event::Envelope { is_stale, .. } = &mut event {
                    *is_stale = true;
                }
                self.events.add(self.now_us, event);
            }
            self.resume_shards(host);
        }
    }

    /// Wipes the disk of a stopped host. The host restarts with a new node id.
    pub fn lose_disk(&mut self, host: usize) {
        let _guard = self.enable_mutant();
        let at = &mut self.hosts[host];
        assert!(at.process.is_none(), "the node runs");
        at.disks_lost += 1;
        if !Mutant::WipedDiskKeepsIdentity.is_enabled() {
            at.member.id = member(host, at.disks_lost, 0).id;
        }
        at.disk = Disk::new(self.settings.driver.store.as_ref());
        at.is_hung = false;
        self.ghost.ledger.lost_disk(at.zone);
        self.trace_member(host, "loses its disk");
        self.trace_entry(host, || "its disk is lost".to_owned());
    }

    /// Takes a snapshot of a host's disk.
    pub fn copy_disk(&mut self, host: usize) {
        let mut copy = self.hosts[host].disk.clone();
        // A file-level copy includes the unsynced writes.
        copy.sync(copy.step(), &mut self.store_rng(host));
        self.hosts[host].copy = Some(Box::new(copy));
    }

    /// Rolls a stopped host's disk back to its snapshot, if there is one. Returns whether peers
    /// know of a newer state of the store, which then must not serve again (rule I3).
    ///
    /// Rule I3 cannot detect a rollback of commits that no reachable peer knows of. Such a fault is
    /// outside the fault budget, so the disk is left unchanged.
    pub fn restore_disk(&mut self, host: usize) -> bool {
        let _guard = self.enable_mutant();
        let claim = self.judge_copy(host);
        let is_behind = matches!(claim, Some(Claim::Behind(_)));
        let at = &mut self.hosts[host];
        let Some(copy) = at.copy.take() else { return false };
        if is_behind || copy.progress() >= at.disk.progress() {
            at.disk = *copy;
            self.ghost.rolled_back.insert(at.id());
            self.ghost.ledger.lost_disk(at.zone);
            self.trace_entry(host, || "its disk is rolled back".to_owned());
        }
        is_behind
    }

    /// Whether a process started from the disk snapshot may serve now (rule I3): the original node
    /// is unresponsive, and no reachable peer knows of a newer state.
    pub fn may_copy_serve(&mut self, host: usize) -> bool {
        let _guard = self.enable_mutant();
        self.judge_copy(host) == Some(Claim::Free)
    }

    /// Returns the core's verdict on the disk snapshot, or `None` if there is no snapshot. A wrong
    /// verdict is recorded as a violation and also returns `None`.
    fn judge_copy(&mut self, host: usize) -> Option<Claim> {
        self.hosts[host].copy.as_ref()?;
        let judged = self.checks().judge_store(host, |at| at.copy.as_ref().expect("it exists"));
        judged.map_err(|violation| self.record_violation(Err(violation))).ok()
    }

    /// Corrupts records on a stopped host, and returns their number. Corrupts one page at each
    /// offset in `at_ppm` (parts per million of the disk), or with `to_end` everything from the
    /// lowest offset on.
    pub fn corrupt(&mut self, host: usize, at_ppm: &[u32], to_end: bool) -> usize {
        let mut rng = self.store_rng(host);
        let disk = &mut self.hosts[host].disk;
        let keys: Vec<RecordKey> = disk.records().keys().cloned().collect();
        let places = at_ppm.iter().map(|ppm| keys.len() * *ppm as usize / 1_000_000);
        let mut corrupted: Vec<&RecordKey> = if to_end {
            places.min().and_then(|first| keys.get(first..)).into_iter().flatten().collect()
        } else {
            places.flat_map(|place| keys.iter().skip(place).take(PAGE)).collect()
        };
        corrupted.sort_unstable();
        corrupted.dedup();
        for key in &corrupted {
            disk.corrupt(key, &mut rng);
            self.ghost.ledger.mark_corrupt(key);
        }
        let count = corrupted.len();
        self.ghost.ledger.lost_disk(self.hosts[host].zone);
        self.trace_entry(host, || "records are corrupted".to_owned());
        count
    }

    /// Fills a disk up to its reserve, or frees space on it.
    pub fn set_full(&mut self, host: usize, is_full: bool) {
        self.set_space(host, if is_full { FreeSpace::Short } else { FreeSpace::Ample });
    }

    /// Sets the free space of a host's disk, and reports it to the node.
    pub fn set_space(&mut self, host: usize, space: FreeSpace) {
        let _guard = self.enable_mutant();
        self.hosts[host].space = space;
        self.notify_shards(host, &Input::Space(space));
        self.settle();
    }

    /// Sets how far a node's wall clock is ahead, in milliseconds. The node may restart with its
    /// new clock: see [`Settings::clock_restart_ppm`](crate::Settings::clock_restart_ppm).
    pub fn set_clock(&mut self, host: usize, ahead_ms: i64) {
        let has_changed = std::mem::replace(&mut self.hosts[host].clock_ms, ahead_ms) != ahead_ms;
        let mut rng = Self::random_at(&self.settings, self.now_us, Purpose::Start, host as u64);
        if has_changed && rng.below(1_000_000) < self.settings.clock_restart_ppm {
            self.restart(host);
        }
    }

    /// Assigns a new address to a stopped host.
    pub fn move_host(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        at.moves += 1;
        at.member.address = address(host, at.moves);
    }
}
