//! Admission gate: a limit on what is queued in an inbox whose channel has none.
//!
//! An inbox also takes messages that must never be refused (a notification of the committer, a
//! suspicion, the order to stop), so its channel is unbounded. Each kind of load from outside
//! passes a gate of its own: clients cannot crowd out peers.

use super::atomic::{AtomicUsize, Ordering};

/// Counts what has been admitted and has not left, up to a limit.
#[derive(Debug)]
pub struct Gate {
    within: AtomicUsize,
    limit: usize,
}

impl Gate {
    /// An empty gate.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { within: AtomicUsize::new(0), limit }
    }

    /// Admits `count` items at once, or none of them. An empty gate admits any number, since a
    /// larger batch than the limit would never be admitted otherwise.
    #[must_use]
    pub fn enter(&self, count: usize) -> bool {
        // The count orders no other memory: what is admitted travels through a channel of its own.
        let before = self.within.fetch_add(count, Ordering::Relaxed);
        let admitted = before == 0 || before + count <= self.limit;
        if !admitted {
            self.within.fetch_sub(count, Ordering::Relaxed);
        }
        admitted
    }

    /// Counts items that are there in any case, whatever the limit.
    pub fn add(&self, count: usize) {
        self.within.fetch_add(count, Ordering::Relaxed);
    }

    /// Notes that `count` admitted items have left.
    pub fn leave(&self, count: usize) {
        let before = self.within.fetch_sub(count, Ordering::Relaxed);
        debug_assert!(before >= count, "{count} left and {before} were in");
    }

    /// Number of admitted items. Items that are being refused count for a moment.
    #[must_use]
    pub fn within(&self) -> usize {
        self.within.load(Ordering::Relaxed)
    }
}
