//! Invariant checks, run after each step on the records that it touched.
//!
//! A check is a method of [`Checks`], which sees the hosts read-only. What it must remember goes
//! into the [`Ghost`] state. This file checks durability, and replica convergence once the cluster
//! is quiet.

mod changes;
mod claims;
mod control;
mod duties;
mod expiry;
mod ghost;
mod identity;
mod quorums;
mod replies;
mod rounds;
mod time;
mod transfers;
mod upgrades;
mod views;

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_properties::{Copies, Property, Violation};
use cartwheel_protocol::{
    Sum,
    bucket::{Bucket, Spread},
    id::NodeId,
    key::RecordKey,
    object::Object,
    record::Stored,
    request::{Request, Response},
    view::ViewId,
};

pub(super) use self::{
    expiry::RunEvidence,
    ghost::{Ghost, ShardGhost},
    time::MAX_ERROR_MS,
    views::Known,
};
use super::{
    Cluster, Counts,
    faults::new_buckets::template_of,
    inputs::commands::SPARE_BUCKET,
    traces::{entry_trace::shows, member_trace::MemberTrace},
};
use crate::{
    Settings,
    host::{Host, host_of, newest_view, with_node_names},
};

/// The checks of a cluster at one moment.
pub(super) struct Checks<'a> {
    settings: &'a Settings,
    now_us: u64,
    hosts: &'a [Host],
    ghost: &'a mut Ghost,
    counts: &'a mut Counts,
    member_trace: Option<&'a mut MemberTrace>,
}

/// The disks of a cluster. With `must_run`, only copies on running nodes are counted.
pub(crate) struct Disks<'a> {
    pub(crate) hosts: &'a [Host],
    pub(crate) must_run: bool,
}

impl Copies for Disks<'_> {
    fn count(&self, key: &RecordKey, entry: u128, spread: Spread) -> usize {
        let holds = |host: &&Host| {
            let disk = &host.disk;
            shows(disk.record(key), entry) && shows(disk.durable(key), entry)
        };
        let counts = |host: &&Host| !self.must_run || host.process.is_some();
        let holders = self.hosts.iter().filter(counts).filter(holds);
        match spread {
            Spread::Node => holders.count(),
            Spread::Zone => holders.map(|host| &host.member.zone).collect::<BTreeSet<_>>().len(),
        }
    }

    /// As in the model, a read quorum consists of owners in the same view. Joint views are skipped.
    fn may_miss(&self, key: &RecordKey, has: &dyn Fn(&Object) -> bool) -> bool {
        let mut lacking: Vec<(ViewId, usize)> = Vec::new();
        for host in self.hosts {
            let Some(view) = host.view_of(key.partition) else { continue };
            let lacks = match host.disk.record(key) {
                Stored::Absent => true,
                Stored::Found(record) => record.corrupt.is_none() && !has(&record.object),
                Stored::Corrupt => false,
            };
            let Some(bucket) = view.bucket(&key.key.bucket).filter(|_| lacks) else { continue };
            if view.next().is_none() && view.owns(host.id(), key.partition, bucket.n) {
                lacking.push((view.id(), usize::from(bucket.strict_r)));
            }
        }
        let together = |view: ViewId| lacking.iter().filter(|(other, _)| *other == view).count();
        lacking.iter().any(|(view, needed)| together(*view) >= *needed)
    }
}

/// The object of a record, unless it is empty. A fallback stores the empty object as the hint of a
/// delete without a context, and keeps it if it becomes an owner. That is the same as no record.
pub(super) fn object_of(stored: &Stored) -> Option<&Object> {
    match stored {
        Stored::Found(record) => Some(&record.object).filter(|object| **object != Object::new()),
        Stored::Absent | Stored::Corrupt => None,
    }
}

impl Cluster {
    /// Returns the first property violation. The simulation stops there.
    pub fn violation(&self) -> Option<&Violation> {
        self.ghost.violation.as_ref()
    }

    /// Returns the checks, for those that record their own violations.
    pub(super) fn checks(&mut self) -> Checks<'_> {
        let Self { settings, now_us, hosts, ghost, counts, member_trace, .. } = self;
        let member_trace = member_trace.as_mut();
        Checks { settings, now_us: *now_us, hosts, ghost, counts, member_trace }
    }

    /// Runs a check that returns its violation, and records that.
    pub(super) fn check(&mut self, check: impl FnOnce(&Checks<'_>) -> Result<(), Violation>) {
        let checked = check(&self.checks());
        self.record_violation(checked);
    }

    pub(super) fn record_violation(&mut self, checked: Result<(), Violation>) {
        self.checks().record_violation(checked);
    }
}

