//! Staged changes: layout commands that are waiting for a decree.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{ring::command::Command, serde_fields::fixed, wire_version::BASE_VERSION};

/// A staged change. It spreads by gossip and waits until a decree settles it.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Staged {
    /// Deduplicates the change. It is random, or derived from the command if a node stages the
    /// change automatically.
    #[serde(with = "fixed")]
    pub id: u128,
    /// The layout number at the time of staging. After [`Staged::TOO_OLD`] layouts the change is
    /// dropped if its id may have been evicted from the list of settled ids.
    pub base: u64,
    /// The change itself.
    pub change: StagedChange,
}

/// A change requested by an operator, or automatically by a node.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum StagedChange {
    /// A command for the next layout.
    Change {
        /// The command.
        command: Command,
        /// Whether the operator accepts losing zone coverage, or data stored only on the dead node
        /// that the command removes (L3).
        accept_loss: bool,
        /// Whether the command may leave a bucket with fewer members than its quorums need.
        force: bool,
    },
    /// Withdraws the staged change with this id. If it is part of the layout change in progress,
    /// that change is amended.
    Withdraw(#[serde(with = "fixed")] u128),
}

impl Staged {
    /// The maximum number of staged changes on a node. Further ones are ignored.
    pub const MAX: usize = 256;
    /// The age, in layouts, at which a staged change is dropped once the list of settled ids is
    /// full.
    pub const TOO_OLD: u64 = 16;

    /// The wire version that the change needs.
    pub(crate) fn wire_version(&self) -> u8 {
        self.command().map_or(BASE_VERSION, Command::wire_version)
    }

    /// The wire version that a list of changes needs.
    pub(crate) fn wire_version_of_all(changes: &[Self]) -> u8 {
        changes.iter().map(Self::wire_version).fold(BASE_VERSION, u8::max)
    }

    /// The staged command, or `None` for a withdrawal.
    pub(crate) fn command(&self) -> Option<&Command> {
        self.change.command()
    }

    /// The id of the withdrawn change, if this is a withdrawal.
    pub(crate) fn withdrawn(&self) -> Option<u128> {
        match self.change {
            StagedChange::Withdraw(id) => Some(id),
            StagedChange::Change { .. } => None,
        }
    }
}

impl StagedChange {
    /// The command, or `None` for a withdrawal.
    pub fn command(&self) -> Option<&Command> {
        match self {
            Self::Change { command, .. } => Some(command),
            Self::Withdraw(_) => None,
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
