//! Request queue: decides when a client's request starts, and which ones never do (rules O1, O2).
//!
//! Requests of one kind and quorum for one key form a *lane*. A lane runs a limited number of
//! requests at once and queues the rest, so a hot key cannot fill the inboxes, the disk and the
//! links that all keys share. Additions that wait in a lane start as one change, so a longer queue
//! makes each of them cheaper. The lanes of large carts also share a window (`window.rs`), and no
//! quorum gets all of the replica's pending requests (`shares.rs`).
//!
//! To the [`Replica`](crate::Replica), the queue is just a client. It delays or refuses only
//! requests that have not started, and a shared change is one that any client could have sent (C1).
//!
//! # Driving the queue
//!
//! A driver keeps one queue per shard, and supplies the time as the duration since any fixed
//! instant. It works in *turns*:
//!
//! 1. It passes each new call to [`RequestQueue::admit`].
//! 2. It calls [`RequestQueue::start_due`] until that returns nothing.
//! 3. It sends the refusals that [`RequestQueue::end_turn`] returns, and begins the next turn by
//!    [`RequestQueue::next_due`].
//!
//! It passes each [`Start`] to the replica and then calls [`RequestQueue::record_size`], and it
//! passes each of the replica's replies to [`RequestQueue::finish`].

mod lane;
mod shares;
mod shedder;
pub mod stall;
mod window;

use alloc::{
    collections::{
        BTreeMap, BTreeSet,
        btree_map::{Entry, OccupiedEntry},
    },
    sync::Arc,
    vec::Vec,
};
use core::{iter, mem, time::Duration};

pub use self::shedder::Shedder;
use self::{
    lane::{Lane, LaneId, MAX_RUNNING, shareable},
    shares::Shares,
    window::Window,
};
use crate::{
    config::Config,
    id::AddId,
    invariants::debug_invariant,
    object::Addition,
    request::{Operation, Refusal, Request, Response},
};

/// The most waiting requests that start in one turn. Each causes several inputs, so more would let
/// hot keys fill the shard's inbox faster than it drains.
const MAX_STARTS: usize = 16;
/// A lane queues requests while this multiple of its bytes is still free, so that each further hot
/// key gets less memory and some remains for other keys.
const FREE_PER_WAITING_BYTE: usize = 3;

/// The client requests of one shard, from their arrival to their response. `C` is the driver's
/// handle for replying to a client.
#[derive(Clone, Debug)]
pub struct RequestQueue<C> {
    config: Arc<Config>,
    /// The lanes that have running or waiting requests.
    lanes: BTreeMap<LaneId, Lane<C>>,
    /// The lanes that have waiting requests, by the time from which they may start one.
    due: BTreeSet<(Duration, LaneId)>,
    window: Window,
    shares: Shares,
    /// The lanes that yield until the end of this turn.
    yielding: Vec<LaneId>,
    /// The number of waiting requests that have started in this turn.
    starts: usize,
    /// The requests in the replica, by request number.
    running: BTreeMap<u64, Running<C>>,
    /// The last request number. Numbers are unique across all shards of this incarnation.
    last_number: u64,
    shards: u16,
    /// Watches the delay in the shard's inbox.
    inbox_shedder: Shedder,
    shed: Vec<Call<C>>,
    waiting_bytes: usize,
    shared_additions: u64,
    /// A buffer for counting the additions of a shared change.
    add_ids: Vec<AddId>,
}

/// A client's request.
#[derive(Clone, Debug)]
pub struct Call<C> {
    /// The request as the client sent it.
    pub request: Request,
    /// The handle for the reply.
    pub client: C,
    /// When the node received the request. Its timeout counts from then.
    pub arrived: Duration,
}

/// The load of a node when a call leaves its shard's inbox.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of requests behind the call in the inbox.
    pub backlog: usize,
    /// The memory that is left for the waiting and running requests of all shards, in bytes.
    pub free_bytes: usize,
}

/// A request that the driver must pass to the replica as [`Input::Request`](crate::Input::Request).
#[derive(Clone, Debug)]
pub struct Start {
    /// The request's number.
    pub number: u64,
    /// The request, with what is left of its timeout.
    pub request: Request,
}

#[derive(Clone, Debug)]
struct Running<C> {
    lane: LaneId,
    first: Call<C>,
    /// The other calls of a shared change. Most requests have none, and so allocate nothing.
    others: Vec<Call<C>>,
    /// Whether the request started although its lane was full.
    is_probe: bool,
    /// Whether a later probe has succeeded, so that this request no longer counts against its lane.
    is_overtaken: bool,
}

