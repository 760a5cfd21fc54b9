//! Outages: decides when a peer counts as unreachable (rule I7).
//!
//! A handshake does not prove that a link works. In an MTU black hole every handshake succeeds, and
//! every large batch then times out. So after a timeout, the outage continues until a connection
//! gets an acknowledgement at an age of [`LASTING`] or more.

use std::time::Instant;

use super::LASTING;

/// The number of consecutive connections that must time out before an open one is distrusted. A
/// single timeout is what a pause of the peer or a healed partition leaves behind.
const FLAPPING_TIMEOUTS: u32 = 2;

/// The current or latest outage of a link.
pub(super) struct Outage {
    began: Instant,
    /// When the current connection opened; `None` while there is none.
    opened: Option<Instant>,
    /// The number of consecutive connections that timed out, with no proof of recovery since.
    timeouts: u32,
}

impl Outage {
    /// Starts the outage that precedes the first connection.
    pub(super) fn new(now: Instant) -> Self {
        Self { began: now, opened: None, timeouts: 0 }
    }

    pub(super) fn opened(&mut self, now: Instant) {
        self.opened = Some(now);
    }

    /// Records an acknowledgement. They arrive in order, so no earlier batch is stuck.
    pub(super) fn acknowledged(&mut self, now: Instant) {
        if self.opened.is_some_and(|opened| now >= opened + LASTING) {
            self.timeouts = 0;
        }
    }

    pub(super) fn closed(&mut self, has_timed_out: bool, now: Instant) {
        if self.timeouts == 0 {
            self.began = now;
        }
        self.opened = None;
        self.timeouts = if has_timed_out { self.timeouts.saturating_add(1) } else { 0 };
    }

    /// Returns whether the link has been disconnected or flapping for [`LASTING`].
    pub(super) fn has_lasted(&self, now: Instant) -> bool {
        (self.opened.is_none() || self.timeouts >= FLAPPING_TIMEOUTS) && now >= self.began + LASTING
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns a function from seconds since the start of a test to instants.
    fn clock() -> impl Fn(u64) -> Instant {
        let start = Instant::now();
        move |seconds| start + Duration::from_secs(seconds)
    }

    #[test]
    fn peer_is_unreachable_once_an_outage_has_lasted() {
        let at = clock();
        let mut outage = Outage::new(at(0));
        assert!(!outage.has_lasted(at(4)), "dialling has just begun");
        assert!(outage.has_lasted(at(5)));
        outage.opened(at(6));
        assert!(!outage.has_lasted(at(6)));
        outage.closed(false, at(7));
        assert!(!outage.has_lasted(at(11)), "each outage counts from its own start");
        assert!(outage.has_lasted(at(12)));
    }

    #[test]
    fn outage_of_a_flapping_link_lasts_until_a_connection_has_proved_itself() {
        let at = clock();
        let mut outage = Outage::new(at(0));
        outage.opened(at(0));
        for second in [10, 12, 14, 16] {
            outage.closed(true, at(second));
            outage.opened(at(second));
            // Small batches still get through.
            outage.acknowledged(at(second));
            assert_eq!(outage.has_lasted(at(second + 1)), second >= 14, "at {second} s");
        }
        assert!(outage.has_lasted(at(25)), "a large batch takes this long to time out");
        outage.acknowledged(at(25));
        assert!(!outage.has_lasted(at(25)));
        outage.closed(true, at(30));
        assert!(!outage.has_lasted(at(34)), "this is a new outage");
    }

    #[test]
    fn handshake_ends_the_outage_after_a_partition_or_a_restart() {
        let at = clock();
        let mut outage = Outage::new(at(0));
        outage.opened(at(0));
        outage.closed(true, at(10));
        outage.opened(at(60));
        assert!(!outage.has_lasted(at(60)));
        outage.closed(false, at(61));
        outage.opened(at(62));
        assert!(!outage.has_lasted(at(62)));
    }
}
