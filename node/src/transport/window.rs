//! Send window: bounds the batches in flight to a peer, and sets their acknowledgement deadline.
//!
//! A slow link may need longer for a large batch than the timeout for a silent peer, and many
//! batches may be in flight. So only the oldest batch has a deadline. It starts when the previous
//! batch is acknowledged, and includes the transfer time at the minimum supported bandwidth.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use super::Limits;

/// The maximum number of batches in flight, however long the round trip is.
pub(super) const MAX_BATCHES: usize = 512;
/// The round trip for which [`Limits::batches_in_flight`] is sized, in milliseconds.
const BASE_ROUND_TRIP_MS: usize = 10;

/// The batches in flight to a peer, in order.
pub(crate) struct SendWindow<'a> {
    limits: &'a Limits,
    /// Grows with the round trip, or else requests to a distant peer would wait for the window.
    max_batches: usize,
    /// The size of each batch, in bytes.
    sizes: VecDeque<usize>,
    /// Start of the oldest batch's timeout: its send time or the last acknowledgement, whichever is
    /// later.
    since: Instant,
}

impl<'a> SendWindow<'a> {
    pub(crate) fn new(limits: &'a Limits, round_trip: Duration, now: Instant) -> Self {
        let scale = 1 + round_trip.as_millis() as usize / BASE_ROUND_TRIP_MS;
        let max_batches = MAX_BATCHES.min(limits.batches_in_flight * scale);
        Self { limits, max_batches, sizes: VecDeque::new(), since: now }
    }

    /// Whether one more batch may be sent.
    pub(crate) fn may_send(&self) -> bool {
        self.sizes.len() < self.max_batches
            && self.sizes.iter().sum::<usize>() < self.limits.bytes_in_flight
    }

    /// Returns whether any batch is unacknowledged.
    pub(crate) fn has_unacknowledged(&self) -> bool {
        !self.sizes.is_empty()
    }

    pub(crate) fn sent(&mut self, bytes: usize, now: Instant) {
        if self.sizes.is_empty() {
            self.since = now;
        }
        self.sizes.push_back(bytes);
    }

    /// Records the acknowledgement of the oldest batch.
    pub(crate) fn acknowledged(&mut self, now: Instant) {
        self.sizes.pop_front();
        self.since = now;
    }

    /// Returns the acknowledgement timeout of the oldest batch.
    pub(crate) fn timeout(&self) -> Duration {
        let oldest = self.sizes.front().copied().unwrap_or(0);
        let carried = oldest as f64 / f64::from(self.limits.min_bytes_per_s.max(1));
        self.limits.deliver + Duration::from_secs_f64(carried)
    }

    /// Returns the acknowledgement deadline, after which the connection is closed. With nothing in
    /// flight, returns the time of the next probe.
    pub(crate) fn deadline(&self) -> Instant {
        self.since + if self.has_unacknowledged() { self.timeout() } else { self.limits.probe }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_grows_with_the_round_trip() {
        let limits = Limits::default();
        let now = Instant::now();
        for (round_trip_ms, batches) in [(1, 48), (70, 384), (900, MAX_BATCHES)] {
            let mut window = SendWindow::new(&limits, Duration::from_millis(round_trip_ms), now);
            while window.may_send() {
                window.sent(100, now);
            }
            assert_eq!(window.sizes.len(), batches);
        }
    }

    #[test]
    fn deadline_depends_on_the_size_of_the_oldest_batch() {
        let second = Duration::from_secs(1);
        let limits = Limits { deliver: second, min_bytes_per_s: 100, ..Limits::default() };
        let opened = Instant::now();
        let mut window = SendWindow::new(&limits, Duration::ZERO, opened);
        let begun = opened + second * 50;
        window.sent(200, begun);
        window.sent(400, begun + second);
        assert_eq!(window.deadline(), begun + second * 3);
        window.acknowledged(begun + second * 2);
        assert_eq!(window.deadline(), begun + second * 2 + second * 5);
        window.acknowledged(begun + second * 4);
        assert!(!window.has_unacknowledged());
        assert_eq!(window.deadline(), begun + second * 4 + limits.probe);
    }
}
