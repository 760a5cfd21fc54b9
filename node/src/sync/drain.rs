//! Draining: counts requests in flight, and admits no more once a clean shutdown has begun.
//!
//! **Invariant:** once a drain has begun and the count has reached zero, no request runs again. The
//! flag and the count share one atomic, so a racing request and drain are ordered and the later one
//! sees the earlier. `tests/loom/drain.rs` checks this.

use std::time::Duration;

use super::atomic::{AtomicUsize, Ordering};

/// Lowest bit: a drain has begun. The other bits are the count.
const BEGUN: usize = 1;
/// The counter increment for one request.
const REQUEST: usize = 2;

/// Requests in flight, and whether a drain has begun.
#[derive(Debug)]
pub struct Drain(AtomicUsize);

impl Drain {
    /// Interval at which a shutdown checks whether requests are still in flight.
    pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(5);

    /// Creates a tracker that admits requests and has none in flight.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "no caller needs a default")]
    pub fn new() -> Self {
        Self(AtomicUsize::new(0))
    }

    /// Admits a request, which is in flight until the guard is dropped. `None` once a drain has
    /// begun.
    #[must_use]
    pub fn enter(&self) -> Option<InFlight<'_>> {
        let before = self.0.fetch_add(REQUEST, Ordering::AcqRel);
        let request = InFlight(&self.0);
        (before & BEGUN == 0).then_some(request)
    }

    /// Begins the drain: from now on no request is admitted.
    pub fn begin(&self) {
        self.0.fetch_or(BEGUN, Ordering::AcqRel);
    }

    /// Whether a drain has begun.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.0.load(Ordering::Acquire) & BEGUN != 0
    }

    /// Returns the number of requests in flight, which may briefly include refused ones.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.0.load(Ordering::Acquire) / REQUEST
    }
}

/// A guard for one request in flight. Dropping it decrements the count, even on cancellation.
#[derive(Debug)]
pub struct InFlight<'a>(&'a AtomicUsize);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(REQUEST, Ordering::AcqRel);
    }
}
