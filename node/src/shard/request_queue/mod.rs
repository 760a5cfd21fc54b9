//! Request queue: decides when a client's request starts, and which ones never do (rules O1, O2).
//!
//! Requests of one kind and quorum for one key form a *lane*. A lane runs a limited number of
//! requests at once and queues the rest, so a hot key cannot fill the inboxes, the disk and the
//! links that all keys share. Additions that wait in a lane start as one change, so a longer queue
//! makes each of them cheaper. The lanes of large carts also share a [`window`].
//!
//! To the core, the queue is just a client. It delays or refuses only requests that have not
//! started, and a shared change is one that any client could have sent (C1). The caller supplies
//! the time.

mod shedder;
mod window;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    format,
    key::Key,
    limits::MAX_ADDITIONS,
    object::Addition,
    request::{Operation, Request, Response},
};
use tokio::sync::oneshot;

use self::{shedder::Shedder, window::Window};
use super::Reply;
use crate::{
    committer::ShardId,
    load::memory::{Memory, Part, Reservation},
    metrics::RequestKind,
};

/// The most requests that a lane runs at once.
const MAX_RUNNING: usize = 256;
/// The most changes that a lane of additions runs at once. Few suffice, because they are shared.
const MAX_RUNNING_SHARED: usize = 4;
/// The size of the objects that a lane's running requests may hold, which lowers these limits.
const MAX_RUNNING_BYTES: usize = 2 << 20;
/// The number of requests that a lane may run at once however large its object is.
const MIN_RUNNING: usize = 2;
/// The time after which a full lane starts another request anyway. The running ones may be waiting
/// for a lost message, which must not make the key unavailable.
const MAX_PAUSE: Duration = Duration::from_millis(200);
/// The most requests that wait in a lane.
const MAX_WAITING: usize = 1_000;
/// A lane queues requests while this multiple of its bytes is still free, so that each further hot
/// key gets less memory and some remains for other keys.
const FREE_PER_WAITING_BYTE: usize = 3;

/// The client requests of one shard, from their arrival to their response.
pub(super) struct RequestQueue {
    /// The lanes that have running or waiting requests.
    lanes: HashMap<LaneId, Lane>,
    /// The lanes that have waiting requests, by the time from which they may start one.
    due: BTreeSet<(Instant, LaneId)>,
    window: Window,
    /// The lanes that were due and wait for room in the window, in order.
    parked: VecDeque<LaneId>,
    /// Watches the delay of the parked lanes.
    parked_shedder: Shedder,
    /// The lanes that yield until the end of this turn.
    yielding: Vec<LaneId>,
    /// The requests in the core, by request number.
    running: BTreeMap<u64, Running>,
    /// The next request number. Numbers are unique across all shards of this incarnation.
    next_number: u64,
    shards: u16,
    /// Watches the delay in the shard's inbox.
    inbox_shedder: Shedder,
    shed: Vec<Call>,
    memory: Arc<Memory>,
}

/// A client's request with the channel for its reply.
pub(crate) struct Call {
    pub(super) request: Request,
    pub(super) reply: oneshot::Sender<Reply>,
    /// When the node received the request. Its timeout counts from then.
    pub(super) arrived: Instant,
}

/// A request that the shard must pass to the core.
pub(super) struct Start {
    pub(super) number: u64,
    /// The request, with what is left of its timeout.
    pub(super) request: Request,
}

/// What the requests of a lane have in common. A quorum that cannot be reached blocks no other.
#[derive(Clone, Eq, Hash, Ord, PartialEq, PartialOrd)]
struct LaneId {
    key: Key,
    kind: RequestKind,
    is_shared: bool,
    quorum: Option<u8>,
    strict: bool,
}

struct Lane {
    running: usize,
    max_running: usize,
    last_start: Instant,
    /// Whether a request was refused in this turn. That costs a read of the object but ends at
    /// once, so `max_running` would not keep a crowd on a full cart from occupying the shard.
    is_yielding: bool,
    /// Whether the lane is in [`RequestQueue::parked`].
    is_parked: bool,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// The lane's time in [`RequestQueue::due`].
    due: Option<Instant>,
    shedder: Shedder,
}

