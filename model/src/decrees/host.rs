//! A member and its messages: its disk, its membership while it runs, and the messages that reach
//! it.

use std::{fmt, sync::Arc};

use cartwheel_properties::panics;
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

    /// Whether it has promised or voted in any ballot.
    pub(super) fn has_promised(&self) -> bool {
        self.newest_save().promised.round > 0
    }

    /// Returns the most recently written state, synced or not.
    pub(super) fn newest_save(&self) -> &PersistentState {
        self.tail.last().map_or(&self.saved, |pending| &pending.saved)
    }

    /// Whether a message that it [ignores](Self::ignores) really has no effect now.
    pub(super) fn is_unaffected_by(&self, packet: &Packet) -> bool {
        let Some(before) = &self.membership else { return true };
        let mut after = before.clone();
        let mut effects = Vec::new();
        let input = MemberInput::Message { from: packet.from, message: packet.message.clone() };
        panics::step(packet.to, None, || after.step(input, &mut effects));
        // A proposer records a surplus promise for its ballot, but has already chosen its decree.
        let promised = self.newest_save().promised;
        let is_surplus =
            matches!(packet.message, MemberMessage::Promise(_, ballot, _) if ballot == promised);
        effects.is_empty() && (is_surplus || after == *before)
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
