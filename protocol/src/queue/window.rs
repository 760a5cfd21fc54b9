//! The window of large carts: bounds the work that a shard's changes cause at all replicas.
//!
//! A change is small, but every replica processes the whole cart. The limits of lanes do not bound
//! that work if many large carts are busy, and it would queue at the replicas, which can neither
//! share nor shed it. Such carts therefore take turns. Other keys never wait for the window.
//!
//! A change also holds its room while its messages travel, which costs no replica anything. The
//! window therefore grows with the round trip to the peers that complete the quorums, like TCP's
//! with the bandwidth-delay product. It ignores how long changes take, or else an overload would
//! widen the window that is meant to contain it.
//!
//! The sloppy changes of one bucket and quorum form a *group*. Any nodes will do for any key, so
//! either all of them can reach their quorum or none can. A group that has had no success for a
//! [`LEASE`] is *stalled*, and takes turns by itself, so that it cannot hold up the others. Strict
//! changes depend on their key's owners, and do not take part.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    vec::Vec,
};
use core::{mem, ptr, time::Duration};

use super::{Call, LaneId, shedder::Shedder};
use crate::{bucket::BucketName, config::Config, request::OperationKind};

/// The number of changes that fit however large their carts are.
pub(super) const MIN_CHANGES: usize = 4;
/// How long a change counts at most. After that it is probably waiting for a failed node.
pub(super) const LEASE: Duration = Duration::from_millis(500);
/// The round trip up to which the window has its configured size, in milliseconds.
const BASE_ROUND_TRIP_MS: u64 = 10;
/// The window grows to at most the memory for in-flight objects divided by this.
pub(super) const MEMORY_PER_WINDOW: usize = 4;
/// The number of large carts that are remembered at least.
pub(super) const MAX_CARTS: usize = 4_096;

/// The running and waiting changes of large carts.
#[derive(Clone, Debug)]
pub(super) struct Window {
    config: Arc<Config>,
    /// The key hashes of the carts that were large at a recent change, in two generations. The
    /// first replaces the second when it has [`MAX_CARTS`] entries.
    large: [BTreeSet<u128>; 2],
    groups: Vec<Group>,
    /// The smoothed round trip of successful changes (RFC 6298).
    round_trip: Duration,
}

#[derive(Clone, Debug)]
struct Group {
    bucket: BucketName,
    quorum: Option<u8>,
    /// The end of each change's lease and its bytes, by request number and thus oldest first.
    running: BTreeMap<u64, (Duration, usize)>,
    /// The end of the first lease that began after the last success.
    stalls_at: Option<Duration>,
    /// The lanes that were due and wait for room, in order, each with the time at which it began.
    parked: VecDeque<(Duration, LaneId)>,
    /// Watches the delay of the parked lanes.
    shedder: Shedder,
}

impl Window {
    pub(super) fn new(config: Arc<Config>) -> Self {
        Self { config, large: Default::default(), groups: Vec::new(), round_trip: Duration::ZERO }
    }

    /// Counts a request with a large object, if it is a sloppy change.
    pub(super) fn enter(&mut self, number: u64, lane: &LaneId, bytes: usize, now: Duration) {
        if !is_sloppy_change(lane) {
            return;
        }
        if self.large[0].len() >= MAX_CARTS {
            self.large[1] = mem::take(&mut self.large[0]);
        }
        self.large[0].insert(lane.key.hash128());
        let group = self.group_mut(lane);
        group.running.insert(number, (now + LEASE, bytes));
        group.stalls_at.get_or_insert(now + LEASE);
    }

    /// Records that a request has ended. If it has succeeded, `round_trip` is that to the node
    /// which completed its quorum.
    pub(super) fn leave(&mut self, number: u64, lane: &LaneId, round_trip: Option<Duration>) {
        let Some(group) = self.groups.iter_mut().find(|group| group.has(lane)) else { return };
        let was_running = group.running.remove(&number).is_some();
        let Some(round_trip) = round_trip else { return };
        group.stalls_at = None;
        if was_running {
            self.round_trip = (self.round_trip * 7 + round_trip.min(LEASE)) / 8;
        }
    }

    /// Makes a lane wait for room.
    pub(super) fn park(&mut self, lane: LaneId, now: Duration) {
        self.group_mut(&lane).parked.push_back((now, lane));
    }

    /// Takes the lane that has been parked longest among those that have room.
    pub(super) fn unpark(&mut self, now: Duration) -> Option<LaneId> {
        let ready = self.groups.iter().enumerate().filter_map(|(at, group)| {
            let (since, _) = group.parked.front()?;
            self.full_until(Some(group), now).is_none().then_some((*since, at))
        });
        let (_, at) = ready.min()?;
        self.groups[at].parked.pop_front().map(|(_, lane)| lane)
    }

