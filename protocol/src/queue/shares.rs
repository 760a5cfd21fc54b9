//! Shares of the replica's limit on pending requests.
//!
//! A request whose quorum is out of reach stays pending until it times out. Enough of them would
//! use up the limit, even if each has a key of its own, and all other requests would be refused.

use alloc::vec::Vec;

use super::LaneId;

/// The requests of one kind, bucket and quorum may be this many times as many as still fit. They
/// thus get three quarters of what the others leave.
const RUNNING_PER_FREE: usize = 3;

/// The number of running requests of each kind, bucket and quorum.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    /// One lane that stands for the others, and their requests. There are few, and none has zero.
    running: Vec<(LaneId, usize)>,
}

impl Shares {
    /// Counts a request that starts.
    pub(super) fn enter(&mut self, lane: &LaneId) {
        match self.position(lane) {
            Some(at) => self.running[at].1 += 1,
            None => self.running.push((lane.clone(), 1)),
        }
    }

    /// Records that a request has ended.
    pub(super) fn leave(&mut self, lane: &LaneId) {
        let at = self.position(lane).expect("every running request is counted");
        self.running[at].1 -= 1;
        if self.running[at].1 == 0 {
            self.running.swap_remove(at);
        }
    }

    /// Returns whether the lane's share is used up, if `free` more requests fit in the replica.
    pub(super) fn is_used_up(&self, lane: &LaneId, free: usize) -> bool {
        let limit = free.saturating_mul(RUNNING_PER_FREE);
        self.position(lane).is_some_and(|at| self.running[at].1 >= limit)
    }

    /// Returns the number of running requests.
    pub(super) fn total(&self) -> usize {
        self.running.iter().map(|(_, count)| count).sum()
    }

    fn position(&self, lane: &LaneId) -> Option<usize> {
        self.running.iter().position(|(other, _)| {
            (other.kind, other.quorum, other.strict) == (lane.kind, lane.quorum, lane.strict)
                && other.key.bucket == lane.key.bucket
        })
    }
}
