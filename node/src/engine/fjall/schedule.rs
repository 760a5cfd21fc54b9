//! Reclaim schedule: decides when the dead bytes of a store are worth rewriting it.
//!
//! A reclaim may rewrite every table, however little it frees. It therefore waits until the dead
//! bytes are a fair share of the store and have *settled*, that is, almost stopped growing. This
//! detects the end of a handoff, a purge or a reap run, even of one that another node coordinates,
//! and needs no request that a restart could lose.

use std::time::{Duration, Instant};

/// The least amount that is reclaimed while the disk has space, in bytes.
const MIN_DEAD_BYTES: u64 = 1 << 20;
/// A reclaim is worthwhile if it frees one byte in this many, which bounds its write amplification.
const BYTES_PER_DEAD_BYTE: u64 = 32;
/// The same ratio while the disk is short of space.
const URGENT_BYTES_PER_DEAD_BYTE: u64 = 1_024;
/// The dead bytes have settled if they grow by at most one part in this many during the settling
/// time. A steady stream of removals thus causes one reclaim in this many settling times.
const GROWTH_DIVISOR: u64 = 32;
/// The settling time of an empty store.
const MIN_SETTLING_TIME: Duration = Duration::from_secs(3);
/// The settling time grows by a second per this many bytes, roughly the time to rewrite them.
const BYTES_PER_SECOND: u64 = 128 << 20;

/// Follows the growth of the dead bytes.
pub(super) struct Schedule {
    /// When the dead bytes last grew notably.
    grew_at: Instant,
    /// The least count since then.
    dead_bytes: u64,
}

impl Schedule {
    pub(super) fn new(now: Instant) -> Self {
        Self { grew_at: now, dead_bytes: 0 }
    }

    /// Returns whether a store with `table_bytes` in its tables and `memtable_bytes` in its
    /// memtable should reclaim now. If `is_urgent`, the dead bytes only need to have settled since
    /// the previous call.
    pub(super) fn is_due(
        &mut self,
        now: Instant,
        dead_bytes: u64,
        table_bytes: u64,
        memtable_bytes: u64,
        is_urgent: bool,
    ) -> bool {
        self.dead_bytes = self.dead_bytes.min(dead_bytes);
        if dead_bytes - self.dead_bytes > dead_bytes / GROWTH_DIVISOR {
            *self = Self { grew_at: now, dead_bytes };
            return false;
        }
        if is_urgent {
            return dead_bytes > table_bytes / URGENT_BYTES_PER_DEAD_BYTE;
        }
        let settling_time = MIN_SETTLING_TIME + Duration::from_secs(table_bytes / BYTES_PER_SECOND);
        // A reclaim flushes the memtable, whose data also stays in the journal. If that is more
        // than the dead bytes, the store would grow.
        dead_bytes >= MIN_DEAD_BYTES.max(table_bytes / BYTES_PER_DEAD_BYTE).max(memtable_bytes)
            && now >= self.grew_at + settling_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    /// A store whose settling time is 11 s.
    const STORE: u64 = 1_024 * MIB;

    /// Returns the seconds within an hour at which reclaims start, given each second's removals.
    fn reclaims(is_urgent: bool, removed_bytes: impl Fn(u64) -> u64) -> Vec<u64> {
        let began = Instant::now();
        let mut schedule = Schedule::new(began);
        let mut dead_bytes = 0;
        let mut reclaims = Vec::new();
        for second in 0..3_600 {
            dead_bytes += removed_bytes(second);
            let now = began + Duration::from_secs(second);
            if schedule.is_due(now, dead_bytes, STORE, 0, is_urgent) {
                reclaims.push(second);
                dead_bytes = 0;
            }
        }
        reclaims
    }

    #[test]
    fn handoff_with_pauses_is_reclaimed_once_after_its_end() {
        let handoff = |second| if second <= 100 && second % 10 == 0 { 20 * MIB } else { 0 };
        assert_eq!(reclaims(false, handoff), [111]);
        let with_shoppers = |second| handoff(second) + 4_000;
        assert_eq!(reclaims(false, with_shoppers), [111]);
    }

    #[test]
    fn endless_removals_are_reclaimed_but_rarely() {
        let count = reclaims(false, |_| MIB).len();
        assert!((8..=12).contains(&count), "{count} reclaims");
    }

    #[test]
    fn reclaim_that_would_grow_the_store_is_skipped_unless_space_is_short() {
        let began = Instant::now();
        let mut schedule = Schedule::new(began);
        assert!(!schedule.is_due(began, 2 * MIB, 0, MIB, false), "not settled");
        let later = began + MIN_SETTLING_TIME;
        assert!(schedule.is_due(later, 2 * MIB, 0, MIB, false));
        assert!(!schedule.is_due(later, 2 * MIB, 0, 3 * MIB, false));
        assert!(schedule.is_due(later, 2 * MIB, 0, 3 * MIB, true));
    }

    #[test]
    fn small_share_is_reclaimed_only_while_space_is_short() {
        let once = |bytes| move |second| if second == 0 { bytes } else { 0 };
        assert_eq!(reclaims(false, once(32 * MIB)), [11]);
        assert!(reclaims(false, once(31 * MIB)).is_empty());
        assert_eq!(reclaims(true, once(2 * MIB)), [1]);
        assert!(reclaims(true, once(1_000)).is_empty());
    }
}
