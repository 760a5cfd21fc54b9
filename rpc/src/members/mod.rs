//! Membership on the wire: staged changes, previews of what they do, and one node's knowledge of
//! all others.
//!
//! The values are encoded by position, like those in [`crate::service`]: new fields need a new
//! method.

mod preview;
mod progress;
mod staged;

use std::fmt;

use cartwheel_protocol::{id::NodeId, layout::Layout};
use serde::{Deserialize, Serialize};

pub use self::{
    preview::{ChangePreview, Disposition, LoadChange, SizeChange, StagedSeen},
    progress::Progress,
    staged::{NewChange, StageError, StagedChange},
};
use crate::ids::parse_node_id;

/// A node's place in the cluster, as it knows it itself.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Standing {
    /// The node has no view yet.
    #[default]
    NoView,
    /// The node knows the cluster and is no member yet.
    Joining,
    /// The node is a member.
    Member,
    /// The node was a member, and hands off its records.
    Draining,
    /// The node was a member, and the cluster no longer waits for it.
    Removed,
}

/// The cluster's state as one node knows it.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Members {
    /// The node's id.
    pub node: u64,
    /// The node's name.
    pub name: String,
    /// The node's place in the cluster.
    pub standing: Standing,
    /// The node's view; `None` before it has one.
    pub view: Option<ViewSeen>,
    /// A row for every node that it knows, itself included.
    pub rows: Vec<RowSeen>,
    /// The changes that no decree has settled yet.
    pub staged: Vec<StagedSeen>,
    /// The node's shards.
    pub shards: Vec<ShardSeen>,
    /// The node's hash trees, by ranges of partitions in order.
    pub trees: Vec<TreeRange>,
    /// Whether the node carries out a run of reap rounds.
    pub reaps: bool,
}

/// Results of a node's tree exchanges in a range of partitions, since it started.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct TreeRange {
    /// The first partition.
    pub first: u32,
    /// The last partition, included.
    pub last: u32,
    /// The number of trees: one for each partition that the node owns and each size of bucket.
    pub trees: u32,
    /// The number of trees that had a full exchange with another owner.
    pub compared: u32,
    /// The age in milliseconds of the oldest among these trees' last full exchanges.
    pub oldest_ms: u64,
    /// The number of keys that differed and were repaired.
    pub repaired: u64,
}

/// The view of a node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ViewSeen {
    /// The view's number as text: `v3`, or `v3.1` while the cluster changes from layout 3 to 4.
    pub id: String,
    /// The number of the older layout.
    pub layout: u64,
    /// The older layout's hash.
    pub hash: u128,
    /// The number of the newer layout, while the cluster changes.
    pub next: Option<u64>,
    /// The ids of the changes that the newer layout carries out.
    pub under_way: Vec<u128>,
    /// The ids of the changes settled of late: carried out, under way or given up.
    pub settled: Vec<u128>,
    /// Former members that are still draining.
    pub draining: Vec<u64>,
    /// The spread over zones, by ranges of partitions in order.
    pub zones: Vec<ZoneRange>,
}

/// The number of zones that hold each partition of a range.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ZoneRange {
    /// The size of bucket: the number of owners of each key.
    pub n: u8,
    /// The first partition.
    pub first: u32,
    /// The last partition, included.
    pub last: u32,
    /// The number of distinct zones of a partition's owners.
    pub zones: u8,
}

/// A node's knowledge of one node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct RowSeen {
    /// The node's id.
    pub node: u64,
    /// The node's name.
    pub name: String,
    /// The address under which it is reached.
    pub address: String,
    /// The zone, if a layout lists the node.
    pub zone: Option<String>,
    /// The weight, if a layout lists the node.
    pub weight: Option<u32>,
    /// `joining`, `up`, `leaving` or `removed`.
    pub status: String,
    /// The node's view, as text.
    pub view: Option<String>,
    /// Whether the node has to catch up before the change under way may finish.
    pub must_catch_up: bool,
    /// Whether the node has caught up.
    pub has_caught_up: bool,
    /// Whether the node is suspected.
    pub is_suspected: bool,
}

