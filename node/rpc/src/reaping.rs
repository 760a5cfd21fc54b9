//! Control and progress of *reaping*: garbage collection of tombstones, cancelled add_ids and old
//! vector clock entries (rules T1 and V6).
//!
//! A node reaps in a *run* of rounds, each of which covers one page of keys. The types are encoded
//! by position, like those in [`crate::service`].

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cartwheel_protocol::{
    Freed as CoreFreed, ReapEnd as CoreEnd,
    id::{AddId, NodeId},
};
use serde::{Deserialize, Serialize};

/// The reason why a node did not start a run.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[non_exhaustive]
pub enum ReapError {
    /// The node is not a member, so it owns no partitions.
    #[error("the node is not a member, so it has nothing to reap")]
    NoMember,
    /// A run is already in progress on the node.
    #[error("the node is already reaping")]
    UnderWay,
    /// The node is shutting down or temporarily unresponsive. It is safe to retry.
    #[error("the node is busy; retry later")]
    Busy,
    /// The call requires an admin certificate.
    #[error("this requires a certificate for admin.cartwheel.internal")]
    Forbidden,
}

/// The progress of reaping on one node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ReapSeen {
    /// The number of runs started since the node started.
    pub runs: u64,
    /// The progress of the current run, from 0 to 1,000, or `None` if there is none.
    pub permille: Option<u32>,
    /// The number of rounds that have reaped something in the current or last run.
    pub rounds: u64,
    /// The number of pages in which this run skipped keys, because they changed, their replicas
    /// differ, the view kept changing or a clock is far behind.
    pub given_up: u64,
    /// Why the last run ended.
    pub end: Option<ReapEnd>,
    /// The total freed on this node since it started, by the runs of any node.
    pub freed: Freed,
}

/// Why a run ended.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ReapEnd {
    /// The run covered every partition of which the node is the first owner.
    Done,
    /// The node with this id did not respond.
    Away(u64),
    /// A layout change is in progress.
    Changing,
    /// The node could not advance the view, which each round requires.
    NotBumped,
}

/// The amount of garbage collected.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Freed {
    /// The number of records removed.
    pub records: u64,
    /// The number of cancelled add_ids removed, including those in removed records.
    pub cancelled: u64,
    /// The number of vector clock entries removed, including those in removed records.
    pub clock_entries: u64,
    /// The approximate number of bytes freed.
    pub bytes: u64,
}

/// Returns the smallest add_id with the timestamp `now - ago`, in milliseconds. All ids generated
/// earlier are smaller.
pub fn made_before(now: SystemTime, ago: Duration) -> AddId {
    let then = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(ago);
    AddId::first_at(then.as_millis() as u64)
}

impl ReapSeen {
    /// Returns whether the last run is complete: it covered all partitions, and did not have to
    /// skip all the garbage that it found.
    pub fn is_complete(&self) -> bool {
        self.end == Some(ReapEnd::Done) && (self.given_up == 0 || self.rounds > 0)
    }
}

impl From<CoreEnd> for ReapEnd {
    fn from(end: CoreEnd) -> Self {
        match end {
            CoreEnd::Done => Self::Done,
            CoreEnd::Away(node) => Self::Away(node.0),
            CoreEnd::Changing => Self::Changing,
            CoreEnd::NotBumped => Self::NotBumped,
        }
    }
}

impl From<CoreFreed> for Freed {
    fn from(freed: CoreFreed) -> Self {
        let CoreFreed { records, cancelled, clock_entries, bytes } = freed;
        Self { records, cancelled, clock_entries, bytes }
    }
}

impl Freed {
    /// Returns the sum of the two amounts.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            cancelled: self.cancelled + other.cancelled,
            clock_entries: self.clock_entries + other.clock_entries,
            bytes: self.bytes + other.bytes,
        }
    }

    /// Returns the increase since `before`, saturating at zero.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        Self {
            records: self.records.saturating_sub(before.records),
            cancelled: self.cancelled.saturating_sub(before.cancelled),
            clock_entries: self.clock_entries.saturating_sub(before.clock_entries),
            bytes: self.bytes.saturating_sub(before.bytes),
        }
    }
}

impl fmt::Display for Freed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { records, cancelled, clock_entries, bytes } = self;
        write!(
            f,
            "{records} records, {cancelled} cancelled add_ids, {clock_entries} clock entries, \
             about {bytes} bytes"
        )
    }
}

impl fmt::Display for ReapEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Away(node) => write!(f, "{} is unreachable", NodeId(*node)),
            Self::Changing => f.write_str("the layout is changing"),
            Self::NotBumped => f.write_str("the view was not bumped"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::new_add_id;

    #[test]
    fn made_before_separates_older_ids_from_newer_ones() {
        let now = SystemTime::now();
        let fresh = new_add_id();
        assert!(fresh > made_before(now, Duration::from_millis(1)));
        assert!(fresh < made_before(now + Duration::from_secs(60), Duration::ZERO));
        assert_eq!(made_before(now, Duration::MAX), AddId(0));
    }
}
