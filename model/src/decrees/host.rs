//! A member and its messages: its disk, its membership while it runs, and the messages that reach
//! it.

use std::{fmt, sync::Arc};

use cartwheel_protocol::{
    Report,
    id::NodeId,
    membership::{MemberInput, MemberMessage, MemberSyncToken, Membership, PersistentState},
};

/// A node: its disk and, while it runs, its membership.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct Host {
    /// `None` while the process is down.
    pub(super) membership: Option<Membership>,
    /// The durable state.
    pub(super) saved: Arc<PersistentState>,
    /// The states that are not durable yet, oldest first.
    pub(super) tail: Vec<PendingSave>,
    /// Whether the proposal timer is set.
    pub(super) propose_is_set: bool,
    /// Reports on the newest view that membership has not received yet, each with its shard index.
    pub(super) unreported: Vec<(u16, Report)>,
}

/// An unsynced persistent state, and the sync token to deliver once it is durable.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct PendingSave {
    pub(super) saved: Arc<PersistentState>,
    pub(super) token: MemberSyncToken,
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
    /// Returns a stopped member with this persistent state.
    pub(super) fn new(saved: PersistentState) -> Self {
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

    /// Whether the proposal timer is set and a proposal is due.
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

    /// Whether a bumped view would differ from the current view in more than its id.
    pub(super) fn may_bump(&self) -> bool {
        let view = self.membership.as_ref().and_then(|membership| membership.view());
        self.has_promised() || view.is_some_and(|view| view.next().is_some())
    }

    /// Returns the most recently written state, synced or not.
    pub(super) fn newest_save(&self) -> &PersistentState {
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
        let PersistentState { view: durable, promised, .. } = &*self.saved;
        let waits = || self.membership.as_ref().is_some_and(|of| of.waits_for(message));
        match message {
            MemberMessage::View(view) => view.id() <= durable.id(),
            MemberMessage::Promise(..) | MemberMessage::Accepted(..) => !waits(),
            // Every later proposal has a higher ballot than the promised one.
            MemberMessage::Rejected(after, ballot) => {
                let now = durable.id().epoch();
                let of = after.epoch();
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
    /// `Prepare v1 b1/n1 from n1 to n3`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} from {} to {}", self.message, self.from, self.to)
    }
}
