//! The window of an expiry run: how many tasks it may have at once. It grows additively and shrinks
//! multiplicatively, like TCP's congestion window, so that a run yields to clients under overload.

/// The largest window. A key takes about three round trips and an addition one, so this keeps up
/// with 32 clients that do nothing but create carts.
pub(super) const MAX_TASKS: usize = 128;

/// The number of running tasks, and their limit.
#[derive(Clone, Debug)]
pub(super) struct Window {
    running: usize,
    limit: usize,
    /// The number of removals since the limit last changed.
    successes: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self { running: 0, limit: MAX_TASKS, successes: 0 }
    }
}

impl Window {
    pub(super) fn acquire(&mut self) {
        self.running += 1;
    }

    pub(super) fn release(&mut self) {
        self.running -= 1;
    }

    /// Counts a removal. A whole window of them raises the limit by one.
    pub(super) fn grow(&mut self) {
        self.successes += 1;
        if self.successes >= self.limit {
            self.limit = MAX_TASKS.min(self.limit + 1);
            self.successes = 0;
        }
    }

    /// Halves the limit. Tasks that already run are not affected.
    pub(super) fn shrink(&mut self) {
        self.limit = self.limit.min(self.running).div_ceil(2);
        self.successes = 0;
    }

    pub(super) fn has_room(&self) -> bool {
        self.running < self.limit
    }
}