struct Waiting {
    call: Call,
    /// The most calls in a change that this one is part of.
    max_calls: usize,
    bytes: usize,
    _memory: Reservation,
}

struct Running {
    lane: LaneId,
    calls: Vec<Call>,
}

impl RequestQueue {
    /// Creates the queue of one of a node's `shards`.
    pub(super) fn new(shard: ShardId, shards: u16, memory: Arc<Memory>) -> Self {
        Self {
            lanes: HashMap::new(),
            due: BTreeSet::new(),
            window: Window::new(),
            parked: VecDeque::new(),
            parked_shedder: Shedder::default(),
            yielding: Vec::new(),
            running: BTreeMap::new(),
            next_number: u64::from(shard.0),
            shards,
            inbox_shedder: Shedder::default(),
            shed: Vec::new(),
            memory,
        }
    }

    /// Starts, queues or sheds a call that has left the inbox with `backlog` requests behind it.
    pub(super) fn admit(&mut self, call: Call, backlog: usize, now: Instant) -> Option<Start> {
        if call.reply.is_closed() {
            return None;
        }
        let id = LaneId::of(&call.request);
        if self.lanes.get(&id).is_some_and(Lane::is_busy) || self.must_park(&id, now) {
            let lane = self.lanes.entry(id.clone()).or_insert_with(|| Lane::new(&id, now));
            let used = self.memory.part(Part::InFlight).in_use();
            let max_bytes =
                self.memory.waiting_limit().saturating_sub(used) / FREE_PER_WAITING_BYTE;
            if lane.waiting.len() >= MAX_WAITING || lane.waiting_bytes >= max_bytes {
                self.shed.push(call);
            } else {
                let max_calls = if id.is_shared { MAX_WAITING } else { 1 };
                lane.insert(lane.waiting.len(), call, max_calls, &self.memory);
            }
            self.schedule(&id);
            return None;
        }
        if self.inbox_shedder.sheds(&call, backlog, now) || call.deadline() <= now {
            self.shed.push(call);
            return None;
        }
        self.start(id, vec![call], now)
    }

    /// Records that the shard has caught up with its inbox.
    pub(super) fn inbox_emptied(&mut self) {
        self.inbox_shedder.reset();
    }

    /// Starts waiting calls of the lane that has been due longest, if any is due.
    pub(super) fn start_due(&mut self, now: Instant) -> Option<Start> {
        loop {
            let id = self.unpark(now).or_else(|| self.first_due(now))?;
            let lane = self.lanes.get_mut(&id).expect("a lane with waiting calls is kept");
            let calls = lane.take(now, &mut self.shed);
            let start = self.start(id.clone(), calls, now);
            self.schedule(&id);
            if start.is_some() {
                return start;
            }
        }
    }

    /// Records the size of a request's object, unless the request has ended already.
    pub(super) fn record_size(&mut self, number: u64, bytes: usize, now: Instant) {
        if bytes > MAX_RUNNING_BYTES / MAX_RUNNING
            && let Some(id) = self.running.get(&number).map(|running| running.lane.clone())
            && let Some(lane) = self.lanes.get_mut(&id)
        {
            lane.max_running = (MAX_RUNNING_BYTES / bytes).clamp(MIN_RUNNING, lane.max_running);
            self.window.enter(number, &id, bytes, now);
            self.schedule(&id);
        }
    }

    /// Ends a request, and returns the calls that `response` answers.
    ///
    /// A shared change may be refused because of one addition, or because they do not all fit. It
    /// has then had no effect, and its calls start again in halves until each has its own result.
    pub(super) fn finish(&mut self, number: u64, response: &Response) -> Vec<Call> {
        let Some(Running { lane: id, mut calls }) = self.running.remove(&number) else {
            unreachable!("the core replied to request {number}, which is not in flight");
        };
        let lane = self.lanes.get_mut(&id).expect("a lane with running requests is kept");
        lane.running -= 1;
        self.window.leave(number);
        if let Response::Refused(refusal) = response
            && refusal.is_definite()
            && !refusal.is_node_specific()
        {
            lane.is_yielding = true;
            self.yielding.push(id.clone());
            if calls.len() > 1 {
                let max_calls = calls.len().div_ceil(2);
                for call in calls.drain(..).rev() {
                    lane.insert(0, call, max_calls, &self.memory);
                }
            }
        }
        self.schedule(&id);
        calls
    }

