//! Invariants of the in-flight request tables.

use super::InFlight;
use crate::invariants::debug_invariant;

impl InFlight {
    /// Asserts the invariants that hold between steps. It runs in every step, so it is limited to
    /// logarithmic time.
    pub(crate) fn assert_invariants(&self) {
        let requests = self.puts.len() + self.gets.len();
        debug_invariant!(
            self.replied.len() <= requests
                && self.replied.iter().take(1).all(|id| self.contains(*id)),
            "the replied queue lists only requests in flight",
        );
        debug_invariant!(
            requests > 0 || self.sizes.total() == 0,
            "a finished request releases its memory"
        );
    }
}
