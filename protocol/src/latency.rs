//! Latency estimation: timers and the choice of replicas follow measured response times (paper §5).
//!
//! An estimate is the 75th percentile of a node's last eight response times, like the percentile
//! behind Cassandra's speculative retry. A timer is twice the estimate, between a floor and a
//! ceiling. As in TCP (RFC 6298), samples never overlap in time. A paused node's burst of late
//! responses is therefore one sample, which the percentile ignores, while a node that stays slow
//! raises its estimate with the third. The first sample is the connection's handshake.
//!
//! [`Stopwatch`] measures a shard's peers, and [`Coordinators`] the nodes that a client calls. Both
//! are told the time, so that real and simulated clusters share them. Safety depends on neither:
//! the model fires timers at any moment, and measures nothing.
//!
//! [`Stopwatch`]: crate::Stopwatch
//! [`Coordinators`]: crate::client::Coordinators

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::requests::request::Access;

/// The ceiling of [`fallback_delay`].
pub const MAX_FALLBACK_DELAY: Duration = Duration::from_millis(500);
/// The ceiling of [`hedge_delay`].
pub const MAX_HEDGE_DELAY: Duration = Duration::from_secs(1);
/// Latencies that differ by no more than this count as equal.
pub(crate) const NEAR: Duration = Duration::from_millis(10);
/// The number of samples behind an estimate.
const WINDOW: usize = 8;

/// The expected response times of a peer.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Latency {
    /// The response time of a read, in milliseconds.
    pub read_ms: u32,
    /// The response time of a write, including the peer's fsync, in milliseconds.
    pub write_ms: u32,
}

impl Latency {
    pub(crate) fn of(self, access: Access) -> Duration {
        Duration::from_millis(match access {
            Access::Read => self.read_ms.into(),
            Access::Write => self.write_ms.into(),
        })
    }
}

/// Returns how long a node waits for a response that it expects after `expected`, before it
/// suspects the peer and tries another. A floor above the ceiling wins.
pub fn fallback_delay(expected: Duration, floor: Duration) -> Duration {
    expected.saturating_mul(2).min(MAX_FALLBACK_DELAY).max(floor)
}

/// Returns how long a client waits for a response that it expects after `expected`, before it turns
/// to another node. Only the floor can make that more than a quarter of the request's timeout.
pub fn hedge_delay(expected: Duration, floor: Duration, timeout: Duration) -> Duration {
    expected.saturating_mul(2).min(MAX_HEDGE_DELAY).min(timeout / 4).max(floor)
}

/// Returns how long to wait for a response that is expected after `expected`, before a second node
/// is asked *early*: without blaming the first. The floor is low, so the margin is twice as wide.
pub(crate) fn early_delay(expected: Duration, floor: Duration) -> Duration {
    expected.saturating_mul(4).max(floor)
}

/// Returns a sort key that puts near nodes first. It is zero for all that are about as near as the
/// nearest, so that they share the load.
pub(crate) fn distance(latency: Duration, nearest: Duration) -> Duration {
    if latency.saturating_sub(nearest) <= NEAR { Duration::ZERO } else { latency }
}

/// The latest samples of one latency.
#[derive(Clone, Debug, Default)]
pub(crate) struct Samples {
    /// The samples in microseconds, newest first. Only the first `len` are valid.
    window_us: [u32; WINDOW],
    pub(crate) len: usize,
    /// The 75th percentile, rounded down to a sample; zero if there is none.
    pub(crate) estimate: Duration,
    /// The minimum; zero if there is no sample.
    pub(crate) min: Duration,
}

impl Samples {
    pub(crate) fn record_if_shorter(&mut self, sample: Duration) {
        if self.len == 0 || sample < self.estimate {
            self.record(sample);
        }
    }

    pub(crate) fn record(&mut self, sample: Duration) {
        self.window_us.rotate_right(1);
        self.window_us[0] = u32::try_from(sample.as_micros()).unwrap_or(u32::MAX);
        self.len = WINDOW.min(self.len + 1);
        let mut sorted = self.window_us;
        sorted[..self.len].sort_unstable();
        self.estimate = Duration::from_micros(sorted[(self.len - 1) * 3 / 4].into());
        self.min = Duration::from_micros(sorted[0].into());
    }
}
