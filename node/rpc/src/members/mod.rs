//! Cluster membership on the wire: a node's view of the cluster, and staged layout changes with
//! their previews and progress.
//!
//! A *layout* assigns partitions to members. A node's *view* is its current layout or, during a
//! change, the old and the new one together. The members agree on each step of a change by
//! single-decree Paxos; the outcome is called a *decree*.
//!
//! The types are encoded by position, like those in [`crate::service`], so a new field needs a new
//! method.

mod disks;
mod preview;
mod progress;
mod staged;

use std::{cmp::Ordering, fmt};

pub use cartwheel_protocol::ring::{Command, Member, StagedChange};
use cartwheel_protocol::{bucket::Bucket, id::NodeId, ring::Layout};
use serde::{Deserialize, Serialize};

pub use self::{
    disks::{DiskError, DiskReport, Fit, Receiver},
    preview::{ChangePreview, Disposition, LoadChange, SizeChange, StagedSeen},
    progress::Progress,
    staged::{Changes, NewChange, StageError},
};
use crate::ids::parse_node_id;

/// A node's membership state, as it sees it.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub enum Standing {
    /// The node has not received a layout yet.
    #[default]
    NoView,
    /// The node knows the cluster but is not a member yet.
    Joining,
    /// The node is a member.
    Member,
    /// The node is no longer a member and is handing off its records.
    Draining,
    /// The node is no longer a member, and the cluster does not wait for its records.
    Removed,
}

/// The cluster state as one node sees it.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Members {
    /// The id of the reporting node.
    pub node: u64,
    /// The name of the reporting node.
    pub name: String,
    /// Its membership state.
    pub standing: Standing,
    /// Its view, or `None` if it has not received a layout yet.
    pub view: Option<ViewSeen>,
    /// Every node that it knows of, including itself.
    pub rows: Vec<MemberStatus>,
    /// The changes that are staged but not yet decided.
    pub staged: Vec<StagedSeen>,
    /// The state of each of its shards.
    pub shards: Vec<ShardSeen>,
    /// Its anti-entropy statistics, by partition range in ascending order.
    pub trees: Vec<TreeRange>,
    /// Whether it is reaping.
    pub reaps: bool,
    /// Whether gossip shows another node at a later step of a layout change. A node whose disk
    /// hangs stays behind, because it cannot save a new view.
    pub is_behind: bool,
    /// The ids of the peers whose links have been down or flapping for at least 5 s, sorted.
    pub unreachable: Vec<u64>,
    /// Whether it has been serving for less than 5 s, so that peers may not have reconnected yet.
    pub is_starting: bool,
}

/// A node's anti-entropy statistics for a range of partitions, since it started.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct TreeRange {
    /// The first partition.
    pub first: u32,
    /// The last partition, inclusive.
    pub last: u32,
    /// The number of Merkle trees: one per owned partition and replication factor.
    pub trees: u32,
    /// The number of trees that have completed an exchange with another owner.
    pub compared: u32,
    /// The longest time since any of those trees last completed an exchange, in milliseconds.
    pub oldest_ms: u64,
    /// The number of keys that differed and were repaired.
    pub repaired: u64,
}

/// A summary of a node's view. It leaves out the owners of the partitions, because tools poll it
/// from every node; the [`Directory`](crate::service::Directory) has the whole view.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ViewSeen {
    /// The view's version as text: `v3`, or `v3.1` during the change from layout 3 to 4.
    pub id: String,
    /// The version of the current layout (the older one during a change).
    pub layout: u64,
    /// The hash of that layout.
    pub hash: u128,
    /// The wire version that the cluster uses (rule U1).
    pub wire_version: u8,
    /// The version of the next layout, during a change.
    pub next: Option<u64>,
    /// The ids of the changes that the next layout applies.
    pub in_progress: Vec<u128>,
    /// The ids of recently decided changes, whether applied, in progress or abandoned.
    pub settled: Vec<u128>,
    /// The ids of former members that are still handing off records.
    pub draining: Vec<u64>,
    /// The number of zones that partitions span, by partition range.
    pub zones: Vec<ZoneRange>,
    /// The ids of the current layout's members. Every change needs a majority of them.
    pub voters: Vec<u64>,
    /// The buckets of the current layout, without the deleted ones.
    pub buckets: Vec<Bucket>,
}

/// A range of partitions whose owners span the same number of zones.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ZoneRange {
    /// The replication factor that this applies to.
    pub n: u8,
    /// The first partition.
    pub first: u32,
    /// The last partition, inclusive.
    pub last: u32,
    /// The number of distinct zones among each partition's owners.
    pub zones: u8,
}

/// One node in the membership list.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct MemberStatus {
    /// The node's id.
    pub node: u64,
    /// The node's name.
    pub name: String,
    /// The node's advertised address, as `host:port`.
    pub address: String,
    /// The node's zone, or `None` if no layout in the view lists it.
    pub zone: Option<String>,
    /// The node's weight, or `None` if no layout in the view lists it.
    pub weight: Option<u32>,
    /// `joining`, `up`, `leaving` or `removed`.
    pub status: String,
    /// The node's view as last gossiped, formatted like [`ViewSeen::id`].
    pub view: Option<String>,
    /// Whether the node must fetch its new partitions before the current change can finish.
    pub must_catch_up: bool,
    /// Whether the node has fetched its new partitions.
    pub has_caught_up: bool,
    /// Whether the reporting node's failure detector suspects this node.
    pub is_suspected: bool,
}

