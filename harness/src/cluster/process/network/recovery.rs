//! Client recovery time: how long after a cut has healed the clients are served again.
//!
//! Clients that are pinned to a node are measured separately, because the others fail over and
//! would hide a dead connection to that node.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::fault::NodeNumber;

/// Measures the longest recovery. Time in which no client was calling does not count.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// The number of active cuts between clients and nodes.
    cuts: usize,
    /// When the last cut healed, unless one is active.
    healed: Option<Instant>,
    /// When clients began to wait after `healed`, by the node to which they are pinned; `None` once
    /// they have been served.
    waiting_since: BTreeMap<Option<NodeNumber>, Option<Instant>>,
    longest: Option<Duration>,
}

impl Recovery {
    pub(super) fn cut(&mut self) {
        self.cuts += 1;
        self.healed = None;
    }

    pub(super) fn heal(&mut self, now: Instant) {
        self.cuts = self.cuts.saturating_sub(1);
        self.healed = (self.cuts == 0).then_some(now);
        self.waiting_since.clear();
    }

    /// Notes a call that has ended. Failures count too, in case no call ever succeeds.
    pub(super) fn call(
        &mut self,
        pinned: Option<NodeNumber>,
        began: Instant,
        ended: Instant,
        is_ok: bool,
    ) {
        let Some(healed) = self.healed else { return };
        let waiting = self.waiting_since.entry(pinned).or_insert(Some(began.max(healed)));
        let Some(since) = *waiting else { return };
        self.longest = self.longest.max(Some(ended.saturating_duration_since(since)));
        if is_ok {
            *waiting = None;
        }
    }

    /// The longest recovery, or `None` if no call followed a healed cut.
    pub(super) fn longest(&self) -> Option<Duration> {
        self.longest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_lasts_from_the_last_heal_to_the_first_success() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let pinned = Some(NodeNumber(1));
        let mut recovery = Recovery::default();
        recovery.cut();
        recovery.cut();
        recovery.heal(at(5));
        recovery.call(pinned, at(5), at(7), false);
        assert_eq!(recovery.longest(), None, "one cut is still active");
        recovery.heal(at(60));
        recovery.call(pinned, at(59), at(61), false);
        recovery.call(None, at(61), at(62), true);
        recovery.call(pinned, at(107), at(108), true);
        recovery.call(pinned, at(200), at(201), true);
        assert_eq!(recovery.longest(), Some(Duration::from_secs(48)));
        recovery.cut();
        recovery.heal(at(300));
        recovery.call(pinned, at(400), at(401), true);
        assert_eq!(recovery.longest(), Some(Duration::from_secs(48)), "idle time does not count");
    }
}