    /// Ends the running reads whose clients have stopped waiting, and returns their numbers. A
    /// write that has started is never cancelled.
    pub(super) fn abandon_reads(&mut self) -> Vec<u64> {
        let mut abandoned = Vec::new();
        self.running.retain(|number, Running { lane, calls }| {
            let is_kept = !lane.kind.is_read() || calls.iter().any(|call| !call.reply.is_closed());
            if !is_kept {
                abandoned.push((*number, lane.clone()));
            }
            is_kept
        });
        for (_, id) in &abandoned {
            self.lanes.get_mut(id).expect("a lane with running requests is kept").running -= 1;
            self.schedule(id);
        }
        abandoned.into_iter().map(|(number, _)| number).collect()
    }

    /// Ends a turn of the shard, and returns the calls that must be refused as overloaded. None of
    /// them has had an effect.
    pub(super) fn end_turn(&mut self) -> Vec<Call> {
        while let Some(id) = self.yielding.pop() {
            if let Some(lane) = self.lanes.get_mut(&id) {
                lane.is_yielding = false;
                self.schedule(&id);
            }
        }
        mem::take(&mut self.shed)
    }

    /// Returns the time at which the next lane is due, which may have passed.
    pub(super) fn next_due(&self, now: Instant) -> Option<Instant> {
        let parked = self.parked.front().map(|_| self.window.full_until(now).unwrap_or(now));
        self.due.first().map(|(due, _)| *due).into_iter().chain(parked).min()
    }

    /// Returns the first due lane that need not wait for the window, and parks those before it.
    fn first_due(&mut self, now: Instant) -> Option<LaneId> {
        loop {
            let (_, id) = self.due.first().filter(|(due, _)| *due <= now)?.clone();
            if !self.must_park(&id, now) {
                return Some(id);
            }
            self.lanes.get_mut(&id).expect("a lane with waiting calls is kept").is_parked = true;
            self.schedule(&id);
            self.parked.push_back(id);
        }
    }

    fn must_park(&self, id: &LaneId, now: Instant) -> bool {
        (!self.parked.is_empty() || self.window.full_until(now).is_some())
            && self.window.applies_to(id)
    }

    /// Takes the first parked lane if the window has room. Sheds its calls if all of them are late.
    fn unpark(&mut self, now: Instant) -> Option<LaneId> {
        if self.window.full_until(now).is_some() {
            return None;
        }
        let id = self.parked.pop_front()?;
        let lane = self.lanes.get_mut(&id).expect("a lane with waiting calls is kept");
        lane.is_parked = false;
        if self.parked.is_empty() {
            self.parked_shedder.reset();
        } else if let Some(newest) = lane.waiting.back()
            && self.parked_shedder.sheds(&newest.call, self.parked.len(), now)
        {
            self.shed.extend(lane.waiting.drain(..).map(|waiting| waiting.call));
            lane.waiting_bytes = 0;
        }
        Some(id)
    }

    /// Starts `calls`, if there are any, as one request. It has the latest of their deadlines, so
    /// that an impatient client fails no other.
    fn start(&mut self, id: LaneId, calls: Vec<Call>, now: Instant) -> Option<Start> {
        let left = calls.iter().map(Call::deadline).max()?.duration_since(now);
        let timeout_ms = u32::try_from(left.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX);
        let mut request = Request { timeout_ms, ..calls[0].request.clone() };
        if calls.len() > 1 {
            let add = calls.iter().flat_map(|call| shareable(&call.request)).cloned().collect();
            request.operation = Operation::Change { cancel: [].into(), add, context: None };
        }
        let lane = self.lanes.entry(id.clone()).or_insert_with(|| Lane::new(&id, now));
        lane.running += 1;
        lane.last_start = now;
        let number = self.next_number;
        self.next_number += u64::from(self.shards);
        self.running.insert(number, Running { lane: id, calls });
        Some(Start { number, request })
    }

