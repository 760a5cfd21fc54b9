//! The queue of events, in the order of virtual time.

use std::{cmp::Reverse, collections::BinaryHeap};

use cartwheel_protocol::{
    Message, Timer,
    id::NodeId,
    key::RecordKey,
    membership::{Evidence, MemberMessage, MemberTimer},
    request::{Request, Response},
};

/// Something that will happen.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A message arrives.
    Envelope { to: usize, from: NodeId, envelope: Envelope },
    /// A shard's timer runs out, if it is still the one that was `set`.
    Timer { of: Run, shard: u16, timer: Timer, set: u64 },
    /// A timer of membership runs out, if it is still the one that was `set`.
    MemberTimer { of: Run, timer: MemberTimer, set: u64 },
    /// All writes up to this step are on disk.
    Synced { of: Run, step: u64 },
    /// A node dials another one to which it is not connected.
    Dial { of: Run, node: NodeId },
    /// A connection has come or gone.
    Connection { of: Run, evidence: Evidence },
    /// A node asks who answers at the seeds' addresses.
    Seeds { of: Run },
    /// The adversary strikes.
    Strike { of: Run, strike: Strike },
    /// A client's request arrives.
    Request { to: usize, number: u64, request: Box<Request> },
    /// A client learns what became of its request.
    Answer { number: u64, answer: Answer },
}

/// A message on its way.
#[derive(Clone, Debug)]
pub(crate) enum Envelope {
    /// Between shards.
    Shard(Box<Message>),
    /// Between memberships.
    Member(Box<MemberMessage>),
}

/// A fault that the adversary has decided on.
#[derive(Clone, Debug)]
pub(crate) enum Strike {
    Crash,
    PowerLoss,
    Damage(RecordKey),
    Change,
}

/// What a client learns of its request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Answer {
    /// The node's response.
    Response(Response),
    /// No node answers there: nothing was started.
    Refused,
    /// The connection was lost before there was a response.
    Closed,
}

/// One run of the process at a host. An event of a run that is over does not happen.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Run {
    pub(crate) host: usize,
    pub(crate) number: u64,
}

/// Events by time, those of one moment in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events {
    /// Messages and syncs, and apart from them the timers: those are many and far away, and every
    /// message would have to pass them in one heap.
    queues: [BinaryHeap<Reverse<Entry>>; 2],
    /// The events of the queue, each in its place: they are large, and the queue moves its entries.
    places: Vec<Option<Event>>,
    free: Vec<u32>,
    added: u64,
}

/// When an event happens, and the place where it is kept.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Entry {
    at_us: u64,
    number: u64,
    place: u32,
}

impl Event {
    /// The host whose process must take it, and its kind as a number.
    pub(crate) fn receiver(&self) -> (Option<usize>, u8) {
        match self {
            Self::Envelope { to, envelope: Envelope::Shard(_), .. } => (Some(*to), 0),
            Self::Envelope { to, envelope: Envelope::Member(_), .. } => (Some(*to), 1),
            Self::Timer { of, .. } => (Some(of.host), 2),
            Self::MemberTimer { of, .. } => (Some(of.host), 3),
            Self::Synced { of, .. } => (Some(of.host), 4),
            Self::Dial { of, .. } => (Some(of.host), 5),
            Self::Connection { of, .. } => (Some(of.host), 6),
            Self::Seeds { of } => (Some(of.host), 7),
            Self::Request { to, .. } => (Some(*to), 8),
            Self::Answer { .. } => (None, 9),
            Self::Strike { .. } => (None, 10),
        }
    }
}

impl Events {
    /// Adds an event, and returns its number.
    pub(crate) fn add(&mut self, at_us: u64, event: Event) -> u64 {
        self.added += 1;
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(None);
            self.places.len() as u32 - 1
        });
        let is_timer = matches!(event, Event::Timer { .. });
        self.places[place as usize] = Some(event);
        self.queues[usize::from(is_timer)].push(Reverse(Entry {
            at_us,
            number: self.added,
            place,
        }));
        self.added
    }

    /// The number that the next event will have.
    pub(crate) fn next_number(&self) -> u64 {
        self.added + 1
    }

    /// Takes the next event that happens at `until_us` or before, with its time.
    pub(crate) fn next_until(&mut self, until_us: u64) -> Option<(u64, Event)> {
        let [others, timers] = &mut self.queues;
        let queue = if others.peek() > timers.peek() { others } else { timers };
        let Reverse(next) = queue.peek()?;
        if next.at_us > until_us {
            return None;
        }
        let Reverse(Entry { at_us, place, .. }) = queue.pop()?;
        self.free.push(place);
        self.places[place as usize].take().map(|event| (at_us, event))
    }
}
