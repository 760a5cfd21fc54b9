//! Coverage of late messages and sync barriers: the receiver adopts a newer view while they are in
//! flight. What was safe in the old view may be unsafe in the new one.

use cartwheel_protocol::{Input, MESSAGE_KINDS, Ticket, view::View};

use super::Cell;

/// What may overtake a message or a barrier.
const VIEW_CHANGES: [&str; 3] = ["a raise", "a change of the layout", "a reap round"];

/// The barriers that say something of a view.
const BARRIERS: [&str; 5] = [
    "the barrier of an own copy",
    "the barrier of merged pages",
    "the barrier of an empty store",
    "the barrier of a verdict",
    "the barrier of an acknowledgement",
];

const KINDS: usize = MESSAGE_KINDS.len();

/// The kinds of messages, then those of barriers, each with what has overtaken it, as bits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Late([u8; KINDS + BARRIERS.len()]);

/// A message or a barrier that was overtaken.
#[derive(Clone, Copy, Debug)]
pub struct Overtaken {
    what: usize,
    by: u8,
}

impl Overtaken {
    /// What an input was overtaken by, at a node that goes by `view`.
    pub(crate) fn of(input: &Input, view: &View) -> Option<Self> {
        let (what, sent) = match input {
            Input::Message { message, .. } => (message.kind(), message.view()),
            Input::Synced(ticket) => match ticket {
                Ticket::Coordinated(_, view) => (KINDS, *view),
                Ticket::Merged { view, .. } => (KINDS + 1, *view),
                Ticket::Drained(view) => (KINDS + 2, *view),
                Ticket::Judged(view) => (KINDS + 3, *view),
                Ticket::Acknowledge { message, .. } => (KINDS + 4, message.view()),
                Ticket::LossAccepted(_) => return None,
            },
            Input::Request { .. }
            | Input::Abandon { .. }
            | Input::Timeout(_)
            | Input::View(_)
            | Input::Suspect { .. }
            | Input::Space { .. }
            | Input::Reap { .. } => return None,
        };
        let now = view.id();
        let reaped = view.reaped().fence.is_some_and(|fence| sent < fence);
        let by = [now.era() == sent.era() && now > sent && !reaped, now.era() > sent.era(), reaped];
        let by = by.iter().enumerate().fold(0, |bits, (at, is_so)| bits | u8::from(*is_so) << at);
        (by != 0).then_some(Self { what, by })
    }
}

impl Default for Late {
    fn default() -> Self {
        Self([0; KINDS + BARRIERS.len()])
    }
}

impl Late {
    pub(super) fn add(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(mine, other)| *mine |= other);
    }

    pub(super) fn note(&mut self, Overtaken { what, by }: Overtaken) {
        self.0[what] |= by;
    }

    /// Each of them with each that may overtake it, and whether it was seen.
    pub(super) fn cells(self) -> impl Iterator<Item = (Cell, bool)> {
        let names = MESSAGE_KINDS.into_iter().chain(BARRIERS);
        names.zip(self.0).flat_map(|(name, seen)| {
            let by = VIEW_CHANGES.into_iter().enumerate();
            by.map(move |(at, by)| (Cell(name, by), seen >> at & 1 == 1))
        })
    }
}