    /// Updates when a lane is due, and removes it if it is idle.
    fn schedule(&mut self, id: &LaneId) {
        let Some(lane) = self.lanes.get_mut(id) else { return };
        let pause = if lane.running < lane.max_running { Duration::ZERO } else { MAX_PAUSE };
        let is_held = lane.is_yielding || lane.is_parked;
        let due = (!lane.waiting.is_empty() && !is_held).then(|| lane.last_start + pause);
        if due != lane.due {
            if let Some(before) = mem::replace(&mut lane.due, due) {
                self.due.remove(&(before, id.clone()));
            }
            self.due.extend(due.map(|due| (due, id.clone())));
        }
        if lane.running == 0 && !lane.is_busy() {
            self.lanes.remove(id);
        }
    }
}

impl Call {
    fn timeout(&self) -> Duration {
        Duration::from_millis(self.request.timeout_ms.into())
    }

    fn deadline(&self) -> Instant {
        self.arrived + self.timeout()
    }
}

impl LaneId {
    fn of(request: &Request) -> Self {
        Self {
            key: request.key.clone(),
            kind: RequestKind::of(&request.operation),
            is_shared: !shareable(request).is_empty(),
            quorum: request.quorum,
            strict: request.strict,
        }
    }
}

impl Lane {
    fn new(id: &LaneId, now: Instant) -> Self {
        Self {
            running: 0,
            max_running: if id.is_shared { MAX_RUNNING_SHARED } else { MAX_RUNNING },
            last_start: now,
            is_yielding: false,
            is_parked: false,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            due: None,
            shedder: Shedder::default(),
        }
    }

    fn insert(&mut self, at: usize, call: Call, max_calls: usize, memory: &Memory) {
        let bytes = format::request_size_hint(&call.request);
        let waiting =
            Waiting { call, max_calls, bytes, _memory: memory.hold(Part::InFlight, bytes) };
        self.waiting_bytes += bytes;
        self.waiting.insert(at, waiting);
    }

    /// Takes the oldest calls that can start as one request. On the way, it drops abandoned calls
    /// and moves late ones to `shed`.
    fn take(&mut self, now: Instant, shed: &mut Vec<Call>) -> Vec<Call> {
        let mut calls = Vec::new();
        let mut max_calls = usize::MAX;
        let mut additions = 0;
        while let Some(next) = self.waiting.pop_front() {
            let added = shareable(&next.call.request).len();
            let fits =
                calls.len() < max_calls.min(next.max_calls) && additions + added <= MAX_ADDITIONS;
            if !fits && !calls.is_empty() {
                self.waiting.push_front(next);
                return calls;
            }
            self.waiting_bytes -= next.bytes;
            if next.call.reply.is_closed() {
                continue;
            }
            // Shedding a call that would only join a change saves nothing.
            let is_late =
                calls.is_empty() && self.shedder.sheds(&next.call, self.waiting.len(), now);
            if is_late || next.call.deadline() <= now {
                shed.push(next.call);
                continue;
            }
            max_calls = max_calls.min(next.max_calls);
            additions += added;
            calls.push(next.call);
        }
        self.shedder.reset();
        calls
    }

    /// Returns whether a new call must wait.
    fn is_busy(&self) -> bool {
        self.running >= self.max_running || self.is_yielding || !self.waiting.is_empty()
    }
}

/// Returns the additions of a request that consists of nothing else, and otherwise none.
fn shareable(request: &Request) -> &[Addition] {
    if let Operation::Change { cancel, add, context: None } = &request.operation
        && cancel.is_empty()
    {
        return add;
    }
    &[]
}

#[cfg(test)]
mod tests;
