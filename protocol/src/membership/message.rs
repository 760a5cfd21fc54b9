//! Messages between the memberships of nodes: gossip, views, and the ballots on decrees.

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    layout::{
        LayoutHash, Staged,
        view::{View, ViewId},
    },
    membership::{
        decree::{Ballot, Proposal, Vote},
        roster::{Beat, Row, RowDigest},
    },
    serde_fields::{ascending, ascending_by},
};

/// A node's knowledge in digest: the receiver finds out what either of them lacks.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct GossipDigest {
    /// A digest of each row that the node has, ascending by node.
    #[serde(deserialize_with = "sorted_rows")]
    pub row_digests: Arc<[RowDigest]>,
    /// The ids of the staged changes that it knows, ascending.
    #[serde(deserialize_with = "sorted_ids")]
    pub staged: Arc<[u128]>,
}

/// A message from one node's membership to another's. Any may be lost, delayed or duplicated.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum MemberMessage {
    /// The sender's knowledge, in digest.
    Gossip {
        /// The digest.
        digest: GossipDigest,
        /// The view that the sender goes by and the hash of its newest layout; `None` if it has no
        /// view.
        view: Option<(ViewId, LayoutHash)>,
    },
    /// News that the receiver lacks, as its digest shows.
    GossipOk {
        /// The numbers of nodes of which nothing else is new.
        beats: Arc<[Beat]>,
        /// Rows of which more than the heartbeat is new.
        rows: Arc<[Row]>,
        /// Staged changes that the digest did not name.
        staged: Arc<[Staged]>,
        /// The sender's own digest, in the first answer: the receiver answers with what the sender
        /// lacks, and without a digest.
        wants: Option<GossipDigest>,
    },
    /// Asks for the view that the receiver goes by.
    AskView,
    /// The view that the sender goes by.
    View(Arc<View>),
    /// Asks for a promise to vote in no lower ballot on the decree that follows this view.
    Prepare(ViewId, Ballot),
    /// Gives the promise, and tells the sender's last vote on that decree.
    Promise(ViewId, Ballot, Option<Vote>),
    /// Asks for a vote.
    Accept(ViewId, Ballot, Proposal),
    /// Gives the vote.
    Accepted(ViewId, Ballot),
    /// Refuses a promise or a vote: the sender has promised this higher ballot.
    Rejected(ViewId, Ballot),
    /// Asks for the receiver's wall clock.
    AskClock,
    /// The sender's wall clock, in milliseconds since 1970.
    Clock(u64),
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