/// The pending work of one shard of a node.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct ShardSeen {
    /// The number of requests in flight.
    pub pending: u64,
    /// The number of protocol steps whose writes are not durable yet.
    pub unsynced: u64,
    /// The number of partitions still to be fetched, counted once per replication factor.
    pub catching_up: u64,
    /// Whether `hints` may be wrong, because partitions are yet to be counted.
    pub is_counting_hints: bool,
    /// The number of hints that the shard must hand off: one per record and owner that lacks it.
    pub hints: u64,
    /// The number of partitions to scan before all Merkle trees are built.
    pub trees_left: u64,
    /// The number of exchanges in one full anti-entropy rotation; 0 if anti-entropy is disabled.
    pub exchanges: u64,
    /// The number of exchanges that found equal trees, with no write to the partition since. It is
    /// at most `exchanges`.
    pub equal: u64,
    /// The number of corrupt records that have not been repaired yet.
    pub unrepaired: u64,
    /// Whether the scan for corruption after the last start, or the scrub for a backup, is still
    /// running. The node may then have more corruption than `unrepaired` shows.
    pub is_scanning_for_corruption: bool,
}

impl Members {
    /// Returns the name of a node, or its formatted id if the node is unknown.
    pub fn name_of(&self, node: u64) -> String {
        let row = self.rows.iter().find(|row| row.node == node);
        row.map_or_else(|| NodeId(node).to_string(), |row| row.name.clone())
    }

    /// Finds a node by name or id. If several have the name, a current member is preferred.
    pub fn node(&self, text: &str) -> Option<&MemberStatus> {
        let named = |row: &&MemberStatus| row.name == text && row.status != "removed";
        let by_name = self.rows.iter().filter(named).find(|row| self.lists(row.node));
        by_name.or_else(|| self.rows.iter().find(named)).or_else(|| {
            let id = parse_node_id(text)?;
            self.rows.iter().find(|row| row.node == id.0)
        })
    }

    /// Returns whether a node is up according to the reporting node, which may take some seconds
    /// to detect a failure. A client may still be unable to reach its advertised address.
    pub fn reports_up(&self, node: u64) -> bool {
        let Some(row) = self.row(node) else { return false };
        !row.is_suspected && row.status != "removed" && !self.unreachable.contains(&node)
    }

    /// Describes a draining node in one line, with advice for the operator if it is unreachable.
    pub fn draining_text(&self, node: u64) -> String {
        let name = self.name_of(node);
        let Some(row) = self.row(node).filter(|row| row.is_suspected) else {
            return format!("{name} is draining");
        };
        let has_its_place = |other: &MemberStatus| {
            self.lists(other.node) && (&other.name, &other.address) == (&row.name, &row.address)
        };
        let id = NodeId(node);
        if self.rows.iter().any(has_its_place) {
            return format!(
                "the former {name} ({id}) is down, and will be forgotten once its replacement has \
                 completed anti-entropy; to forget it now, run \
                 `cartwheel member forget {id} --accept-loss`"
            );
        }
        format!(
            "{name} ({id}) is draining but down; restart it or, if its disk is lost, run \
             `cartwheel member forget {id} --accept-loss`"
        )
    }

    /// Returns the node with the given id, if it is known.
    pub fn row(&self, node: u64) -> Option<&MemberStatus> {
        self.rows.iter().find(|row| row.node == node)
    }

    /// Returns whether the node is a member in any layout of the view, and not draining.
    pub fn lists(&self, node: u64) -> bool {
        self.row(node).is_some_and(|row| row.weight.is_some()) && !self.drains(node)
    }

    /// Returns whether the node is a former member that is still handing off records.
    pub fn drains(&self, node: u64) -> bool {
        self.view.as_ref().is_some_and(|view| view.draining.contains(&node))
    }
}

/// Orders node names alphabetically, and by the number at their end: n2 comes before n10.
pub fn name_order(a: &str, b: &str) -> Ordering {
    fn key(name: &str) -> (&str, usize, &str) {
        (name.trim_end_matches(|c: char| c.is_ascii_digit()), name.len(), name)
    }
    key(a).cmp(&key(b))
}

impl MemberStatus {
    /// Returns whether a layout in the view lists the node.
    pub fn is_member(&self) -> bool {
        self.zone.is_some()
    }
}

impl ZoneRange {
    /// Groups a layout's partitions, for each replication factor, into ranges that span the same
    /// number of zones.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_ordered_by_their_trailing_number() {
        let mut names = ["n10", "west-1", "n2", "east-1", "n1"];
        names.sort_by(|a, b| name_order(a, b));
        assert_eq!(names, ["east-1", "n1", "n2", "n10", "west-1"]);
    }
}