/// The state of one shard.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ShardSeen {
    /// Requests in flight.
    pub pending: u64,
    /// Steps that are not durable yet.
    pub unsynced: u64,
    /// Partitions that still have to catch up, counted for each size of bucket.
    pub catching_up: u64,
    /// The number of completed hand-off passes over the records held for others.
    pub passes: u64,
    /// The number of hints handed off in the last pass: 0 if the shard holds none.
    pub handed_over: u64,
    /// Partitions still to be scanned before all trees are complete.
    pub trees_left: u64,
    /// The number of tree exchanges in a rotation: 0 where anti-entropy is off.
    pub exchanges: u64,
    /// The number of trees found equal to another owner's, where the shard has not written to the
    /// partition since: at most a rotation.
    pub equal: u64,
    /// Damaged records that are not mended yet.
    pub unmended: u64,
    /// Whether the scan for damage since the last start is not complete: more records may be
    /// damaged.
    pub looks_for_damage: bool,
}

impl Members {
    /// Returns a node's name, or its id where the name is not known.
    pub fn name_of(&self, node: u64) -> String {
        let row = self.rows.iter().find(|row| row.node == node);
        row.map_or_else(|| NodeId(node).to_string(), |row| row.name.clone())
    }

    /// Finds a node by name or id, members first.
    pub fn node(&self, text: &str) -> Option<&RowSeen> {
        let named = |row: &&RowSeen| row.name == text && row.status != "removed";
        let by_name = self.rows.iter().filter(named).find(|row| self.lists(row.node));
        by_name.or_else(|| self.rows.iter().find(named)).or_else(|| {
            let id = parse_node_id(text)?;
            self.rows.iter().find(|row| row.node == id.0)
        })
    }

    /// Finds a former member that drains, by name or id: of several that had the name, one that is
    /// suspected first. A member that has the name now is another node.
    pub fn draining_node(&self, text: &str) -> Option<&RowSeen> {
        let named = |row: &&RowSeen| row.name == text && self.drains(row.node);
        let away = self.rows.iter().filter(named).find(|row| row.is_suspected);
        away.or_else(|| self.rows.iter().find(named))
    }

    /// Says in one line why a former member still drains, and what an operator can do if it is
    /// away.
    pub fn draining_text(&self, node: u64) -> String {
        let name = self.name_of(node);
        let Some(row) = self.row(node).filter(|row| row.is_suspected) else {
            return format!("{name} drains");
        };
        let has_its_place = |other: &RowSeen| {
            self.lists(other.node) && (&other.name, &other.address) == (&row.name, &row.address)
        };
        let id = NodeId(node);
        if self.rows.iter().any(has_its_place) {
            return format!(
                "the former {name} ({id}) is away, and is forgotten when the new one has compared \
                 its copies with all other owners; to do so now, type `cartwheel member forget \
                 {name}`"
            );
        }
        format!(
            "{name} ({id}) drains and is away: start it again, or if its disk is lost, type \
             `cartwheel member forget {name}`"
        )
    }

    /// Returns the row of a node.
    pub fn row(&self, node: u64) -> Option<&RowSeen> {
        self.rows.iter().find(|row| row.node == node)
    }

    /// Whether a layout of the view lists this node as a member.
    pub fn lists(&self, node: u64) -> bool {
        self.row(node).is_some_and(|row| row.weight.is_some()) && !self.drains(node)
    }

    /// Whether the node was a member and is still draining.
    pub fn drains(&self, node: u64) -> bool {
        self.view.as_ref().is_some_and(|view| view.draining.contains(&node))
    }
}

impl RowSeen {
    /// Whether a layout lists the node.
    pub fn is_member(&self) -> bool {
        self.zone.is_some()
    }
}

impl ZoneRange {
    /// Groups the partitions, for each size of bucket, into ranges of equal spread.
    pub fn of(layout: &Layout) -> Vec<Self> {
        let mut ranges: Vec<Self> = Vec::new();
        for n in layout.sizes() {
            for partition in layout.partitions().iter() {
                let at = partition.0;
                let zones = layout.zones_spanned(partition, n) as u8;
                match ranges.last_mut() {
                    Some(last) if (last.n, last.zones, last.last + 1) == (n, zones, at) => {
                        last.last = at;
                    }
                    Some(_) | None => ranges.push(Self { n, first: at, last: at, zones }),
                }
            }
        }
        ranges
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoView => "has no view yet",
            Self::Joining => "no member yet",
            Self::Member => "member",
            Self::Draining => "draining",
            Self::Removed => "removed",
        })
    }
}