impl<C> RequestQueue<C> {
    /// Creates the queue of the shard with this index, at a node with `shards` shards.
    pub fn new(config: Arc<Config>, shard: u16, shards: u16) -> Self {
        Self {
            window: Window::new(config.clone()),
            shares: Shares::default(),
            config,
            lanes: BTreeMap::new(),
            due: BTreeSet::new(),
            yielding: Vec::new(),
            starts: 0,
            running: BTreeMap::new(),
            last_number: shard.into(),
            shards,
            inbox_shedder: Shedder::default(),
            shed: Vec::new(),
            waiting_bytes: 0,
            shared_additions: 0,
            add_ids: Vec::new(),
        }
    }

    /// Starts, queues or sheds a call that has left the inbox. `is_abandoned` returns whether a
    /// client has stopped waiting, in which case its call is dropped without a reply.
    pub fn admit(
        &mut self,
        call: Call<C>,
        load: Load,
        now: Duration,
        is_abandoned: impl Fn(&C) -> bool,
    ) -> Option<Start> {
        if is_abandoned(&call.client) {
            return None;
        }
        let id = LaneId::of(&call.request);
        if self.shares.is_used_up(&id, self.config.max_pending.saturating_sub(self.running.len())) {
            self.shed.push(call);
            return None;
        }

        let lane = self.lanes.entry(id.clone());
        let lane = lane.or_insert_with(|| Lane::new(&id, &self.config, now));
        if lane.is_busy() || self.window.must_park(&id, now) {
            if lane.waiting() >= self.config.max_waiting
                || lane.waiting_bytes >= load.free_bytes / FREE_PER_WAITING_BYTE
            {
                self.shed.push(call);
            } else {
                self.waiting_bytes += lane.push(call);
            }
        } else if self.inbox_shedder.sheds(&call, load.backlog, now) || call.deadline() <= now {
            self.shed.push(call);
        } else {
            let is_probe = lane.start(now);
            return Some(self.start(id, call, Vec::new(), is_probe, now));
        }

        self.schedule(&id);
        None
    }

    /// Records that the shard has caught up with its inbox.
    pub fn inbox_emptied(&mut self) {
        self.inbox_shedder.reset();
    }

    /// Starts waiting calls of the lane that has been due longest. Returns `None` if no lane is due
    /// or the turn has had its share of starts. `is_abandoned` is as for [`Self::admit`].
    pub fn start_due(&mut self, now: Duration, is_abandoned: impl Fn(&C) -> bool) -> Option<Start> {
        while self.starts < MAX_STARTS {
            let id = self.unpark(now).or_else(|| self.first_due(now))?;
            let lane = self.lanes.get_mut(&id).expect("a lane with waiting calls is kept");
            self.waiting_bytes -= lane.waiting_bytes;
            let mut others = lane.take(now, &is_abandoned, &mut self.shed);
            self.waiting_bytes += lane.waiting_bytes;
            let is_probe = (!others.is_empty()).then(|| lane.start(now));
            self.schedule(&id);
            if let Some(is_probe) = is_probe {
                self.starts += 1;
                let first = others.remove(0);
                return Some(self.start(id, first, others, is_probe, now));
            }
        }
        None
    }

    /// Records the size of the record that a request has read as it started, unless the request
    /// has ended already.
    pub fn record_size(&mut self, number: u64, bytes: usize, now: Duration) {
        if bytes > self.config.max_running_bytes / MAX_RUNNING
            && let Some(id) = self.running.get(&number).map(|running| running.lane.clone())
            && let Some(lane) = self.lanes.get_mut(&id)
        {
            lane.limit_running(self.config.max_running_bytes / bytes);
            self.window.enter(number, &id, bytes, now);
            self.schedule(&id);
        }
    }

