//! Repair under continuous writes (rule V5).
//!
//! A workload's later writes repair the keys that they touch, and its end lets anti-entropy repair
//! the rest. This check therefore clones a quiet cluster and keeps writing new keys of many Merkle
//! trees. One write reaches only its coordinator, without any node noticing a fault.

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    ReplicationPath,
    bucket::{BucketName, Kind},
    id::PutId,
    key::{Key, Partition, RecordKey},
    request::{Operation, Request},
};

use super::progress::PATIENCE_US;
use crate::{
    Cut, Link,
    cluster::{Cluster, checks::object_of, inputs::requests::unique_id},
};

/// The partition of the missed write.
const PARTITION: Partition = Partition(0);
/// The number of writes to that partition per pause between two rotations, which leaves no gap that
/// a shard notices. As many other partitions get one write each.
const WRITES_PER_REST: u64 = 16;
/// The periods that a repair may take while pages of keys are being compared.
const MAX_PERIODS: u64 = 8;

impl Cluster {
    /// Checks a quiet cluster, if its nodes defer busy trees and its settings ask for clones.
    pub(crate) fn check_busy_trees(&mut self) -> Result<(), Violation> {
        if !self.settings.checks_liveness || self.settings.core.anti_entropy_busy_ms == 0 {
            return Ok(());
        }
        let behaviour = self.behaviour.take();
        let checked = self.clone().repair_missed_write();
        self.behaviour = behaviour;
        checked
    }

    fn repair_missed_write(mut self) -> Result<(), Violation> {
        self.end_faults();
        let Some(view) = self.newest_view().cloned() else { return Ok(()) };
        let mut buckets = self.settings.buckets.iter();
        let bucket = buckets.find(|bucket| bucket.kind == Kind::Register && !bucket.is_atomic);
        let bucket = bucket.expect("the check needs a register bucket").clone();
        let owners = view.owners(PARTITION, bucket.n).iter();
        let owners: Vec<usize> = owners.filter_map(|owner| self.host_of(*owner)).collect();
        let Some(&coordinator) = owners.first() else { return Ok(()) };
        let rest_us = u64::from(self.settings.core.anti_entropy_rest_ms) * 1_000;
        let period_us = u64::from(self.settings.core.anti_entropy_busy_ms) * 1_000;

        // Exchanges may still wait for the timeouts of earlier faults.
        let until_us = self.now_us + PATIENCE_US;
        while !self.are_trees_known_equal()
            && self.ghost.violation.is_none()
            && self.now_us < until_us
        {
            self.run_without_clients(self.now_us + rest_us);
        }
        let write_for = |cluster: &mut Self, us: u64| {
            let gap_us = rest_us / WRITES_PER_REST;
            for number in 0..us.div_ceil(gap_us) {
                let other = (1 + number % WRITES_PER_REST) as u32 % view.partitions().count();
                for partition in [PARTITION, Partition(other)] {
                    let request = cluster.put_to_new_key(&bucket.name, partition);
                    cluster.request(coordinator, request);
                }
                cluster.run_without_clients(cluster.now_us + gap_us);
            }
        };
        write_for(&mut self, 2 * rest_us);
        let missed = self.write_alone(coordinator, &bucket.name);
        let since_us = self.now_us;
        loop {
            let pages = *self.counts.of_path(ReplicationPath::Exchanged);
            write_for(&mut self, rest_us);
            if let Some(violation) = self.ghost.violation.take() {
                return Err(violation);
            }
            let has = |host: &usize| object_of(self.hosts[*host].disk.record(&missed)).is_some();
            assert!(has(&coordinator), "the coordinator has refused {}", missed.key);
            let Some(stale) = owners.iter().find(|host| !has(host)) else { return Ok(()) };
            // A comparison that began in time may need many small pages to reach the key.
            let is_comparing = *self.counts.of_path(ReplicationPath::Exchanged) > pages;
            let limit_us = if is_comparing { MAX_PERIODS } else { 2 } * period_us;
            if self.now_us + rest_us > since_us + limit_us {
                let why = format!(
                    "if other keys of its tree are written all the time, {} lacks {} for {} ms",
                    self.hosts[*stale].member.name,
                    missed.key,
                    limit_us / 1_000
                );
                let property = Property::BusyTreesAreRepaired;
                return Err(Violation { property, about: None, why });
            }
        }
    }

    fn are_trees_known_equal(&self) -> bool {
        let processes = self.hosts.iter().filter_map(|host| host.process.as_ref());
        let mut replicas = processes.flat_map(|of| &of.shards).map(|shard| shard.replica());
        replicas.all(|replica| replica.equal_exchanges() == replica.exchanges())
    }

    /// Has a host coordinate a write whose messages are lost, and which times out before it would
    /// suspect anybody. Returns its key.
    fn write_alone(&mut self, host: usize, bucket: &BucketName) -> RecordKey {
        let request = Request { timeout_ms: 1, ..self.put_to_new_key(bucket, PARTITION) };
        let key = RecordKey { partition: PARTITION, key: request.key.clone() };
        let set_links = |cluster: &mut Self, cut| {
            for to in 0..cluster.hosts.len() {
                cluster.set_link(host, to, Link { cut, ..Link::default() });
            }
        };
        set_links(self, Some(Cut::Drops));
        self.requests += 1;
        self.accept_request(host, self.requests, request);
        self.settle();
        set_links(self, None);
        key
    }

    /// Returns a put to a key of the partition that is named after the latest request.
    fn put_to_new_key(&self, bucket: &BucketName, partition: Partition) -> Request {
        let name = |attempt| format!("busy-{}-{attempt}", self.requests);
        let mut keys = (0..u32::MAX).map(|at| Key::new(bucket.clone(), name(at).as_bytes()));
        let key = keys.find(|key| self.settings.partitions.of(key) == partition);
        let key = key.expect("every partition has keys");
        let put_id = PutId(unique_id(self.requests + 1));
        let operation = Operation::Put { context: None, put_id, time_us: 0, value: [].into() };
        Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 }
    }
}
