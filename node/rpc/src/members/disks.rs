//! Disk space in a layout change: what a node reports, and what a plan concludes (rule I8).

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

/// A node's free space and live data. All sizes are in bytes.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DiskReport {
    /// The free space of the disk. Space that a compaction has yet to free is not included.
    pub free_bytes: u64,
    /// The free space below which the node refuses clients' writes.
    pub reserve_bytes: u64,
    /// The most by which the engine's log and the reserve can grow along with the data.
    pub overhead_bytes: u64,
    /// The estimated size of the keys and records, by partition and replication factor. Every
    /// partition replica that the node owns has an entry, even if it is empty. One that is still
    /// arriving has a lower bound.
    pub live_bytes: BTreeMap<(u32, u8), u64>,
}

/// Why a node has no [`DiskReport`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum DiskError {
    /// The node reports that a commit hangs (rule I7).
    #[error("it has stalled")]
    Stalled,
    /// The request or the measurement failed, for this reason.
    #[error("{0}")]
    Failed(String),
}

/// A node to which a layout change copies data.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Receiver {
    /// The node's id.
    pub node: u64,
    /// The node's name.
    pub name: String,
    /// The estimated live bytes that it receives, including the rest of a change in progress.
    pub live_bytes: u64,
    /// Whether its disk can hold them in addition to all that it stores now.
    pub fit: Fit,
}

/// Whether a [`Receiver`] stays above its reserve of free space.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fit {
    /// It does, with this many bytes to spare.
    SpareBytes(u64),
    /// It needs this many more bytes of free space.
    ShortfallBytes(u64),
    /// A figure is missing, for this reason.
    Unknown(String),
}

impl Receiver {
    /// Returns whether the node is known to have room.
    pub fn has_room(&self) -> bool {
        matches!(self.fit, Fit::SpareBytes(_))
    }
}

impl fmt::Display for Receiver {
    /// `n1 receives about 43 MiB and needs 92 MiB more disk space to stay above its reserve`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        let name = &self.name;
        let live = mib(self.live_bytes);
        match &self.fit {
            Fit::SpareBytes(spare) => {
                let spare = spare >> 20;
                write!(f, "{name} receives about {live} MiB and has {spare} MiB of disk to spare")
            }
            Fit::ShortfallBytes(shortfall) => write!(
                f,
                "{name} receives about {live} MiB and needs {} MiB more disk space to stay above \
                 its reserve",
                mib(*shortfall)
            ),
            Fit::Unknown(why) => write!(f, "the disk of {name} cannot be checked: {why}"),
        }
    }
}
