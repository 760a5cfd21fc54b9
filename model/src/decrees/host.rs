//! A member and its messages: its disk, its membership while it runs, and the messages that reach
//! it.

use std::{fmt, sync::Arc};

use cartwheel_protocol::{
    Fact,
    id::NodeId,
    membership::{MemberInput, MemberMessage, MemberTicket, Membership, Saved},
};

/// A node: its disk and, while it runs, its membership.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Host {
    /// `None` while the process is down.
    pub(super) membership: Option<Membership>,
    /// The durable state.
    pub(super) saved: Arc<Saved>,
    /// The states that are not durable yet, oldest first.
    pub(super) tail: Vec<PendingSave>,
    /// Whether the timer before a proposal is set.
    pub(super) propose_is_set: bool,
    /// Reports of its shards, by number, on their newest view that membership has not received yet.
    pub(super) unreported: Vec<(u16, Fact)>,
}

/// A state that a member saves, and the ticket that waits until it is durable.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct PendingSave {
    pub(super) saved: Arc<Saved>,
    pub(super) ticket: MemberTicket,
}

/// One message in flight.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Packet {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The message.
    pub message: MemberMessage,
}

impl Host {
    /// A member that has saved this state and does not run yet.
    pub(super) fn new(saved: Saved) -> Self {
        Self {
            membership: None,
            saved: Arc::new(saved),
            tail: Vec::new(),
            propose_is_set: false,
            unreported: Vec::new(),
        }
    }

    /// Whether its process runs.
    pub fn is_up(&self) -> bool {
        self.membership.is_some()
    }

    /// Whether the timer before a proposal is set, and there is something to propose.
    pub(super) fn may_propose(&self) -> bool {
        let is_due = |membership: &Membership| {
            let changes = membership.view().is_some_and(|view| view.next().is_some());
            changes || membership.staged().next().is_some()
        };
        self.propose_is_set && self.membership.as_ref().is_some_and(is_due)
    }

    /// Whether it has promised or voted in any ballot.
    pub(super) fn has_promised(&self) -> bool {
        self.newest_save().promised.round > 0
    }

    /// Whether a raised view would differ from this one in more than its number.
    pub(super) fn may_raise(&self) -> bool {
        let view = self.membership.as_ref().and_then(|membership| membership.view());
        self.has_promised() || view.is_some_and(|view| view.next().is_some())
    }

    /// The newest state that it has saved, durable or not.
    pub(super) fn newest_save(&self) -> &Saved {
        self.tail.last().map_or(&self.saved, |pending| &pending.saved)
    }

    /// Whether a message would have no effect now.
    pub(super) fn is_unaffected_by(&self, packet: &Packet) -> bool {
        let from = packet.from;
        let message = packet.message.clone();
        let mut effects = Vec::new();
        if let Some(mut membership) = self.membership.clone() {
            membership.step(MemberInput::Message { from, message }, &mut effects);
        }
        effects.is_empty()
    }

    /// Whether a message can have no effect from now on, whatever else happens.
    pub(super) fn ignores(&self, message: &MemberMessage) -> bool {
        let Saved { view: durable, promised, .. } = &*self.saved;
        let waits = || self.membership.as_ref().is_some_and(|of| of.waits_for(message));
        match message {
            MemberMessage::View(view) => view.id() <= durable.id(),
            MemberMessage::Promise(..) | MemberMessage::Accepted(..) => !waits(),
            // Every later proposal has a higher ballot than the promised one.
            MemberMessage::Rejected(after, ballot) => {
                let now = durable.id().era();
                let of = after.era();
                !waits() && (now > of || (now == of && promised >= ballot))
            }
            MemberMessage::Gossip { .. }
            | MemberMessage::GossipOk { .. }
            | MemberMessage::AskView
            | MemberMessage::AskClock
            | MemberMessage::Clock(_)
            | MemberMessage::Prepare(..)
            | MemberMessage::Accept(..) => false,
        }
    }
}

impl fmt::Display for Packet {
    /// `n1→n3 Prepare v1 b1/n1`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}→{} {}", self.from, self.to, self.message)
    }
}
