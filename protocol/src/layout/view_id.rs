//! View numbers: totally ordered, so that a node can tell whether a peer's view is newer or older.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::NodeId;

/// The number of a view: the layout, the decree within it, and the raise within that, compared in
/// this order. Every message carries the view of the shard that sent it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ViewId {
    /// The layout's number.
    pub layout: u64,
    /// The number of the decree that made the view, within the layout; zero if none did.
    pub decree: u64,
    /// The last raise of the view, by a reap round or because of a damaged record.
    pub raise: Raise,
}

/// One raise of a view: it goes on under a higher number, with the same layouts.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Raise {
    /// Counts the raises of one era; zero is before the first.
    pub number: u64,
    /// The node that raised the view: two that do so at once make two views.
    pub by: NodeId,
}

/// The views that one decree has made, however often they were raised since. They have the same
/// layouts. Decrees, catching up and draining are matters of eras.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Era {
    /// The layout's number.
    pub layout: u64,
    /// The number of the decree that made the era, within the layout; zero if none did.
    pub decree: u64,
}

impl Raise {
    /// No raise.
    pub const NONE: Self = Self { number: 0, by: NodeId(0) };
}

impl ViewId {
    /// The first view of a layout, which no decree and no raise has changed.
    pub const fn of_layout(layout: u64) -> Self {
        Self { layout, decree: 0, raise: Raise::NONE }
    }

    /// The view's era: its number without the raise.
    pub const fn era(self) -> Era {
        Era { layout: self.layout, decree: self.decree }
    }
}

impl fmt::Display for ViewId {
    /// `v3`, `v3.1` with a decree, `v3.1.2n4` with the second raise, by `n4`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { layout, decree, raise } = self;
        write!(f, "v{layout}")?;
        if *decree > 0 || raise.number > 0 {
            write!(f, ".{decree}")?;
        }
        if raise.number > 0 {
            write!(f, ".{}{}", raise.number, raise.by)?;
        }
        Ok(())
    }
}
