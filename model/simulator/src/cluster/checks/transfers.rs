//! The cost of background work (rules H2 and H4): copies sent against copies needed, and the disk
//! reads for hints that cannot be delivered.
//!
//! Replicas of a hot key differ all the time, so no number of copies is right for it. The check
//! therefore writes *cold values*, each once. A copy of one is *needed* if it changes its
//! receiver's disk. Copies count on delivery, so lost ones cost nothing, and every fault excuses a
//! few pages of redundant ones.

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    FreeSpace, Message, ReplicationPath,
    bucket::Kind,
    id::PutId,
    key::Key,
    object::{Entry, Object},
    request::{Operation, Request},
};

use super::object_of;
use crate::cluster::{Cluster, Purpose};

/// The lowest id of a cold value. The bits below it hold the time of the write and a number.
const FIRST_ID: u128 = 1 << 126;
/// The size of a cold value, in bytes.
const VALUE_BYTES: usize = 1 << 10;
/// The age from which a value's copies count. Until then, they may race with its replication.
const COLD_AFTER_US: u64 = 1_000_000;
/// The percentage of the needed copies that may be sent in addition.
const MAX_REDUNDANT_PERCENT: u64 = 50;
/// The pages per shard that a fault excuses.
const PAGES_PER_FAULT: u64 = 2;

/// The counts of the whole run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transfers {
    delivered: u64,
    needed: u64,
    /// The crashes, pauses, slow fsyncs and changes of links. Other faults are in `Counts`.
    pub(crate) faults: u64,
    /// The disk reads on the timers of hinted handoff.
    pub(crate) handoff_reads: u64,
}

impl Cluster {
    /// Sends a node its share of the cold values of one gossip period, unless the cluster is
    /// expected to become quiet.
    pub(crate) fn maybe_write_cold_values(&mut self, host: usize) {
        let per_s = self.settings.cold_values_per_s;
        if per_s == 0 || self.is_adversary_paused {
            return;
        }
        let mut buckets = self.settings.buckets.iter();
        let bucket = buckets.rfind(|bucket| bucket.kind == Kind::Register && !bucket.is_atomic);
        let name = bucket.expect("cold values need a register bucket").name.clone();
        let per_1000_periods =
            per_s * u64::from(self.settings.gossip_every_ms) / self.hosts.len() as u64;
        let rounding = self.random(Purpose::Neighbours, host as u64).below(1_000);
        for _ in 0..(per_1000_periods + rounding) / 1_000 {
            let key = Key::new(name.clone(), format!("cold-{}", self.requests).as_bytes());
            let put_id =
                PutId(FIRST_ID | u128::from(self.now_us) << 64 | u128::from(self.requests));
            let value = vec![b'c'; VALUE_BYTES].into();
            let operation = Operation::Put { context: None, put_id, time_us: 0, value };
            let timeout_ms = 2_000;
            self.request(host, Request { key, operation, quorum: None, strict: false, timeout_ms });
        }
    }

    /// Returns the cold values that a message delivers in the background to a host with disk space.
    pub(crate) fn cold_copies(&self, host: usize, message: &Message) -> u64 {
        let at = &self.hosts[host];
        if self.settings.cold_values_per_s == 0 || at.space != FreeSpace::Ample {
            return 0;
        }
        match message.copies(at.id()) {
            None | Some((ReplicationPath::Replicated | ReplicationPath::Hinted, _)) => 0,
            Some((_, objects)) => objects.iter().filter(|of| self.is_cold(of)).count() as u64,
        }
    }

    /// Counts the `copies` that a host has received in its last step, and those that it needed.
    pub(crate) fn note_cold_copies(&mut self, host: usize, copies: u64) {
        if copies == 0 {
            return;
        }
        let needed = self.hosts[host].disk.written().filter(|(_, before, after)| {
            object_of(before).is_none() && object_of(after).is_some_and(|of| self.is_cold(of))
        });
        self.transfers.needed += needed.count() as u64;
        self.transfers.delivered += copies;
    }

    fn is_cold(&self, object: &Object) -> bool {
        let [(_, Entry::Value(value))] = object.entries() else { return false };
        let written_us = (value.put_id.0 ^ FIRST_ID) >> 64;
        written_us + u128::from(COLD_AFTER_US) <= self.now_us.into()
    }

    /// Checks the copies that were delivered so far against those that were needed.
    pub(super) fn check_transfers(&self) -> Result<(), Violation> {
        let Transfers { delivered, needed, faults, .. } = self.transfers;
        let counts = &self.counts;
        let faults = faults + counts.lost + counts.twice + counts.late + counts.jammed;
        let page = self.settings.core.page_bytes.div_ceil(VALUE_BYTES) as u64;
        let excused = (1 + faults) * PAGES_PER_FAULT * u64::from(self.settings.shards) * page;
        if delivered > 0 {
            eprintln!(
                "DBG seed {} delivered {delivered} needed {needed} faults {faults} excused {excused} page {page} bw {:?} {:?}",
                self.settings.seed, self.settings.network.bytes_per_s, counts.ways
            );
        }
        if delivered <= needed + needed * MAX_REDUNDANT_PERCENT / 100 + excused {
            return Ok(());
        }
        let why = format!(
            "background transfers delivered {delivered} copies of cold values where {needed} were \
             needed, and {faults} faults excuse only {excused}"
        );
        Err(Violation { property: Property::TransfersAreLean, about: None, why })
    }
}