    /// Returns whether to refuse all calls of the lane that was just unparked, given its newest.
    pub(super) fn sheds<C>(&mut self, lane: &LaneId, newest: &Call<C>, now: Duration) -> bool {
        let backlog = self.rivals(self.group(lane), now).map(|group| group.parked.len()).sum();
        let shedder = &mut self.group_mut(lane).shedder;
        if backlog == 0 {
            shedder.reset();
        }
        backlog > 0 && shedder.sheds(newest, backlog, now)
    }

    /// Returns whether the lane needs room in the window, and must wait for that.
    pub(super) fn must_park(&self, lane: &LaneId, now: Duration) -> bool {
        let group = self.group(lane);
        is_sloppy_change(lane)
            && !self.groups.is_empty()
            && self.is_large(lane)
            && (self.rivals(group, now).any(|group| !group.parked.is_empty())
                || self.full_until(group, now).is_some())
    }

    /// Returns the next time at which a parked lane may have room, which may be `now`.
    pub(super) fn next_room(&self, now: Duration) -> Option<Duration> {
        let waiting = self.groups.iter().filter(|group| !group.parked.is_empty());
        waiting.map(|group| self.full_until(Some(group), now).unwrap_or(now)).min()
    }

    /// Returns whether the lane's cart was large at a recent change.
    pub(super) fn is_large(&self, lane: &LaneId) -> bool {
        let hash = lane.key.hash128();
        self.large.iter().any(|generation| generation.contains(&hash))
    }

    /// Returns the lane's group, which it adds if need be. Idle groups are dropped only then, so
    /// that one that empties between changes allocates nothing.
    fn group_mut(&mut self, lane: &LaneId) -> &mut Group {
        let at = self.groups.iter().position(|group| group.has(lane)).unwrap_or_else(|| {
            self.groups.retain(|group| !group.running.is_empty() || !group.parked.is_empty());
            self.groups.push(Group {
                bucket: lane.key.bucket.clone(),
                quorum: lane.quorum,
                running: BTreeMap::new(),
                stalls_at: None,
                parked: VecDeque::new(),
                shedder: Shedder::default(),
            });
            self.groups.len() - 1
        });
        &mut self.groups[at]
    }

    fn group(&self, lane: &LaneId) -> Option<&Group> {
        self.groups.iter().find(|group| group.has(lane))
    }

    /// Returns the groups that take turns with `own`, including itself. `None` is a new group.
    fn rivals(&self, own: Option<&Group>, now: Duration) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(move |other| {
            mutant!(QuorumsShareWindow, return true);
            match own {
                Some(own) if own.is_stalled(now) => ptr::eq(own, *other),
                Some(_) | None => !other.is_stalled(now),
            }
        })
    }

    /// Returns the size of the window for a group, in bytes. A stalled group's window does not
    /// grow, because its changes hold their memory until they time out.
    fn bytes(&self, own: Option<&Group>, now: Duration) -> usize {
        let base = self.config.window_bytes;
        if own.is_some_and(|group| group.is_stalled(now)) {
            return base;
        }
        let scaled = base as u64 * self.round_trip.as_millis() as u64 / BASE_ROUND_TRIP_MS;
        (scaled as usize).min(self.config.max_object_bytes / MEMORY_PER_WINDOW).max(base)
    }

    /// If the window is full for a group, returns when the next lease ends.
    fn full_until(&self, own: Option<&Group>, now: Duration) -> Option<Duration> {
        let window_bytes = self.bytes(own, now);
        let max_bytes = window_bytes.div_ceil(MIN_CHANGES);
        let leased = self
            .rivals(own, now)
            .flat_map(|group| group.running.values().rev().take_while(move |(end, _)| *end > now));
        let (first_end, total) = leased.fold((Duration::MAX, 0), |(first, total), (end, bytes)| {
            (first.min(*end), total + max_bytes.min(*bytes))
        });
        (total > 0 && total >= window_bytes).then_some(first_end)
    }
}

impl Group {
    fn is_stalled(&self, now: Duration) -> bool {
        self.stalls_at.is_some_and(|at| at <= now)
    }

    fn has(&self, lane: &LaneId) -> bool {
        is_sloppy_change(lane) && self.quorum == lane.quorum && self.bucket == lane.key.bucket
    }
}

fn is_sloppy_change(lane: &LaneId) -> bool {
    lane.kind == OperationKind::Change && !lane.strict
}
