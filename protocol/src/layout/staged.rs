//! Staged changes: layout commands that are waiting for a decree.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{layout::command::Command, serde_fields::fixed};

/// A staged change. It spreads by gossip and waits until a decree settles it.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Staged {
    /// Random, or derived from the command where a node stages for itself: the same change staged
    /// twice is one.
    #[serde(with = "fixed")]
    pub id: u128,
    /// The number of the layout that the stager went by. A change that is [`Staged::TOO_OLD`]
    /// layouts old is dropped where its id may have been settled and forgotten.
    pub base: u64,
    /// The change itself.
    pub change: StagedChange,
}

/// A change that an operator asks for, or a node for itself.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum StagedChange {
    /// A command for the next layout.
    Change {
        /// The command.
        command: Command,
        /// Whether the operator gives up what only the dead node holds that the command takes out
        /// (L3).
        accept_loss: bool,
        /// Whether the command may leave a bucket with fewer members than its quorums need.
        force: bool,
    },
    /// The staged change with this id is withdrawn. If the layout change under way carries it out,
    /// that one is amended.
    Withdraw(#[serde(with = "fixed")] u128),
}

impl Staged {
    /// The number of staged changes that a node keeps; it takes no more.
    pub const MAX: usize = 256;
    /// The age, in layouts, at which a staged change is dropped: settled ids are not remembered for
    /// longer.
    pub const TOO_OLD: u64 = 16;

    /// The command that it stages, unless it withdraws one.
    pub(crate) fn command(&self) -> Option<&Command> {
        match &self.change {
            StagedChange::Change { command, .. } => Some(command),
            StagedChange::Withdraw(_) => None,
        }
    }

    /// The id of the staged change that it withdraws, if it does that.
    pub(crate) fn withdrawn(&self) -> Option<u128> {
        match self.change {
            StagedChange::Withdraw(id) => Some(id),
            StagedChange::Change { .. } => None,
        }
    }
}

impl fmt::Display for Staged {
    /// `#1f join n4 …`, with the low digits of the id.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{:x} {}", self.id as u32, self.change)
    }
}

impl fmt::Display for StagedChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change { command, accept_loss: false, .. } => command.fmt(f),
            Self::Change { command, accept_loss: true, .. } => {
                write!(f, "{command}, accepting the loss")
            }
            Self::Withdraw(id) => write!(f, "withdraw #{:x}", *id as u32),
        }
    }
}
