//! Inputs and effects of the [`Membership`] state machine.
//!
//! [`Membership`]: crate::membership::Membership

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::NodeId,
    membership::{
        decree::{Ballot, Vote},
        detector::Evidence,
        message::MemberMessage,
        runs::LastSeenIncarnation,
    },
    replica::Report,
    ring::{
        Command, Staged,
        view::{Epoch, View},
    },
    wire_version::BASE_VERSION,
};

/// An input to the membership state machine.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberInput {
    /// The first input after startup. Carries the state read from disk, or `None` if the store has
    /// never had a view.
    Start(Option<Arc<PersistentState>>),
    /// A message has arrived from a peer.
    Message {
        /// The sender, as identified by the transport.
        from: NodeId,
        /// The message.
        message: MemberMessage,
    },
    /// A timer has fired.
    Timeout(MemberTimer),
    /// The [`MemberEffect::Save`] with this token is durable.
    Synced(MemberSyncToken),
    /// An observation for the failure detector, such as an opened or closed connection.
    Evidence(Evidence),
    /// A report from one of this node's shards.
    Report {
        /// The shard's index.
        shard: u16,
        /// The report.
        report: Report,
    },
    /// Stages a change, which then spreads by gossip.
    Stage(Staged),
    /// Lets this node join, once the driver has checked the disks (I8). The node stages a `Join`
    /// whenever its view does not list it. A `Replace` is not remembered: it is staged now if the
    /// old member is dead, and otherwise ignored.
    Join(Command),
    /// This node id was found at a seed address.
    Seed(NodeId),
    /// A peer announced its incarnation and address in an inbound or outbound handshake.
    Met(LastSeenIncarnation),
    /// The number of durable commits of this node's store.
    Commits(u64),
    /// The random number requested by [`MemberEffect::Choose`], in `0..among`.
    Chosen(Choice, u64),
    /// The time requested by [`MemberEffect::ReadClock`].
    Clock {
        /// The node that requested the time.
        asker: NodeId,
        /// This machine's wall clock, in milliseconds since the Unix epoch.
        now_ms: u64,
    },
    /// The connection to a peer was opened or closed. A driver whose first view has the newest wire
    /// version need not report this.
    WireVersion {
        /// The peer.
        node: NodeId,
        /// The version that the handshake chose, or `None` if there is no connection.
        version: Option<u8>,
    },
}

/// An action for the driver to perform. Effects must be performed in order.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberEffect {
    /// Send a message, at most once.
    Send {
        /// The receiver, never this node.
        to: NodeId,
        /// The message.
        message: MemberMessage,
    },
    /// Overwrite the persistent state, fsync it, then return the token in [`MemberInput::Synced`].
    Save {
        /// The data that must survive a crash.
        saved: Arc<PersistentState>,
        /// The action to resume after the fsync.
        token: MemberSyncToken,
    },
    /// Install this view in every shard.
    View(Arc<View>),
    /// Notify every shard that a peer has become suspected, or is no longer suspected.
    Suspect {
        /// The peer.
        node: NodeId,
        /// Whether the peer is now suspected.
        suspected: bool,
    },
    /// Reload the peers' [`addresses`], which may have changed.
    ///
    /// [`addresses`]: crate::membership::Membership::addresses
    Addresses,
    /// Stop the process: a peer has seen a newer incarnation of this node. Either the node was
    /// restarted while this process was presumed dead, or a clone of its store was started.
    Displaced(LastSeenIncarnation),
    /// Warn the operator that a peer has a different layout in the same epoch. Both nodes applied
    /// the same decree, so their binaries compute layouts differently, and guarantees that depend
    /// on ownership do not hold between them.
    Disagrees {
        /// The peer.
        node: NodeId,
        /// The epoch in which the layouts differ.
        epoch: Epoch,
    },
    /// Set a timer, or reset it if it is already pending.
    SetTimer {
        /// The timer.
        timer: MemberTimer,
        /// The delay until the timer fires, in milliseconds.
        after_ms: u32,
    },
    /// Generate a random number in `0..among` and return it in [`MemberInput::Chosen`].
    Choose {
        /// The purpose of the number.
        choice: Choice,
        /// The number of choices, at least one.
        among: u64,
    },
    /// Read the wall clock and return the time in [`MemberInput::Clock`].
    ReadClock {
        /// The node that requested the time.
        asker: NodeId,
    },
}

/// The purpose of a random number.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Choice {
    /// The node to gossip with.
    Partner,
    /// The backoff before a proposal, which keeps duelling proposers from livelocking.
    Backoff,
}

/// The named timers of membership.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberTimer {
    /// Starts the next gossip period.
    Gossip,
    /// Proposes the pending decree, or retries the proposal.
    Propose,
}

/// The state that must survive a crash: the view, and the Paxos acceptor state for the next decree.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct PersistentState {
    /// The node's current view.
    pub view: Arc<View>,
    /// The highest promised ballot. Lower ballots are rejected.
    pub promised: Ballot,
    /// The most recent vote.
    pub accepted: Option<Vote>,
    /// Whether any view that the node adopted has listed it. If so, its id must not join again.
    pub was_member: bool,
}

/// The action to resume once a [`MemberEffect::Save`] is durable.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberSyncToken {
    /// Install the persisted view.
    Adopt(Arc<View>),
    /// Send the persisted promise or vote.
    Send {
        /// The proposer, which may be this node itself.
        to: NodeId,
        /// The message.
        message: MemberMessage,
    },
}

/// The effects of one step of membership, in order.
pub type MemberEffects = Vec<MemberEffect>;

impl PersistentState {
    /// Creates the initial state of a member that bootstraps a cluster.
    pub fn new(view: Arc<View>) -> Self {
        Self { view, promised: Ballot::default(), accepted: None, was_member: true }
    }

    /// The wire version that the view and the vote need.
    pub(crate) fn wire_version(&self) -> u8 {
        let of_vote =
            self.accepted.as_ref().map_or(BASE_VERSION, |vote| vote.decree.wire_version());
        self.view.wire_version().max(of_vote)
    }
}

impl fmt::Display for MemberTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gossip => "gossip",
            Self::Propose => "propose",
        })
    }
}
