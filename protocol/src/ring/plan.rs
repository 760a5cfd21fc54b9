//! Plans: the difference between two layouts, for `--plan`, `ring` and reports on a change.

use alloc::{collections::BTreeSet, vec::Vec};
use core::fmt;

use crate::{
    bucket::{Bucket, BucketName},
    id::NodeId,
    key::{Partition, Partitions},
    ring::layout::Layout,
};

/// The difference between two layouts.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Plan {
    /// The number of the old layout.
    pub from: u64,
    /// The number of the new layout.
    pub to: u64,
    /// The cluster's partitions.
    pub partitions: Partitions,
    /// The difference for each `n` of a live bucket in either layout, ascending.
    pub sizes: Vec<SizePlan>,
}

/// The difference between two layouts for the buckets with one `n`.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct SizePlan {
    /// The replication factor.
    pub n: u8,
    /// The slots that change owner, sorted by partition. A newly introduced `n` is compared with
    /// the first `n` owners in the old layout.
    pub moves: Vec<Move>,
    /// The loads of the nodes of both layouts, sorted by id.
    pub loads: Vec<NodeLoad>,
    /// Partitions whose new owners span fewer zones than both `n` and the larger of the two
    /// layouts' zone counts.
    pub zones_short: Vec<ZoneSpan>,
}

/// A partition and the number of zones that its owners span.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ZoneSpan {
    /// The partition.
    pub partition: Partition,
    /// The number of distinct zones.
    pub zones: usize,
}

/// A number of partitions, counted for the buckets with one `n`.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct PartitionCount {
    /// The buckets' `n`.
    pub n: u8,
    /// The number of partitions.
    pub partitions: usize,
}

/// The partitions with one `n` that have too few live owners to change them (L3).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Shortfall {
    /// The number of those partitions.
    pub count: PartitionCount,
    /// The buckets whose strict quorums need more live owners, sorted.
    pub buckets: Vec<BucketName>,
}

/// A slot that changes owner.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Move {
    /// The partition.
    pub partition: Partition,
    /// The node that loses the slot; `None` when the partition gets more owners.
    pub from: Option<NodeId>,
    /// The node that gets the slot; `None` when the partition gets fewer owners.
    pub to: Option<NodeId>,
}

/// A node's load in the old and the new layout.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct NodeLoad {
    /// The node.
    pub node: NodeId,
    /// The node's slot count in the old layout.
    pub before: u32,
    /// The node's slot count in the new layout.
    pub after: u32,
    /// The number of partitions whose first owner is this node in the new layout.
    pub first: u32,
}

impl Plan {
    /// Compares two layouts of one cluster.
    pub fn new(before: &Layout, after: &Layout) -> Self {
        let live = BTreeSet::from_iter([before.live_sizes(), after.live_sizes()].concat());
        let sizes = live.into_iter().map(|n| SizePlan::new(n, before, after)).collect();
        let from = before.number();
        let to = after.number();
        Self { from, to, partitions: after.partitions(), sizes }
    }

    /// Counts, for each `n`, the partitions that have too few live owners if the `dead` nodes are
    /// down. A partition with h owners needs `max(1, h - min(Rs, Ws) + 1)`, where Rs and Ws are the
    /// smallest strict quorums of the live buckets with that `n` (rule L3). Changing its owners
    /// with fewer requires `accept_loss`. Zero counts are omitted.
    pub fn below_quorum(layout: &Layout, dead: &[NodeId]) -> Vec<PartitionCount> {
        let count_for = |n: u8| {
            let quorum = layout.least_quorum(n, least_strict_quorum);
            PartitionCount { n, partitions: count_below_quorum(layout, n, quorum, dead) }
        };
        let counts = layout.live_sizes().into_iter().map(count_for);
        counts.filter(|count| count.partitions > 0).collect()
    }

    /// Returns the counts of [`Self::below_quorum`], each with the buckets that cause it.
    pub(crate) fn shortfalls(layout: &Layout, dead: &[NodeId]) -> Vec<Shortfall> {
        let with_buckets = |count: PartitionCount| {
            let is_short = |bucket: &&Bucket| {
                let quorum = least_strict_quorum(bucket).into();
                bucket.n == count.n && count_below_quorum(layout, bucket.n, quorum, dead) > 0
            };
            let buckets = layout.live_buckets().filter(is_short);
            Shortfall { count, buckets: buckets.map(|bucket| bucket.name.clone()).collect() }
        };
        Self::below_quorum(layout, dead).into_iter().map(with_buckets).collect()
    }
}

