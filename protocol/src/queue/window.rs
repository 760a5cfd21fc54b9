//! The window of large carts: bounds the work that a shard's changes cause at all replicas.
//!
//! A change is small, but every replica processes the whole cart. The limits of lanes do not bound
//! that work if many large carts are busy, and it would queue at the replicas, which can neither
//! share nor shed it. Such carts therefore take turns. Other keys never wait for the window.

use alloc::collections::{BTreeMap, BTreeSet};
use core::{mem, time::Duration};

use super::LaneId;
use crate::request::OperationKind;

/// The number of changes that fit however large their carts are.
pub(super) const MIN_CHANGES: usize = 4;
/// How long a change counts at most. After that it is probably waiting for a failed node.
pub(super) const LEASE: Duration = Duration::from_millis(500);
/// The number of large carts that are remembered at least.
pub(super) const MAX_CARTS: usize = 4_096;

/// The running changes of large carts.
#[derive(Clone, Debug)]
pub(super) struct Window {
    /// The total size of the carts in running changes at which the window is full.
    max_bytes: usize,
    /// The key hashes of the carts that were large at a recent change, in two generations. The
    /// first replaces the second when it has [`MAX_CARTS`] entries.
    large: [BTreeSet<u128>; 2],
    /// The end of each change's lease and its bytes, by request number and thus oldest first.
    running: BTreeMap<u64, (Duration, usize)>,
}

impl Window {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { max_bytes, large: Default::default(), running: BTreeMap::new() }
    }

    /// Counts a request with a large object, if it is a sloppy change. Strict ones would fill the
    /// window whenever owners are down.
    pub(super) fn enter(&mut self, number: u64, lane: &LaneId, bytes: usize, now: Duration) {
        if is_sloppy_change(lane) {
            if self.large[0].len() >= MAX_CARTS {
                self.large[1] = mem::take(&mut self.large[0]);
            }
            self.large[0].insert(lane.key.hash128());
            self.running
                .insert(number, (now + LEASE, bytes.min(self.max_bytes.div_ceil(MIN_CHANGES))));
        }
    }

    /// Records that a request has ended.
    pub(super) fn leave(&mut self, number: u64) {
        self.running.remove(&number);
    }

    /// Returns whether the lane needs room in the window.
    pub(super) fn applies_to(&self, lane: &LaneId) -> bool {
        is_sloppy_change(lane) && self.large.iter().any(|of| of.contains(&lane.key.hash128()))
    }

    /// If the window is full, returns when it has room again at the latest.
    pub(super) fn full_until(&self, now: Duration) -> Option<Duration> {
        let mut total = 0;
        let mut leased = self.running.values().rev().take_while(|(end, _)| *end > now);
        leased.find_map(|(end, bytes)| {
            total += bytes;
            (total >= self.max_bytes).then_some(*end)
        })
    }
}

fn is_sloppy_change(lane: &LaneId) -> bool {
    lane.kind == OperationKind::Change && !lane.strict
}