    /// Ends a request with the replica's response, and returns the calls to answer.
    ///
    /// A shared change may be refused because of one addition, or because they do not all fit. It
    /// has then had no effect, and its calls start again in halves until each has its own result.
    ///
    /// `round_trip` is what the shard's [`Stopwatch`](crate::Stopwatch) returns for the
    /// input that caused the response.
    ///
    /// # Panics
    /// If the request is not running.
    pub fn finish(
        &mut self,
        number: u64,
        response: Response,
        round_trip: Duration,
    ) -> impl Iterator<Item = (Call<C>, Response)> + use<C> {
        let Some(running) = self.running.remove(&number) else {
            unreachable!("the replica replied to request {number}, which is not in flight");
        };

        if matches!(response, Response::Written { .. }) && !running.others.is_empty() {
            self.count_shared(&running);
        }
        if running.is_probe && !matches!(response, Response::Refused(_)) {
            self.overtake(number, &running.lane);
        }

        let Running { lane: id, first, others, is_overtaken, .. } = running;
        let count = 1 + others.len();
        let mut calls = iter::once(first).chain(others);
        let has_succeeded = !matches!(response, Response::Refused(_));
        self.window.leave(number, &id, has_succeeded.then_some(round_trip));
        self.shares.leave(&id);
        let Entry::Occupied(mut entry) = self.lanes.entry(id) else {
            unreachable!("a lane with running requests is kept");
        };
        entry.get_mut().end(is_overtaken);

        // Only a request that certainly had no effect may be split and started again.
        if let Response::Refused(refusal) = response {
            let is_definite = refusal.is_definite();
            mutant!(UnknownOutcomeIsSplit, let is_definite = true);
            if is_definite && !refusal.is_node_specific() {
                self.yielding.push(entry.key().clone());
                let lane = entry.get_mut();
                lane.is_yielding = true;
                let must_split = count > 1;
                mutant!(RefusedChangeNotSplit, let must_split = false);
                if must_split {
                    for call in calls.by_ref().rev() {
                        self.waiting_bytes += lane.insert(0, call, count.div_ceil(2));
                    }
                }
            }
        }

        Self::schedule_entry(entry, &mut self.due);
        calls.zip(iter::repeat_n(response, count))
    }

    /// Ends the running reads whose clients have stopped waiting, and returns their numbers for
    /// [`Input::Abandon`](crate::Input::Abandon). A write that has started is never cancelled.
    pub fn abandon_reads(&mut self, is_abandoned: impl Fn(&C) -> bool) -> Vec<u64> {
        let mut abandoned = Vec::new();
        self.running.retain(|number, Running { lane, first, is_overtaken, .. }| {
            let is_kept = !first.request.operation.is_read() || !is_abandoned(&first.client);
            if !is_kept {
                abandoned.push((*number, lane.clone(), *is_overtaken));
            }
            is_kept
        });

        for (_, id, is_overtaken) in &abandoned {
            let lane = self.lanes.get_mut(id).expect("a lane with running requests is kept");
            lane.end(*is_overtaken);
            self.shares.leave(id);
            self.schedule(id);
        }
        abandoned.into_iter().map(|(number, ..)| number).collect()
    }

    /// Ends a turn, and returns the calls that were shed, each with its refusal. None of them has
    /// had an effect.
    pub fn end_turn(&mut self) -> impl Iterator<Item = (Call<C>, Response)> + use<C> {
        self.starts = 0;
        while let Some(id) = self.yielding.pop() {
            if let Some(lane) = self.lanes.get_mut(&id) {
                lane.is_yielding = false;
                self.schedule(&id);
            }
        }
        self.assert_invariants();
        let shed = mem::take(&mut self.shed);
        shed.into_iter().map(|call| (call, Response::Refused(Refusal::Overloaded)))
    }

    /// Returns the time at which the next lane is due, which may have passed.
    pub fn next_due(&self, now: Duration) -> Option<Duration> {
        let parked = self.window.next_room(now);
        self.due.first().map(|(due, _)| *due).into_iter().chain(parked).min()
    }

    /// Returns the approximate size of the waiting requests, in bytes.
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Returns the number of additions in the shared changes that were acknowledged so far. Retries
    /// of one addition count once, and a change that has nothing else does not count.
    pub fn shared_additions(&self) -> u64 {
        self.shared_additions
    }

    /// Asserts that the counters agree with the requests. A leak would only show as refusals, after
    /// thousands of requests.
    fn assert_invariants(&self) {
        let sum = |count: fn(&Lane<C>) -> usize| self.lanes.values().map(count).sum::<usize>();
        let running = self.running.len();
        debug_invariant!(self.shares.total() == running, "the shares count each running request");
        debug_invariant!(sum(Lane::running) == running, "the lanes count each running request");
        debug_invariant!(
            sum(|lane| lane.overtaken)
                == self.running.values().filter(|it| it.is_overtaken).count(),
            "the lanes count each overtaken request"
        );
        debug_invariant!(
            sum(|lane| lane.waiting_bytes) == self.waiting_bytes,
            "the queue counts the bytes of each lane"
        );
        debug_invariant!(
            self.lanes.values().all(|lane| !lane.is_idle() && lane.due == lane.next_start()),
            "each lane is in use, and is due when it may start a call"
        );
    }

