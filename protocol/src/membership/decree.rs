//! Decrees, ballots and votes: the values of Paxos.

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    layout::{Staged, reap_page::Reaped},
    serde_fields::fixed,
};

/// The number of a ballot on one decree: rounds are compared first, then proposers.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Deserialize, Serialize,
)]
pub struct Ballot {
    /// Counts attempts; zero is before the first.
    pub round: u64,
    /// The proposer's id.
    #[serde(with = "fixed")]
    pub proposer: u64,
}

/// A decision of the present layout's members.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Decree {
    /// Go by the present layout and by the one that these commands make of it. A later decree of
    /// this kind amends the change under way; without commands it aborts it.
    Joint {
        /// The staged commands, in the order in which they apply.
        commands: Arc<[Staged]>,
        /// The ids of staged changes that are settled without being carried out.
        withdrawn: Arc<[u128]>,
        /// The trace of the reap rounds up to the proposer's view. The nodes that carry the decree
        /// out may go by views that were raised differently, and all must make the same view of it.
        reaped: Reaped,
    },
    /// Go by the next layout alone.
    Finish,
}

/// A vote that a member has given.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Vote {
    /// The ballot in which it was given.
    pub ballot: Ballot,
    /// The decree that it was given to.
    pub decree: Decree,
}

/// A decree that is put to the vote.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Proposal {
    /// The decree.
    pub decree: Decree,
    /// Whether the proposer is bound to it: the promises told of a vote for it. If not, it is the
    /// proposer's own.
    pub is_bound: bool,
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b{}/n{:x}", self.round, self.proposer)
    }
}

impl fmt::Display for Decree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joint { commands, withdrawn, reaped: _ } => {
                f.write_str("change")?;
                commands.iter().try_for_each(|staged| write!(f, " ({staged})"))?;
                withdrawn.iter().try_for_each(|id| write!(f, " without #{:x}", *id as u32))
            }
            Self::Finish => f.write_str("finish"),
        }
    }
}
