//! The queue of events, in the order of virtual time.

use std::{cmp::Reverse, collections::BinaryHeap};

use cartwheel_driver::storage::Loaded;
use cartwheel_protocol::{
    Message,
    id::NodeId,
    key::RecordKey,
    membership::Stamped,
    request::{Request, Response},
};

/// A scheduled event.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A message arrives. It is *stale* if a partition, a pause or the adversary has held it back,
    /// or if it delivers the copies that such a message asked for.
    Envelope { to: usize, from: NodeId, envelope: Envelope, is_stale: bool },
    /// A control thread wakes up for its timers.
    MemberTimer { of: Run },
    /// A shard takes a turn, unless one has since been scheduled for another time.
    Turn { of: Run, shard: u16, due_us: u64 },
    /// A shard's prefetch reads its record.
    Read { of: Run, shard: u16, key: Box<RecordKey> },
    /// The result of a prefetch reaches its shard.
    Fetched { of: Run, shard: u16, key: Box<RecordKey>, read: Option<Box<Loaded>> },
    /// All writes up to this step are on disk.
    Synced { of: Run, step: u64 },
    /// A node tries to connect to a peer.
    Dial { of: Run, node: NodeId },
    /// A node notices that its connection to a peer has closed.
    Closed { of: Run, node: NodeId },
    /// A node queries its seeds.
    Seeds { of: Run },
    /// The adversary injects a fault.
    Inject { of: Run, fault: TargetedFault },
    /// A client's request arrives.
    Request { to: usize, number: u64, request: Box<Request> },
    /// A client receives the outcome of its request.
    RequestOutcome { number: u64, outcome: RequestOutcome },
}

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) enum Envelope {
    /// A message between shards.
    Shard(Box<Message>),
    /// A message between membership state machines.
    Member(Box<Stamped>),
}

/// A fault that the adversary injects.
#[derive(Clone, Debug)]
pub(crate) enum TargetedFault {
    Crash,
    PowerLoss,
    Corrupt(RecordKey),
    Change,
    /// A write to the new bucket that copies the settings of the bucket with this index.
    EarlyWrite(usize),
    RollBack,
}

/// The outcome of a request, as its client sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RequestOutcome {
    /// The node's response.
    Response(Response),
    /// The connection was refused, so the request had no effect.
    Refused,
    /// The connection was lost before there was a response.
    Closed,
}

/// Identifies one incarnation of a host's process. Events for an ended incarnation are ignored.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Run {
    pub(crate) host: usize,
    pub(crate) number: u64,
}

/// The event queue, ordered by time and then by insertion.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events {
    /// One heap for shards' turns (index 1) and one for all other events. Turns are numerous and
    /// far in the future, so they would slow down every message in a shared heap.
    queues: [BinaryHeap<Reverse<Entry>>; 2],
    /// A slab of the queued events, which are too large to move around in the heaps.
    slab: Vec<Option<Event>>,
    free: Vec<u32>,
    added: u64,
}

/// A heap entry: an event's time, sequence number and slab index.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Entry {
    at_us: u64,
    number: u64,
    index: u32,
}

impl Event {
    /// Returns the host that handles the event, if any, and a numeric tag for the event's kind.
    pub(crate) fn receiver(&self) -> (Option<usize>, u8) {
        match self {
            Self::Envelope { to, envelope: Envelope::Shard(_), .. } => (Some(*to), 0),
            Self::Envelope { to, envelope: Envelope::Member(_), .. } => (Some(*to), 1),
            Self::Turn { of, .. } | Self::Read { of, .. } | Self::Fetched { of, .. } => {
                (Some(of.host), 2)
            }
            Self::MemberTimer { of } => (Some(of.host), 3),
            Self::Synced { of, .. } => (Some(of.host), 4),
            Self::Dial { of, .. } => (Some(of.host), 5),
            Self::Closed { of, .. } => (Some(of.host), 6),
            Self::Seeds { of } => (Some(of.host), 7),
            Self::Request { to, .. } => (Some(*to), 8),
            Self::RequestOutcome { .. } => (None, 9),
            Self::Inject { .. } => (None, 10),
        }
    }
}

impl Events {
    /// Adds an event.
    pub(crate) fn add(&mut self, at_us: u64, event: Event) {
        self.added += 1;
        let index = self.free.pop().unwrap_or_else(|| {
            self.slab.push(None);
            self.slab.len() as u32 - 1
        });
        let is_turn = matches!(event, Event::Turn { .. });
        self.slab[index as usize] = Some(event);
        self.queues[usize::from(is_turn)].push(Reverse(Entry { at_us, number: self.added, index }));
    }

    /// Pops the next event due at or before `until_us`, with its time.
    pub(crate) fn next_until(&mut self, until_us: u64) -> Option<(u64, Event)> {
        let [others, turns] = &mut self.queues;
        let queue = if others.peek() > turns.peek() { others } else { turns };
        let Reverse(next) = queue.peek()?;
        if next.at_us > until_us {
            return None;
        }
        let Reverse(Entry { at_us, index, .. }) = queue.pop()?;
        self.free.push(index);
        self.slab[index as usize].take().map(|event| (at_us, event))
    }
}