    /// Returns the first due lane that need not wait for the window, and parks those before it.
    fn first_due(&mut self, now: Duration) -> Option<LaneId> {
        loop {
            let (_, id) = self.due.first().filter(|(due, _)| *due <= now)?.clone();
            if !self.window.must_park(&id, now) {
                return Some(id);
            }
            self.lanes.get_mut(&id).expect("a lane with waiting calls is kept").is_parked = true;
            self.schedule(&id);
            self.window.park(id, now);
        }
    }

    /// Takes the first parked lane that has room. Sheds its calls if all of them are late.
    fn unpark(&mut self, now: Duration) -> Option<LaneId> {
        let id = self.window.unpark(now)?;
        let lane = self.lanes.get_mut(&id).expect("a lane with waiting calls is kept");
        lane.is_parked = false;
        if lane.newest().is_some_and(|newest| self.window.sheds(&id, newest, now)) {
            self.waiting_bytes -= lane.waiting_bytes;
            self.shed.extend(lane.drain());
        }
        Some(id)
    }

    /// Starts calls as one request. It has the latest of their deadlines, so that an impatient
    /// client fails no other.
    fn start(
        &mut self,
        lane: LaneId,
        first: Call<C>,
        others: Vec<Call<C>>,
        is_probe: bool,
        now: Duration,
    ) -> Start {
        let left = others.iter().map(Call::deadline).fold(first.deadline(), Duration::max) - now;
        let timeout_ms = u32::try_from(left.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX);
        let mut request = Request { timeout_ms, ..first.request.clone() };
        self.shares.enter(&lane);
        let running = Running { lane, first, others, is_probe, is_overtaken: false };

        if !running.others.is_empty() {
            let add: Vec<Addition> = running.additions().cloned().collect();
            mutant!(SharedChangeDropsAddition, let add = add[..add.len() - 1].to_vec());
            let add = add.into();
            request.operation = Operation::Change { cancel: [].into(), add, context: None };
        }

        self.last_number += u64::from(self.shards);
        self.running.insert(self.last_number, running);
        Start { number: self.last_number, request }
    }

    /// Updates when a lane is due, and removes it if it is idle.
    fn schedule(&mut self, id: &LaneId) {
        if let Entry::Occupied(entry) = self.lanes.entry(id.clone()) {
            Self::schedule_entry(entry, &mut self.due);
        }
    }

    /// Like [`Self::schedule`], without another lookup. A request for a cold key thus searches the
    /// lanes only twice: when it starts and when it ends.
    fn schedule_entry(
        mut entry: OccupiedEntry<'_, LaneId, Lane<C>>,
        all_due: &mut BTreeSet<(Duration, LaneId)>,
    ) {
        let due = entry.get().next_start();
        let before = mem::replace(&mut entry.get_mut().due, due);
        if due != before {
            if let Some(before) = before {
                all_due.remove(&(before, entry.key().clone()));
            }
            all_due.extend(due.map(|due| (due, entry.key().clone())));
        }
        if entry.get().is_idle() {
            entry.remove();
        }
    }

    /// Stops counting a lane's requests that started before the successful probe `number`. They
    /// wait for a failed node or a lost message, and not for a busy node.
    fn overtake(&mut self, number: u64, id: &LaneId) {
        let lane = self.lanes.get_mut(id).expect("a lane with running requests is kept");
        for (_, earlier) in self.running.range_mut(..number) {
            if earlier.lane == *id && !mem::replace(&mut earlier.is_overtaken, true) {
                lane.overtaken += 1;
            }
        }
    }

    fn count_shared(&mut self, change: &Running<C>) {
        self.add_ids.clear();
        self.add_ids.extend(change.additions().map(|added| added.add_id));
        self.add_ids.sort_unstable();
        self.add_ids.dedup();
        if self.add_ids.len() > 1 {
            self.shared_additions += self.add_ids.len() as u64;
        }
    }
}

impl<C> Call<C> {
    fn timeout(&self) -> Duration {
        Duration::from_millis(self.request.timeout_ms.into())
    }

    fn deadline(&self) -> Duration {
        self.arrived + self.timeout()
    }
}

impl<C> Running<C> {
    /// Returns the additions of a shared change, in the order of their calls.
    fn additions(&self) -> impl Iterator<Item = &Addition> {
        iter::once(&self.first).chain(&self.others).flat_map(|call| shareable(&call.request))
    }
}

#[cfg(test)]
mod tests;
