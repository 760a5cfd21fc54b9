//! Latency histogram: eight buckets per power of two, for a relative error of at most 12.5%.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

/// Number of buckets per power of two.
const STEPS: u32 = 8;
/// Number of buckets. The last one begins at about 30 s.
const BUCKETS: usize = 184;

/// A histogram that threads can update concurrently.
pub(super) struct Meter([AtomicU32; BUCKETS]);

/// A snapshot of a [`Meter`].
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Counts([u32; BUCKETS]);

impl Default for Meter {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU32::new(0)))
    }
}

impl Default for Counts {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

impl Meter {
    pub(super) fn observe(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.0[bucket(us)].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the recorded latencies and resets the histogram.
    pub(super) fn take(&self) -> Counts {
        Counts(self.0.each_ref().map(|count| match count.load(Ordering::Relaxed) {
            // Most buckets are empty, and a load is cheaper than a swap.
            0 => 0,
            _ => count.swap(0, Ordering::Relaxed),
        }))
    }
}

impl Counts {
    pub(super) fn add(&mut self, other: &Self) {
        for (mine, theirs) in self.0.iter_mut().zip(other.0) {
            *mine = mine.saturating_add(theirs);
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.0.iter().map(|count| u64::from(*count)).sum()
    }

    /// Quantile in microseconds; 0 if there are no latencies. The rank is rounded down, so that
    /// among few latencies a single outlier is ignored.
    pub(super) fn quantile_us(&self, share: f64) -> f64 {
        let rank = (self.total() as f64 * share) as u64;
        let mut below = 0;
        for (bucket, count) in self.0.iter().enumerate() {
            below += u64::from(*count);
            if below > 0 && below >= rank {
                return begin_us(bucket + 1);
            }
        }
        0.0
    }
}

fn bucket(us: u64) -> usize {
    let doublings = us.max(1).ilog2();
    let bucket = match doublings.checked_sub(STEPS.ilog2()) {
        None => us as usize,
        Some(shift) => (shift * STEPS) as usize + (us >> shift) as usize,
    };
    bucket.min(BUCKETS - 1)
}

/// Returns the lower bound of a bucket, in microseconds.
fn begin_us(bucket: usize) -> f64 {
    let bucket = bucket as u32;
    let steps = STEPS;
    let shift = (bucket / steps).saturating_sub(1);
    (u64::from(bucket - shift * steps) << shift) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_contain_their_values() {
        for us in (0..5_000).chain((0..40).map(|bit| 1 << bit)).chain([30_000_000, u64::MAX]) {
            let bucket = bucket(us);
            assert!(begin_us(bucket) <= us as f64, "{us} in {bucket}");
            assert!(bucket == BUCKETS - 1 || begin_us(bucket + 1) > us as f64, "{us} in {bucket}");
        }
        assert!(begin_us(BUCKETS - 1) >= 15_000_000.0);
    }

    #[test]
    fn quantile_error_is_at_most_an_eighth() {
        let meter = Meter::default();
        for us in 1..=1_000_u64 {
            meter.observe(Duration::from_micros(us * 10));
        }
        let counts = meter.take();
        assert_eq!(counts.total(), 1_000);
        for (share, us) in [(0.5, 5_000.0), (0.95, 9_500.0), (1.0, 10_000.0)] {
            let found = counts.quantile_us(share);
            assert!((us..=us * 1.126).contains(&found), "{share}: {found}");
        }
        assert_eq!(meter.take(), Counts::default(), "take resets the meter");
        assert_eq!(Counts::default().quantile_us(0.5), 0.0);
    }
}
