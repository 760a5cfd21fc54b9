//! Decrees, ballots and votes: the values of Paxos.

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    ring::{Staged, reap_page::Reaped},
    serde_fields::fixed,
    wire_version::BASE_VERSION,
};

/// A Paxos ballot number, ordered by round and then by proposer.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Deserialize, Serialize,
)]
pub struct Ballot {
    /// The attempt counter; zero before the first attempt.
    pub round: u64,
    /// The proposer's id.
    #[serde(with = "fixed")]
    pub proposer: u64,
}

/// A Paxos decision by the members of the current layout.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Decree {
    /// Installs a joint view of the current layout and the result of applying `commands` to it.
    /// During a change, this decree amends the change, or aborts it if it has no commands.
    Joint {
        /// The staged commands, in the order in which they apply.
        commands: Arc<[Staged]>,
        /// The ids of staged changes that are settled without being applied.
        withdrawn: Arc<[u128]>,
        /// The reap fence and floor of the proposer's view. They are part of the decree so that all
        /// nodes derive the same view, even if they have seen different view bumps.
        reaped: Reaped,
    },
    /// Completes the change: the next layout becomes the only one.
    Finish,
}

/// A proposal that an acceptor has accepted.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Vote {
    /// The ballot of the proposal.
    pub ballot: Ballot,
    /// The accepted decree.
    pub decree: Decree,
}

/// A decree proposed in Paxos phase 2.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Proposal {
    /// The decree.
    pub decree: Decree,
    /// Whether Paxos forced this decree on the proposer, because a promise reported a vote for it.
    pub is_bound: bool,
}

impl Decree {
    /// The wire version that the decree's commands need.
    pub(crate) fn wire_version(&self) -> u8 {
        match self {
            Self::Joint { commands, .. } => Staged::wire_version_of_all(commands),
            Self::Finish => BASE_VERSION,
        }
    }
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
