//! Status of a shard, for the threads that answer status and metrics.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use cartwheel_protocol::Freed;
use cartwheel_rpc::reaping::Freed as Seen;

use super::Exchanges;

/// State of a running shard that other threads may read.
#[derive(Debug, Default)]
pub(crate) struct ShardStatus {
    /// Number of requests in flight.
    pub(crate) pending: AtomicUsize,
    /// Number of steps whose barrier is not durable yet.
    pub(crate) unsynced: AtomicUsize,
    /// Number of the newest step.
    pub(crate) step: AtomicU64,
    /// Number of partitions that are still catching up.
    pub(crate) catching_up: AtomicUsize,
    /// Number of known damaged records that are not repaired yet.
    pub(crate) unrepaired: AtomicUsize,
    /// Whether the scan for damage that follows each start is still running.
    pub(crate) looks_for_damage: AtomicBool,
    /// Number of completed handoff passes over the hints.
    pub(crate) passes: AtomicU64,
    /// Number of hints that the last of these passes sent.
    pub(crate) handed_over: AtomicU64,
    /// Number of hints that the shard owes.
    pub(crate) hints: AtomicU64,
    /// Outcomes of the exchanges of trees.
    pub(crate) exchanges: Exchanges,
    /// Progress of the run of reap rounds, in thousandths of the partitions; 0 without a run.
    pub(crate) reaps_at: AtomicU32,
    /// Data that reap rounds have freed.
    pub(crate) freed: FreedCounts,
    /// Most entries of a version vector written since the start.
    pub(crate) clock_entries: AtomicUsize,
}

/// Totals of the data that reap rounds have freed since the node started.
#[derive(Debug, Default)]
pub(crate) struct FreedCounts {
    records: AtomicU64,
    cancelled: AtomicU64,
    clock_entries: AtomicU64,
    bytes: AtomicU64,
}

impl FreedCounts {
    /// Adds the data that a round has freed.
    pub(crate) fn add(&self, freed: &Freed) {
        self.records.fetch_add(freed.records, Ordering::Relaxed);
        self.cancelled.fetch_add(freed.cancelled, Ordering::Relaxed);
        self.clock_entries.fetch_add(freed.clock_entries, Ordering::Relaxed);
        self.bytes.fetch_add(freed.bytes, Ordering::Relaxed);
    }

    /// The sums, as clients see them.
    pub(crate) fn sums(&self) -> Seen {
        Seen {
            records: self.records.load(Ordering::Relaxed),
            cancelled: self.cancelled.load(Ordering::Relaxed),
            clock_entries: self.clock_entries.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }
}
