//! Membership messages: gossip, view exchange, Paxos and clock queries.

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    id::NodeId,
    membership::{
        decree::{Ballot, Proposal, Vote},
        roster::{Beat, Row, RowDigest},
    },
    ring::{
        LayoutHash, Staged,
        view::{View, ViewId},
    },
    serde_fields::{ascending, ascending_by},
    wire_version::BASE_VERSION,
};

/// A summary of a node's gossip state, from which the receiver computes the updates to send.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct GossipDigest {
    /// A digest of each row that the node has, ascending by node.
    #[serde(deserialize_with = "sorted_rows")]
    pub row_digests: Arc<[RowDigest]>,
    /// The ids of the node's staged changes, ascending.
    #[serde(deserialize_with = "sorted_ids")]
    pub staged: Arc<[u128]>,
}

/// A membership message between two nodes. It may be lost, delayed or duplicated.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum MemberMessage {
    /// Starts a gossip exchange.
    Gossip {
        /// A summary of the sender's gossip state.
        digest: GossipDigest,
        /// The sender's view id and the hash of its newest layout; `None` if it has no view.
        view: Option<(ViewId, LayoutHash)>,
    },
    /// Updates that the receiver is missing, according to its digest.
    GossipOk {
        /// Heartbeats for rows that are otherwise unchanged.
        beats: Arc<[Beat]>,
        /// Rows that differ in more than the heartbeat.
        rows: Arc<[Row]>,
        /// Staged changes that are missing from the digest.
        staged: Arc<[Staged]>,
        /// The sender's own digest, set only in the first response of an exchange. The receiver
        /// replies with the updates that the sender is missing.
        wants: Option<GossipDigest>,
    },
    /// Requests the receiver's current view.
    AskView,
    /// The sender's current view.
    View(Arc<View>),
    /// Paxos phase 1a: requests a promise to reject lower ballots in this view's epoch.
    Prepare(ViewId, Ballot),
    /// Paxos phase 1b: promises the ballot and reports the sender's last vote.
    Promise(ViewId, Ballot, Option<Vote>),
    /// Paxos phase 2a: requests a vote for the proposal.
    Accept(ViewId, Ballot, Proposal),
    /// Paxos phase 2b: votes for the ballot's proposal.
    Accepted(ViewId, Ballot),
    /// Rejects a `Prepare` or `Accept` because the sender has promised this higher ballot.
    Rejected(ViewId, Ballot),
    /// Requests the receiver's wall-clock time.
    AskClock,
    /// The sender's wall clock, in milliseconds since the Unix epoch.
    Clock(u64),
}

impl MemberMessage {
    /// Returns the digest of the sender's copy of a node's row, if the message has one.
    pub fn row_digest(&self, node: NodeId) -> Option<RowDigest> {
        let (Self::Gossip { digest, .. } | Self::GossipOk { wants: Some(digest), .. }) = self
        else {
            return None;
        };
        digest.row_digests.iter().find(|row| row.node == node).copied()
    }

    /// The wire version that the receiver must support (U1).
    pub fn wire_version(&self) -> u8 {
        match self {
            Self::GossipOk { staged, .. } => Staged::wire_version_of_all(staged),
            Self::View(view) => view.wire_version(),
            Self::Promise(_, _, Some(Vote { decree, .. }))
            | Self::Accept(_, _, Proposal { decree, .. }) => decree.wire_version(),
            Self::Gossip { .. }
            | Self::AskView
            | Self::Prepare(..)
            | Self::Promise(_, _, None)
            | Self::Accepted(..)
            | Self::Rejected(..)
            | Self::AskClock
            | Self::Clock(_) => BASE_VERSION,
        }
    }
}

fn sorted_rows<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[RowDigest]>, D::Error> {
    ascending_by(from, "the nodes of a gossip digest", |row: &RowDigest| &row.node)
}

fn sorted_ids<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[u128]>, D::Error> {
    ascending(from, "the ids of staged changes")
}

impl fmt::Display for MemberMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gossip { digest: GossipDigest { row_digests, staged }, view } => {
                write!(f, "Gossip {} rows, {} staged", row_digests.len(), staged.len())?;
                view.iter().try_for_each(|(view, _)| write!(f, ", {view}"))
            }
            Self::GossipOk { beats, rows, staged, wants } => {
                f.write_str("GossipOk")?;
                beats.iter().try_for_each(|beat| write!(f, " {}+{}", beat.node, beat.heartbeat))?;
                rows.iter().try_for_each(|row| write!(f, " [{row}]"))?;
                staged.iter().try_for_each(|staged| write!(f, " ({staged})"))?;
                if wants.is_some() { f.write_str(" and what do you know?") } else { Ok(()) }
            }
            Self::AskView => f.write_str("AskView"),
            Self::AskClock => f.write_str("AskClock"),
            Self::Clock(now_ms) => write!(f, "Clock {now_ms}"),
            Self::View(view) => write!(f, "View {}", view.id()),
            Self::Prepare(after, ballot) => write!(f, "Prepare {after} {ballot}"),
            Self::Promise(after, ballot, None) => write!(f, "Promise {after} {ballot}"),
            Self::Promise(after, ballot, Some(vote)) => {
                let Vote { ballot: voted, decree } = vote;
                write!(f, "Promise {after} {ballot}, voted in {voted} to {decree}")
            }
            Self::Accept(after, ballot, Proposal { decree, is_bound }) => {
                let again = if *is_bound { " again" } else { "" };
                write!(f, "Accept{again} {after} {ballot} {decree}")
            }
            Self::Accepted(after, ballot) => write!(f, "Accepted {after} {ballot}"),
            Self::Rejected(after, ballot) => write!(f, "Rejected {after} by {ballot}"),
        }
    }
}
