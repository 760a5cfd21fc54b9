//! Pacing: how long a proposer waits for a rival's round, and backs off after its own has failed.
//!
//! All pauses scale with the latency of requests, because a rival needs a whole round without
//! interruption, whether that takes a millisecond or a second.

use core::time::Duration;

use crate::record::{Ballot, Record};

/// The shortest timeout of a request, and the lowest latency that a pause is based on.
pub(crate) const MIN_WAIT: Duration = Duration::from_millis(1);

const REQUESTS_PER_ROUND: u32 = 5;

/// The first backoff window, in rounds. With a shorter one, a proposer that was interrupted would
/// nearly always interrupt its rival in turn.
const MIN_WINDOW_ROUNDS: u32 = 4;

/// The longest backoff window, in rounds.
const MAX_WINDOW_ROUNDS: u32 = 16;

/// The shortest wait for a rival, in requests. Jitter makes it up to twice as long.
const WAIT_REQUESTS: f64 = 2.0;

/// The number of unmarked values that one operation waits for. Clients of 0.9.0 do not mark a value
/// after a failed condition, so one that polls a lock would otherwise starve all others.
const MAX_AWAITED_VALUES: u8 = 3;

/// The longest time for which a failing condition yields to promises that may have been abandoned.
const MAX_YIELD: Duration = Duration::from_secs(2);

/// The pauses of one operation, and what it has spent its time on.
pub(crate) struct Pacing {
    timeout: Duration,
    /// The latency of the latest successful request.
    latest: Duration,
    /// The latency of the slowest successful request since the last backoff.
    slowest: Duration,
    /// The latency of the fastest successful request.
    fastest: Duration,
    /// The total duration of the requests that failed.
    wasted: Duration,
    window_rounds: u32,
    has_met_rival: bool,
    /// The highest promise that was waited for while it was open.
    awaited_promise: Ballot,
    /// The ballot and version of the latest unmarked value that was waited for.
    awaited_value: Option<(Ballot, u64)>,
    awaited_values: u8,
    /// The total duration of the waits for open promises, each with the get that follows it.
    yielded: Duration,
}

impl Pacing {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            latest: MIN_WAIT,
            slowest: MIN_WAIT,
            fastest: timeout,
            wasted: Duration::ZERO,
            window_rounds: MIN_WINDOW_ROUNDS,
            has_met_rival: false,
            awaited_promise: Ballot::default(),
            awaited_value: None,
            awaited_values: 0,
            yielded: Duration::ZERO,
        }
    }

    /// Records the latency of a request.
    pub(crate) fn observe(&mut self, latency: Duration, has_succeeded: bool) {
        if !has_succeeded {
            self.wasted += latency;
            return;
        }
        self.fastest = self.fastest.min(latency);
        self.latest = latency.max(MIN_WAIT);
        self.slowest = self.slowest.max(latency);
    }

    /// Records that a rival's promise has ended a round.
    pub(crate) fn on_interrupted(&mut self) {
        self.has_met_rival = true;
    }

    /// Returns the pause after a failed round: linear backoff with full jitter. Exponential growth
    /// would let the latest winner, whose window is the shortest, starve the others.
    pub(crate) fn backoff(&mut self, jitter: f64) -> Duration {
        let window = self.slowest * REQUESTS_PER_ROUND * self.window_rounds;
        self.slowest = MIN_WAIT;
        self.window_rounds = (self.window_rounds + 1).min(MAX_WINDOW_ROUNDS);
        window.min(self.timeout / 4).mul_f64(jitter)
    }

    /// Returns how long to wait for the rival's unfinished round that `found` shows, or `None` to
    /// begin a round now. `left` is the time until the deadline.
    ///
    /// The rival may have died, so each ballot is waited for once while its promise is open, and
    /// once while its value is unmarked. An operation that `would_abort` waits longer for a
    /// promise: if it polls a lock, the rival may be a much slower holder that is releasing it.
    pub(crate) fn wait_for(
        &mut self,
        found: &Record,
        would_abort: bool,
        left: Duration,
        jitter: f64,
    ) -> Option<Duration> {
        let mut pause = self.latest.mul_f64(WAIT_REQUESTS * (1.0 + jitter)).min(self.timeout / 4);

        if found.has_open_promise() && found.promised <= self.awaited_promise {
            // The pauses grow, so that a long wait takes few gets.
            let spare = (left / 4).min(MAX_YIELD).saturating_sub(self.yielded + self.latest);
            if !would_abort || spare < pause {
                return None;
            }
            pause = (self.yielded / 4).clamp(pause, spare);
            self.yielded += pause + self.latest;
        } else if found.has_open_promise() {
            // Otherwise one abandoned promise would lock out all clients with a short timeout.
            let is_affordable = self.has_met_rival || pause + self.latest <= left / 4;
            if !is_affordable {
                return None;
            }
            self.awaited_promise = found.promised;
            self.yielded += pause + self.latest;
        } else {
            // Every update leaves its value unmarked, so by itself that is no sign of a rival.
            let version = found.state.current.version;
            let is_awaited = self.awaited_value.is_some_and(|(ballot, _)| found.accepted <= ballot);
            // A client that updates the key in a loop would keep this one waiting for ever.
            let is_overtaken = self.awaited_value.is_some_and(|(_, awaited)| awaited < version)
                || self.awaited_values == MAX_AWAITED_VALUES;
            if !self.has_met_rival || is_awaited || is_overtaken {
                return None;
            }
            self.awaited_value = Some((found.accepted, version));
            self.awaited_values += 1;
        }

        self.has_met_rival = true;
        Some(pause)
    }

    /// Returns whether a rival has interrupted or delayed the operation.
    pub(crate) fn has_met_rival(&self) -> bool {
        self.has_met_rival
    }

    /// Returns whether a request with this timeout may fail although the store is healthy.
    pub(crate) fn is_short(&self, allowed: Duration) -> bool {
        allowed < (self.timeout / 8).max(self.fastest.saturating_mul(2))
    }

    /// Returns whether failed requests have used up more than a small part of the timeout.
    pub(crate) fn has_wasted_time(&self) -> bool {
        self.wasted >= self.timeout / 8
    }
}
