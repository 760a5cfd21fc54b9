//! Recent reads: whether a shard's disk is slow enough for prefetching.

use std::time::Duration;

/// The mean duration of a read at which prefetching starts. It stops at half of that. Handing a
/// read to another thread costs the shard about a tenth of it.
const SLOW_READ: Duration = Duration::from_micros(100);
/// The number of reads over which [`RecentReads`] averages.
const AVERAGED_READS: u32 = 64;
/// The longest duration that a read counts with. One or two stalled reads do not make the disk seem
/// slow.
const MAX_SAMPLE: Duration = Duration::from_micros(2_500);
/// The time that reading a byte may take without the disk, for copies and checksums.
const NANOS_PER_BYTE: u64 = 2;

/// The duration and size of a shard's recent reads from the engine.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentReads {
    mean: Duration,
    /// Whether reads wait for the disk so long that prefetching pays.
    pub(crate) is_slow: bool,
    /// The size of the largest value, which decays with later reads.
    pub(crate) max_bytes: usize,
}

impl RecentReads {
    /// Adds a read of a value of `bytes`.
    pub(super) fn with(self, took: Duration, bytes: usize) -> Self {
        let waited = took.saturating_sub(Duration::from_nanos(NANOS_PER_BYTE * bytes as u64));
        let mean = (self.mean * (AVERAGED_READS - 1) + waited.min(MAX_SAMPLE)) / AVERAGED_READS;
        let is_slow = mean >= if self.is_slow { SLOW_READ / 2 } else { SLOW_READ };
        let max_bytes = bytes.max(self.max_bytes - self.max_bytes / AVERAGED_READS as usize);
        Self { mean, is_slow, max_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_waiting_for_the_disk_is_slow() {
        let after = |reads: RecentReads, count, took_us, bytes| {
            (0..count).fold(reads, |reads, _| reads.with(Duration::from_micros(took_us), bytes))
        };
        let fast = after(RecentReads::default(), 500, 10, 100);
        assert!(!after(fast, 2, 1_000_000, 100).is_slow, "preemptions");
        assert!(!after(fast, 500, 1_000, 1 << 20).is_slow, "large values");
        let slow = after(fast, 4, 2_000, 100);
        assert!(slow.is_slow);
        assert!(!after(slow, 100, 10, 100).is_slow);
    }
}
