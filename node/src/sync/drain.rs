//! Draining: counts requests in flight, and admits no more once a clean shutdown has begun.
//!
//! **Invariant:** once a drain has begun and no request was found in flight, none ever is again.
//! That is why flag and count are one number: of a request and a drain one comes first, and the
//! other sees it. `tests/loom/drain.rs` explores this.

use super::atomic::{AtomicUsize, Ordering};

/// Lowest bit: a drain has begun. The other bits are the count.
const BEGUN: usize = 1;
/// One request in the count.
const REQUEST: usize = 2;

/// Requests in flight, and whether a drain has begun.
#[derive(Debug)]
pub struct Drain(AtomicUsize);

impl Drain {
    /// No request in flight, and no drain.
    #[must_use]
    #[expect(clippy::new_without_default, reason = "nothing about it goes without saying")]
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

    /// Number of requests in flight. Requests that are being refused count for a moment.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.0.load(Ordering::Acquire) / REQUEST
    }
}

/// A request in flight. Dropped with its task, it also counts a client that goes away as ended.
#[derive(Debug)]
pub struct InFlight<'a>(&'a AtomicUsize);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(REQUEST, Ordering::AcqRel);
    }
}
