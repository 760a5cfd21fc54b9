//! A table's mode: available or atomic. It is stored as a tag, and never changes.

use std::fmt;

/// The key of the tag that holds the mode.
pub(super) const MODE_TAG: &str = "cartwheel:mode";

/// How errors of available tables refer to the mode that lacks their restriction.
pub(crate) const ATOMIC_TABLE: &str = "a table created with the tag cartwheel:mode = atomic";

/// How a table orders concurrent writes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Mode {
    /// Writes use a sloppy quorum, and concurrent ones are merged.
    Available,
    /// Reads and writes are linearizable, and need a strict quorum.
    Atomic,
}

impl Mode {
    /// Returns the mode that a value of the tag names.
    pub(super) fn named(name: &str) -> Option<Self> {
        [Self::Available, Self::Atomic].into_iter().find(|mode| mode.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Available => "available",
            Self::Atomic => "atomic",
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
