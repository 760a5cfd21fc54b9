//! Inputs and effects of [`Membership`]: everything that can happen to it, and everything that it
//! can ask of its driver.
//!
//! [`Membership`]: crate::membership::Membership

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    id::NodeId,
    layout::{
        Staged,
        view::{Era, View},
    },
    membership::{
        decree::{Ballot, Vote},
        detector::Evidence,
        message::MemberMessage,
        runs::Sighting,
    },
    step::Fact,
};

/// An event that a node's membership has to deal with.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberInput {
    /// The node has started: this is what it saved before, nothing on a store that never had a
    /// view. It is the first input.
    Start(Option<Arc<Saved>>),
    /// A message has come in.
    Message {
        /// The sender, as the transport knows it.
        from: NodeId,
        /// The message.
        message: MemberMessage,
    },
    /// A timer that was set and not replaced has run out.
    Timeout(MemberTimer),
    /// The data that was to be saved with this ticket is on disk.
    Synced(MemberTicket),
    /// A connection has come or gone.
    Evidence(Evidence),
    /// A shard reports.
    Report {
        /// The shard, counted from zero.
        shard: u16,
        /// The fact that it reports.
        fact: Fact,
    },
    /// A change is staged; gossip spreads it.
    Stage(Staged),
    /// A node answers under a seed's address.
    Seed(NodeId),
    /// A node has told its run and its address in a handshake: by dialling, or by answering there.
    Met(Sighting),
    /// The number of durable commits of this node's store.
    Commits(u64),
    /// The outcome of [`MemberEffect::Choose`], below its `among`.
    Chosen(Choice, u64),
    /// The outcome of [`MemberEffect::ReadClock`].
    Clock {
        /// The node that asks for it.
        asker: NodeId,
        /// This machine's wall clock, in milliseconds since 1970.
        now_ms: u64,
    },
}

/// An order to the driver. Orders are carried out in sequence.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberEffect {
    /// Send a message, at most once.
    Send {
        /// The receiver, never this node.
        to: NodeId,
        /// The message.
        message: MemberMessage,
    },
    /// Make this durable in place of what was saved before, then hand the ticket back.
    Save {
        /// The data that must survive a crash.
        saved: Arc<Saved>,
        /// The continuation.
        ticket: MemberTicket,
    },
    /// Give this view to every shard.
    View(Arc<View>),
    /// Tell every shard of this node's opinion about a peer.
    Suspect {
        /// The peer.
        node: NodeId,
        /// Whether it is suspected.
        suspected: bool,
    },
    /// Ask for the peers' addresses again, since some have changed: see [`addresses`].
    ///
    /// [`addresses`]: crate::membership::Membership::addresses
    Addresses,
    /// Stop: others know a newer run of this very node. Either its process was thought to be gone,
    /// or somebody started a copy of its store.
    Displaced(Sighting),
    /// Tell operators that a peer goes by another layout under the number of this node's. Both
    /// carried out one decree, so their programs differ in how a layout follows from the one
    /// before: nothing that counts on owners holds between them.
    Disagrees {
        /// The peer.
        node: NodeId,
        /// The number that both layouts have.
        era: Era,
    },
    /// Set a timer; it replaces the same timer if that is set.
    SetTimer {
        /// The timer.
        timer: MemberTimer,
        /// The time until it runs out, in milliseconds.
        after_ms: u32,
    },
    /// Choose a number below `among` at random and hand it back.
    Choose {
        /// The purpose of the number.
        choice: Choice,
        /// The number of choices, at least one.
        among: u64,
    },
    /// Read the wall clock and hand it back.
    ReadClock {
        /// The node that asks for it.
        asker: NodeId,
    },
}

/// The purpose of a random number.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Choice {
    /// The node to gossip with.
    Partner,
    /// The length of the pause before a proposal, so that two proposers do not outbid each other
    /// for ever.
    Backoff,
}

/// The named timers of membership.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberTimer {
    /// Time to gossip.
    Gossip,
    /// Time to propose the decree that is due, or to propose it again.
    Propose,
}

/// The state that must survive a crash: the view, and the promise and the vote on the decree that
/// follows it.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Saved {
    /// The view that the node goes by.
    pub view: Arc<View>,
    /// The promise: no vote is given in a lower ballot.
    pub promised: Ballot,
    /// The vote given last.
    pub accepted: Option<Vote>,
    /// Whether a layout that the node went by listed it: its id does not join again.
    pub was_member: bool,
}

/// The continuation of a step, for when the state that it saved is durable.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum MemberTicket {
    /// Go by the view that was saved.
    Adopt(Arc<View>),
    /// Send a promise or a vote that was saved.
    Send {
        /// The proposer, which may be this node itself.
        to: NodeId,
        /// The message.
        message: MemberMessage,
    },
}

/// The effects of one step of membership, in order.
pub type MemberEffects = Vec<MemberEffect>;

impl Saved {
    /// The state that the first member of a new cluster saves.
    pub fn new(view: Arc<View>) -> Self {
        Self { view, promised: Ballot::default(), accepted: None, was_member: true }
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
