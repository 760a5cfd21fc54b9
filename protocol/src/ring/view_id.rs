//! View ids: totally ordered, so that a node can tell whether a peer's view is newer or older.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// Identifies a view. Ordered by layout number, then decree number, then view bump. Every message
/// carries the view id of the shard that sent it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ViewId {
    /// The layout's number.
    pub layout: u64,
    /// The number of the decree that created this joint view; zero in a single view.
    pub decree: u64,
    /// The latest view bump, caused by a reap round or a corrupt record.
    pub bump: ViewBump,
}

/// A view bump: an increment of the view id that needs no decree and leaves the layouts unchanged.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ViewBump {
    /// The number of bumps in this epoch so far.
    pub number: u64,
    /// The node that bumped the view, which distinguishes concurrent bumps.
    pub by: NodeId,
}

/// An epoch: the view created by a decree, and all of its bumps. These views have the same layouts.
/// Paxos, catch-up and draining are tracked per epoch.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Epoch {
    /// The layout's number.
    pub layout: u64,
    /// The number of the decree that created this joint view; zero in a single view.
    pub decree: u64,
}

impl ViewBump {
    /// The value for a view that has not been bumped.
    pub const NONE: Self = Self { number: 0, by: NodeId(0) };
}

impl ViewId {
    /// The id of a layout's first view, before any decree or bump.
    pub const fn of_layout(layout: u64) -> Self {
        Self { layout, decree: 0, bump: ViewBump::NONE }
    }

    /// The view's epoch: its id without the bump.
    pub const fn epoch(self) -> Epoch {
        Epoch { layout: self.layout, decree: self.decree }
    }
}

impl fmt::Display for ViewId {
    /// Formats as `v3`, as `v3.1` after a decree, or as `v3.1.2n4` after a second bump, by `n4`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { layout, decree, bump } = self;
        write!(f, "v{layout}")?;
        if *decree > 0 || bump.number > 0 {
            write!(f, ".{decree}")?;
        }
        if bump.number > 0 {
            write!(f, ".{}{}", bump.number, bump.by)?;
        }
        Ok(())
    }
}
