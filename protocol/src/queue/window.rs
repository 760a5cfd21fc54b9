//! Windows of large carts: bound the work that a shard's changes cause at all replicas.
//!
//! A change is small, but every replica processes the whole cart. The limits of lanes do not bound
//! that work if many large carts are busy, and it would queue at the replicas, which can neither
//! share nor shed it. Such carts therefore take turns. Other keys never wait for a window.
//!
//! A change whose quorum is out of reach keeps its place for a long time, so changes share a window
//! only if they can reach their quorums together. That holds for the sloppy changes of one bucket
//! and quorum, because any nodes will do for any key. A change that needs its key's owners has no
//! window.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    vec::Vec,
};
use core::{mem, time::Duration};

use super::{Call, LaneId, shedder::Shedder};
use crate::{bucket::BucketName, config::Config, request::OperationKind, rules::Mutant};

/// The number of changes that fit however large their carts are.
pub(super) const MIN_CHANGES: usize = 4;
/// How long a change counts at most. After that it is probably waiting for a failed node.
pub(super) const LEASE: Duration = Duration::from_millis(500);
/// The number of large carts that are remembered at least.
pub(super) const MAX_CARTS: usize = 4_096;

/// A shard's windows.
#[derive(Clone, Debug)]
pub(super) struct Windows {
    config: Arc<Config>,
    /// The key hashes of the carts that were large at a recent change, in two generations. The
    /// first replaces the second when it has [`MAX_CARTS`] entries.
    large: [BTreeSet<u128>; 2],
    all: Vec<Window>,
}

/// The running and waiting changes of the large carts of one bucket, with one quorum.
#[derive(Clone, Debug)]
pub(super) struct Window {
    bucket: BucketName,
    quorum: Option<u8>,
    /// The end of each change's lease and its bytes, by request number and thus oldest first.
    running: BTreeMap<u64, (Duration, usize)>,
    /// The lanes that were due and wait for room, in order.
    parked: VecDeque<LaneId>,
    /// Watches the delay of the parked lanes.
    shedder: Shedder,
}

impl Windows {
    pub(super) fn new(config: Arc<Config>) -> Self {
        Self { config, large: Default::default(), all: Vec::new() }
    }

    /// Counts a request with a large object, if it is a sloppy change.
    pub(super) fn enter(&mut self, number: u64, lane: &LaneId, bytes: usize, now: Duration) {
        if !self.is_sloppy_change(lane) {
            return;
        }
        if self.large[0].len() >= MAX_CARTS {
            self.large[1] = mem::take(&mut self.large[0]);
        }
        self.large[0].insert(lane.key.hash128());
        let at = self.position(lane).unwrap_or_else(|| self.open(lane));
        let bytes = bytes.min(self.config.window_bytes.div_ceil(MIN_CHANGES));
        self.all[at].running.insert(number, (now + LEASE, bytes));
    }

    /// Records that a request has ended.
    pub(super) fn leave(&mut self, number: u64, lane: &LaneId) {
        if let Some(at) = self.position(lane) {
            self.all[at].running.remove(&number);
        }
    }

    /// Makes a lane wait for room in its window. Call it only if [`Self::must_park`].
    pub(super) fn park(&mut self, lane: LaneId) {
        let at = self.position(&lane).expect("only a lane with a window must park");
        self.all[at].parked.push_back(lane);
    }

    /// Takes the first parked lane of a window that has room, and returns it with that window.
    pub(super) fn unpark(&mut self, now: Duration) -> Option<(LaneId, &mut Window)> {
        let max_bytes = self.config.window_bytes;
        let window = self.all.iter_mut().find(|window| {
            !window.parked.is_empty() && window.full_until(max_bytes, now).is_none()
        })?;
        Some((window.parked.pop_front()?, window))
    }

    /// Returns whether the lane needs room in a window, and must wait for that.
    pub(super) fn must_park(&self, lane: &LaneId, now: Duration) -> bool {
        let Some(window) = self.position(lane).map(|at| &self.all[at]) else { return false };
        (!window.parked.is_empty() || window.full_until(self.config.window_bytes, now).is_some())
            && self.is_large(lane)
    }

    /// Returns the time by which a parked lane has room, which may be `now`.
    pub(super) fn next_room(&self, now: Duration) -> Option<Duration> {
        let awaited = self.all.iter().filter(|window| !window.parked.is_empty());
        awaited.map(|window| window.full_until(self.config.window_bytes, now).unwrap_or(now)).min()
    }

    /// Returns whether the lane's cart was large at a recent change.
    pub(super) fn is_large(&self, lane: &LaneId) -> bool {
        let hash = lane.key.hash128();
        self.large.iter().any(|generation| generation.contains(&hash))
    }

    /// Adds the lane's window, and returns its index. Idle windows are dropped only here, so that
    /// one that empties between changes allocates nothing.
    fn open(&mut self, lane: &LaneId) -> usize {
        self.all.retain(|window| !window.running.is_empty() || !window.parked.is_empty());
        self.all.push(Window {
            bucket: lane.key.bucket.clone(),
            quorum: lane.quorum,
            running: BTreeMap::new(),
            parked: VecDeque::new(),
            shedder: Shedder::default(),
        });
        self.all.len() - 1
    }

    /// Returns the index of the lane's window, if it has one.
    fn position(&self, lane: &LaneId) -> Option<usize> {
        if !self.is_sloppy_change(lane) {
            return None;
        }
        self.all.iter().position(|window| {
            (window.quorum == lane.quorum && window.bucket == lane.key.bucket)
                || self.config.rules.mutant(Mutant::QuorumsShareWindow)
        })
    }

    fn is_sloppy_change(&self, lane: &LaneId) -> bool {
        lane.kind == OperationKind::Change && !lane.strict && self.config.fallbacks
    }
}

impl Window {
    /// Returns whether to refuse all calls of the lane that was just unparked, given its newest.
    pub(super) fn sheds<C>(&mut self, newest: &Call<C>, now: Duration) -> bool {
        if self.parked.is_empty() {
            self.shedder.reset();
            return false;
        }
        self.shedder.sheds(newest, self.parked.len(), now)
    }

    /// If the window is full, returns when it has room again at the latest.
    fn full_until(&self, max_bytes: usize, now: Duration) -> Option<Duration> {
        let mut total = 0;
        let mut leased = self.running.values().rev().take_while(|(end, _)| *end > now);
        leased.find_map(|(end, bytes)| {
            total += bytes;
            (total >= max_bytes).then_some(*end)
        })
    }
}
