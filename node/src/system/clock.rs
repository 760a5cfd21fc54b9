//! Wall clock of a node: the system's, with the offset that a campaign gives it. It stamps
//! last-write-wins puts, dates scheduled reap runs and answers peers that ask for it (T1). The
//! gateways derive the cluster's time from it (G5).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The clock. Timers and timeouts go by monotonic clocks, never by this one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WallClock {
    offset_ms: i64,
}

impl WallClock {
    /// The system's clock, wrong by this much.
    pub(crate) fn with_offset(offset_ms: i64) -> Self {
        Self { offset_ms }
    }

    /// Time since 1970; zero before that.
    pub(crate) fn since_1970(self) -> Duration {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let offset = Duration::from_millis(self.offset_ms.unsigned_abs());
        if self.offset_ms < 0 { since.saturating_sub(offset) } else { since.saturating_add(offset) }
    }

    /// Present time.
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
