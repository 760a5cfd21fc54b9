//! Load shedding by queueing delay: CoDel, as adapted for RPC servers (Maurer, *Fail at Scale*).
//!
//! The backlog after a stall or a burst drains by itself, and is served. Only a *standing* queue,
//! which does not run empty, means that requests arrive faster than they are served.

use core::time::Duration;

use super::Call;

/// The queueing delay above which a request is late.
pub(super) const TARGET_DELAY: Duration = Duration::from_millis(100);
/// How long a queue has to run empty once a late request has left it. This counts from the end of a
/// stall, however long that was.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// The backlog below which a delay indicates a slow machine rather than too many requests.
pub(super) const MIN_BACKLOG: usize = 64;

/// Watches the delay of one queue.
#[derive(Clone, Debug, Default)]
pub struct Shedder {
    /// When the first late request left the queue since it was last empty.
    late_since: Option<Duration>,
}

impl Shedder {
    /// Returns whether to refuse a call that leaves the queue with `backlog` others behind it.
    pub(super) fn sheds<C>(&mut self, call: &Call<C>, backlog: usize, now: Duration) -> bool {
        self.sheds_after(now.saturating_sub(call.arrived), call.timeout(), backlog, now)
    }

    /// Returns whether to shed work with this `timeout` that leaves the queue after `delay`, with
    /// `backlog` others behind it. `now` is the time since any fixed instant.
    pub fn sheds_after(
        &mut self,
        delay: Duration,
        timeout: Duration,
        backlog: usize,
        now: Duration,
    ) -> bool {
        if delay <= TARGET_DELAY {
            return false;
        }
        let is_standing = now >= *self.late_since.get_or_insert(now) + INTERVAL;
        // Even a short queue of expensive requests would start each one just before its deadline.
        is_standing && (backlog >= MIN_BACKLOG || delay > timeout / 2)
    }

    /// Records that the queue is empty.
    pub fn reset(&mut self) {
        self.late_since = None;
    }
}