impl Checks<'_> {
    /// Checks the convergence of a quiet cluster and its cost, and resets the count of lost disks.
    pub(crate) fn check_quiet(&mut self) -> Result<(), Violation> {
        // Ignore the disks of nodes that have left.
        let disks = Disks { hosts: self.hosts, must_run: true };
        let removals = self.ghost.ledger.quiet(&disks);
        // Guarantees: "and the loss of W − 1 disks"
        let checked = if self.settings.exceeds_fault_budget { Ok(()) } else { removals };
        self.counts.promises = self.ghost.ledger.binding_promises();
        self.counts.transfers = self.judged_transfers();
        let checked = checked.and_then(|()| self.check_owners()).and_then(|()| self.check_trees());
        checked.and_then(|()| self.check_transfers())
    }

    /// Checks that all owners store the same objects, as their equal Merkle trees imply.
    fn check_owners(&self) -> Result<(), Violation> {
        let Some(view) = newest_view(self.hosts) else { return Ok(()) };
        let mut first: BTreeMap<&RecordKey, (NodeId, &Stored, usize)> = BTreeMap::new();
        let mut differs = |key, node: NodeId, stored| {
            let (_, other, owners) = first.entry(key).or_insert((node, stored, 0));
            *owners += 1;
            object_of(other) != object_of(stored)
        };
        let violation = |key: &RecordKey, why: String| Violation {
            property: Property::EqualTreesMeanEqualCopies,
            about: Some((key.clone(), 0)),
            why,
        };
        for host in self.hosts.iter().filter(|host| host.process.is_some()) {
            let is_empty =
                |stored: &Stored| matches!(stored, Stored::Found(_)) && object_of(stored).is_none();
            for (key, stored) in host.disk.records().iter().filter(|(_, of)| !is_empty(of)) {
                let n = view.bucket(&key.key.bucket).map_or(0, |bucket| bucket.n);
                if view.owns(host.id(), key.partition, n) && differs(key, host.id(), stored) {
                    return Err(violation(key, format!("different at {}", host.id())));
                }
            }
        }
        for (key, (node, _, owners)) in first {
            let n = view.bucket(&key.key.bucket).map_or(0, |bucket| bucket.n);
            if owners < view.owners(key.partition, n).len() {
                return Err(violation(key, format!("stored at {node}, but not at every owner")));
            }
        }
        Ok(())
    }

    /// Checks that every Merkle root matches the stored records.
    fn check_trees(&self) -> Result<(), Violation> {
        let Some(view) = newest_view(self.hosts) else { return Ok(()) };
        for host in self.hosts {
            let shards = host.process.iter().flat_map(|process| &process.shards);
            for (tree, root) in shards.flat_map(|shard| shard.replica().trees()) {
                let from = RecordKey::start_of(tree.partition);
                let records = host.disk.records().range(&from..);
                let records = records.take_while(|(key, _)| key.partition == tree.partition);
                let covered = records.filter(|(key, _)| {
                    view.bucket(&key.key.bucket).is_some_and(|bucket| bucket.n == tree.n)
                });
                let objects =
                    covered.filter_map(|(key, stored)| Some((&key.key, object_of(stored)?)));
                if Sum::of_records(objects) != root {
                    return Err(Violation {
                        property: Property::EqualTreesMeanEqualCopies,
                        about: Some((from, 0)),
                        why: format!("inconsistent with the Merkle tree {tree} at {}", host.id()),
                    });
                }
            }
        }
        Ok(())
    }

    /// Records the request that a node has just received, for later checks.
    pub(crate) fn check_request(&mut self, number: u64, request: &Request) {
        let buckets = &self.settings.buckets;
        let bucket = buckets.iter().find(|bucket| bucket.name == request.key.bucket);
        // Commands change the spare bucket's W and spread at any time, so it gets the weakest.
        let spare = buckets.first().filter(|_| request.key.bucket.as_str() == SPARE_BUCKET);
        let spare = spare.map(|first| Bucket { w: 1, spread: Spread::Node, ..first.clone() });
        let new = template_of(&request.key.bucket, buckets);
        if let Some(bucket) = bucket.or(new).or(spare.as_ref()) {
            let partition = self.settings.partitions.of(&request.key);
            let key = RecordKey { partition, key: request.key.clone() };
            let cluster = self.settings.core.cluster;
            self.ghost.ledger.invoked(number, &key, request, bucket, cluster);
        }
    }

    pub(crate) fn check_response(&mut self, number: u64, response: &Response) {
        let counted = self.ghost.ledger.check_holders(number, response);
        let disks = Disks { hosts: self.hosts, must_run: false };
        let checked = self.ghost.ledger.responded(number, response, &disks).and(counted);
        self.record_violation(checked);
    }

    /// Checks the records written by the last step on `host`.
    pub(crate) fn check_written(&mut self, host: usize) {
        let disks = Disks { hosts: self.hosts, must_run: false };
        let mut checked = Ok(());
        for (key, before, after) in self.hosts[host].disk.written() {
            self.ghost.ledger.held(self.hosts[host].id(), key, before, after);
            checked = checked.and(self.ghost.ledger.written(key, before, after, &disks));
            checked = checked.and_then(|()| self.check_repaired(host, key, before));
        }
        self.record_violation(checked);
    }

    /// Checks that no member or draining node stores an entry whose tombstone `host` just reaped.
    pub(crate) fn check_reaped(&mut self, host: usize) {
        let mut checked = Ok(());
        for (key, before, _) in self.hosts[host].disk.written() {
            let view = self.hosts[host].view_of(key.partition);
            if view.is_some_and(|view| view.is_deleted(&key.key.bucket)) {
                continue;
            }
            let listed =
                self.hosts.iter().filter(|at| view.is_some_and(|view| view.lists(at.id())));
            let copies = listed.flat_map(|at| [at.disk.record(key), at.disk.durable(key)]);
            checked = checked.and(self.ghost.ledger.reaped(key, before, copies));
            checked = checked.and_then(|()| self.check_cleared(key, before));
        }
        self.record_violation(checked);
    }

    fn host_of(&self, node: NodeId) -> Option<usize> {
        host_of(self.hosts, node)
    }

    fn wall_clock_ms(&self) -> u64 {
        self.settings.wall_clock_ms(self.now_us)
    }

    fn record_violation(&mut self, checked: Result<(), Violation>) {
        if let (Err(violation), None) = (checked, &self.ghost.violation) {
            self.ghost.violation =
                Some(Violation { why: with_node_names(&violation.why), ..violation });
        }
    }
}
