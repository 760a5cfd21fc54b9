//! A node's wall clock: the system clock plus an offset, with which campaigns inject clock skew. It
//! timestamps last-write-wins puts, schedules reaps, bounds reap floors (T1), and is this node's
//! share in the cluster's time (K1).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The wall clock. Timers and timeouts use monotonic clocks instead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WallClock {
    offset_ms: i64,
}

impl WallClock {
    /// Creates a clock that is `offset_ms` ahead of the system clock.
    pub(crate) fn with_offset(offset_ms: i64) -> Self {
        Self { offset_ms }
    }

    /// Returns the time since the Unix epoch, saturating at zero.
    pub(crate) fn since_1970(self) -> Duration {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let offset = Duration::from_millis(self.offset_ms.unsigned_abs());
        if self.offset_ms < 0 { since.saturating_sub(offset) } else { since.saturating_add(offset) }
    }

    /// Returns the current time.
    pub(crate) fn now(self) -> SystemTime {
        UNIX_EPOCH.checked_add(self.since_1970()).unwrap_or_else(SystemTime::now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_works_in_both_directions_and_saturates_at_the_epoch() {
        const DAY_MS: i64 = 86_400_000;
        let of = |offset_ms| WallClock::with_offset(offset_ms).since_1970();
        let behind = of(-3 * DAY_MS);
        let right = of(0);
        let ahead = of(3 * DAY_MS);
        let days = |time: Duration| time.as_secs() / 86_400;
        assert!(days(right - behind) >= 2 && days(ahead - right) >= 2);
        assert_eq!(of(i64::MIN), Duration::ZERO);
        assert!(WallClock::with_offset(DAY_MS).now() > SystemTime::now());
    }
}
