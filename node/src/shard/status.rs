//! Shard status: counters that other threads read to serve `status` and the metrics.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use cartwheel_protocol::Freed;
use cartwheel_rpc::reaping::Freed as Seen;

use super::Exchanges;

/// State of a running shard that other threads may read.
#[derive(Debug, Default)]
pub(crate) struct ShardStatus {
    /// Number of requests in flight.
    pub(crate) pending: AtomicUsize,
    /// Number of additions that were acknowledged in shared changes since startup.
    pub(crate) shared_additions: AtomicU64,
    /// Number of requested fsyncs that have not completed.
    pub(crate) unsynced: AtomicUsize,
    /// Number of steps sent to the committer since startup.
    pub(crate) step: AtomicU64,
    /// Number of partitions that are still catching up.
    pub(crate) catching_up: AtomicUsize,
    /// Number of known corrupt records that have not been repaired yet.
    pub(crate) unrepaired: AtomicUsize,
    /// Whether the startup scan for corrupt records is still running.
    pub(crate) is_scanning_for_corruption: AtomicBool,
    /// Whether `hints` may be wrong, because partitions are yet to be counted.
    pub(crate) is_counting_hints: AtomicBool,
    /// Number of hints that await handoff.
    pub(crate) hints: AtomicU64,
    /// Outcomes of anti-entropy exchanges.
    pub(crate) exchanges: Exchanges,
    /// Progress of the current reap run, in thousandths of the partitions; 0 when idle.
    pub(crate) reap_permille: AtomicU32,
    /// Data that reap rounds have freed.
    pub(crate) freed: FreedCounts,
    /// Length of the largest version vector written since startup.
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

    /// Returns the totals in their RPC representation.
    pub(crate) fn sums(&self) -> Seen {
        Seen {
            records: self.records.load(Ordering::Relaxed),
            cancelled: self.cancelled.load(Ordering::Relaxed),
            clock_entries: self.clock_entries.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }
}