fn least_strict_quorum(bucket: &Bucket) -> u8 {
    bucket.strict_r.min(bucket.strict_w)
}

/// Counts the partitions whose live owners do not intersect every `quorum` of their `n` owners.
fn count_below_quorum(layout: &Layout, n: u8, quorum: usize, dead: &[NodeId]) -> usize {
    let is_below_quorum = |partition: &Partition| {
        let owners = layout.owners(*partition).take(usize::from(n));
        let needed = (owners.len() + 1).saturating_sub(quorum);
        owners.filter(|owner| !dead.contains(owner)).count() < needed.max(1)
    };
    layout.partitions().iter().filter(is_below_quorum).count()
}

impl SizePlan {
    fn new(n: u8, before: &Layout, after: &Layout) -> Self {
        let mut moves = Vec::new();
        let mut zones_short = Vec::new();
        let zones = before.zones().len().max(after.zones().len()).min(usize::from(n));
        let owners = |layout: &Layout, partition| -> Vec<NodeId> {
            layout.owners(partition).take(usize::from(n)).collect()
        };

        for partition in after.partitions().iter() {
            let old = owners(before, partition);
            let new = owners(after, partition);
            let mut lost = old.iter().copied().filter(|node| !new.contains(node));
            let mut gained = new.iter().copied().filter(|node| !old.contains(node));
            loop {
                let from = lost.next();
                let to = gained.next();
                if from.is_none() && to.is_none() {
                    break;
                }
                moves.push(Move { partition, from, to });
            }

            let spanned = after.zones_spanned(partition, n);
            if spanned < zones {
                zones_short.push(ZoneSpan { partition, zones: spanned });
            }
        }

        Self { n, moves, loads: loads(n, before, after), zones_short }
    }
}

/// The loads of the nodes of both layouts, sorted by id.
fn loads(n: u8, before: &Layout, after: &Layout) -> Vec<NodeLoad> {
    let members = before.members().iter().chain(after.members());
    let mut loads: Vec<NodeLoad> =
        members.map(|member| NodeLoad { node: member.id, before: 0, after: 0, first: 0 }).collect();
    loads.sort_unstable();
    loads.dedup();
    let at = |loads: &[NodeLoad], node| loads.partition_point(|load| load.node < node);
    for partition in after.partitions().iter() {
        for node in before.owners(partition).take(usize::from(n)) {
            let index = at(&loads, node);
            loads[index].before += 1;
        }
        for (rank, node) in after.owners(partition).take(usize::from(n)).enumerate() {
            let index = at(&loads, node);
            loads[index].after += 1;
            loads[index].first += u32::from(rank == 0);
        }
    }
    loads
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let partitions = self.partitions.count();
        write!(f, "layout {} -> {}, {partitions} partitions", self.from, self.to)?;
        for size in &self.sizes {
            write!(f, "\n{size}")?;
        }
        Ok(())
    }
}

impl fmt::Display for SizePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total: u32 = self.loads.iter().map(|load| load.after).sum();
        write!(f, "n={}: {} of {total} slots move", self.n, self.moves.len())?;
        for load in &self.loads {
            write!(f, "\n  {load}")?;
        }
        if let Some(fewest) = self.zones_short.iter().map(|span| span.zones).min() {
            let count = self.zones_short.len();
            write!(f, "\n  {count} partitions span too few zones, some only {fewest}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Shortfall {
    /// `4 partitions with n=1 (bucket logs)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PartitionCount { n, partitions } = self.count;
        let noun = if self.buckets.len() == 1 { "bucket" } else { "buckets" };
        let names = Vec::from_iter(self.buckets.iter().map(BucketName::as_str)).join(", ");
        write!(f, "{partitions} partitions with n={n} ({noun} {names})")
    }
}

impl fmt::Display for Move {
    /// Formats as `q17 n1 -> n4`, with `-` for an absent node.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.partition)?;
        match self.from {
            Some(from) => write!(f, "{from} -> ")?,
            None => f.write_str("- -> ")?,
        }
        match self.to {
            Some(to) => write!(f, "{to}"),
            None => f.write_str("-"),
        }
    }
}

impl fmt::Display for NodeLoad {
    /// `n1 768 -> 614 slots, first in 205`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, before, after, first } = self;
        write!(f, "{node} {before} -> {after} slots, first in {first}")
    }
}
