//! Replica assignments: the working table of owners, loads and shares during rebalancing.

use alloc::{vec, vec::Vec};
use core::{cmp::Reverse, ops::Range};

use crate::{
    id::NodeId,
    ring::{
        fallback::tie,
        step::share::{SLOT, Shares, whole_slots},
    },
};

/// Marks a position in an owner list that is not assigned to any node.
pub(super) const VACANT: u16 = u16::MAX;

/// The owners of all partitions, and each node's actual and target load. Nodes are indexed in order
/// of their ids.
pub(super) struct Assignments {
    ids: Vec<NodeId>,
    zones: Vec<u16>,
    zone_count: usize,
    /// Whether there are several zones and unequal weights. Balancing then requires chains of
    /// moves.
    is_uneven: bool,
    partitions: u32,
    /// The number of owners of a partition.
    width: usize,
    /// One level for each `n` in use (at most `width`), ascending; the last ends at `width`.
    pub levels: Vec<Level>,
    /// For each rank the first level that includes it.
    level_of: Vec<usize>,
    /// `width` nodes for each partition, by rank.
    rows: Vec<u16>,
    /// The number of leading ranks that count for co-ownership: the smallest `n` above 1, if any.
    co_owner_ranks: usize,
    /// The number of partitions that each pair of nodes co-owns within `co_owner_ranks`.
    co_owned: Vec<u32>,
}

/// The balancing state for one replication factor: the first `end` owners of every partition.
pub(super) struct Level {
    /// The number of ranks in this level, including those of lower levels.
    pub end: usize,
    /// The number of distinct zones that a partition's owners must span at this level.
    zones_needed: usize,
    /// The number of slots that each node has.
    pub loads: Vec<u32>,
    /// The number of slots that each node should have, in fractions of a slot.
    shares: Vec<u64>,
    /// The shares, rounded down.
    pub least: Vec<u32>,
    /// The shares, rounded up.
    pub most: Vec<u32>,
    /// The number of slots reassigned in this step.
    changes: usize,
    /// The number of reassignments after which only mandatory moves are made.
    max_changes: usize,
}

/// A node to which replicas can be assigned.
pub(super) struct AssignableNode {
    pub id: NodeId,
    pub weight: u32,
    /// The index of the node's zone.
    pub zone: u16,
}

/// One move in a chain: `from` passes its position in `partition` to the next node.
#[derive(Clone, Copy)]
pub(super) struct Link {
    pub from: u16,
    pub partition: u32,
}

/// A node's priority for gaining or losing a slot. Lower values go first.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Priority<R> {
    /// 0 if the node should gain (or lose) a slot at this level, 1 if it may, 2 if it should not.
    pub class: u8,
    /// The sum of the classes at all higher levels.
    upper: u8,
    /// The node's load relative to its share.
    relative: R,
}

impl Assignments {
    /// Creates an empty table. `nodes` must be sorted by id; `sizes`, the replication factors, must
    /// be ascending and non-empty.
    pub(super) fn new(
        nodes: &[AssignableNode],
        zone_count: usize,
        partitions: u32,
        sizes: &[u8],
    ) -> Self {
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        let weights: Vec<u32> = nodes.iter().map(|node| node.weight).collect();
        let zones: Vec<u16> = nodes.iter().map(|node| node.zone).collect();
        let shares = Shares { weights: &weights, zones: &zones, zone_count, partitions };

        let mut ends: Vec<usize> =
            sizes.iter().map(|&size| usize::from(size).min(nodes.len())).collect();
        ends.dedup();
        let levels: Vec<Level> = ends.iter().map(|&end| Level::new(end, &shares)).collect();
        let width = ends.last().copied().unwrap_or(0);
        let level_of = (0..width).map(|rank| ends.partition_point(|&end| end <= rank)).collect();

        let rows = vec![VACANT; partitions as usize * width];
        let co_owner_ranks = ends.iter().copied().find(|&end| end > 1).unwrap_or(width);
        let co_owned = vec![0; nodes.len() * nodes.len()];
        let is_uneven = zone_count > 1 && weights.iter().any(|weight| *weight != weights[0]);

        Self {
            ids,
            zones,
            zone_count,
            is_uneven,
            partitions,
            width,
            levels,
            level_of,
            rows,
            co_owner_ranks,
            co_owned,
        }
    }

    /// Assigns a vacant position to a node that does not yet own the partition.
    pub(super) fn assign(&mut self, partition: u32, rank: usize, node: u16) {
        debug_assert_eq!(self.row(partition)[rank], VACANT, "the position is already assigned");
        self.transfer(partition, rank, node);
    }

    pub(super) fn node_count(&self) -> usize {
        self.ids.len()
    }

    pub(super) fn partitions(&self) -> Range<u32> {
        0..self.partitions
    }

    pub(super) fn width(&self) -> usize {
        self.width
    }

    /// The ranks that belong to a level and to none below it.
    pub(super) fn ranks(&self, level: usize) -> Range<usize> {
        let start = if level == 0 { 0 } else { self.levels[level - 1].end };
        start..self.levels[level].end
    }

    /// The owners of a partition by rank.
    pub(super) fn row(&self, partition: u32) -> &[u16] {
        let start = partition as usize * self.width;
        &self.rows[start..start + self.width]
    }

    /// Returns the owner lists of all partitions, concatenated.
    ///
    /// # Panics
    /// If a position is vacant. That is a bug, because no owner list is longer than the number of
    /// nodes.
    pub(super) fn into_rows(self) -> Vec<u16> {
        assert!(!self.rows.contains(&VACANT), "layout step left a replica unassigned");
        self.rows
    }

    /// The rank of a node in a partition.
    pub(super) fn rank_of(&self, partition: u32, node: u16) -> Option<usize> {
        self.row(partition).iter().position(|&owner| owner == node)
    }

    /// The hash that breaks ties between nodes.
    pub(super) fn tie(&self, partition: u32, node: u16) -> u64 {
        tie(self.ids[usize::from(node)], partition)
    }

    /// Sums the partitions that `node` already shares with each of its would-be co-owners. Lower is
    /// better, because a failed node's load then spreads over more nodes.
    pub(super) fn co_ownership(&self, partition: u32, rank: usize, node: u16) -> u32 {
        if rank >= self.co_owner_ranks {
            return 0;
        }
        let co_owners = self.row(partition)[..self.co_owner_ranks].iter();
        let others = co_owners.filter(|&&owner| owner != VACANT && owner != node);
        others.map(|&owner| self.co_owned[self.pair(node, owner)]).sum()
    }

    /// Whether `node` can be assigned this rank: it is not yet an owner at that level or below, and
    /// every level would still span its required zones. A node that is an owner at a higher level
    /// would swap positions.
    pub(super) fn admits(&self, partition: u32, rank: usize, node: u16) -> bool {
        let row = self.row(partition);
        let held_rank = row.iter().position(|&owner| owner == node);
        if held_rank.is_some_and(|held_rank| self.level_of[held_rank] <= self.level_of[rank]) {
            return false;
        }
        let holder = row[rank];
        if self.zone_count == 1 || holder != VACANT && self.zone(holder) == self.zone(node) {
            return true;
        }
        let after = |at: usize| match at {
            _ if at == rank => node,
            _ if Some(at) == held_rank => holder,
            _ => row[at],
        };
        let affected =
            self.level_of[rank]..held_rank.map_or(self.levels.len(), |s| self.level_of[s]);
        self.levels[affected].iter().all(|level| self.spans(level, after))
    }

    /// Whether a partition spans its required zones at `level`. Each vacant position counts as a
    /// distinct zone.
    pub(super) fn is_spread(&self, partition: u32, level: usize) -> bool {
        let row = self.row(partition);
        self.spans(&self.levels[level], |rank| row[rank])
    }

    fn spans(&self, level: &Level, owner: impl Fn(usize) -> u16) -> bool {
        let distinct = (0..level.end).filter(|&rank| {
            let node = owner(rank);
            node == VACANT
                || (0..rank).all(|r| owner(r) == VACANT || !self.same_zone(owner(r), node))
        });
        distinct.count() >= level.zones_needed
    }

    pub(super) fn same_zone(&self, a: u16, b: u16) -> bool {
        self.zone(a) == self.zone(b)
    }

    fn zone(&self, node: u16) -> u16 {
        self.zones[usize::from(node)]
    }

    /// Assigns a position to a node that passes [`Self::admits`]. If the node is already an owner
    /// at a higher level, it swaps with the previous holder.
    pub(super) fn transfer(&mut self, partition: u32, rank: usize, node: u16) {
        let holder = self.row(partition)[rank];
        let held_rank = self.rank_of(partition, node);
        let start = partition as usize * self.width;
        if rank < self.co_owner_ranks
            && held_rank.is_none_or(|held_rank| held_rank >= self.co_owner_ranks)
        {
            self.update_co_ownership(partition, holder, -1);
            self.rows[start + rank] = node;
            self.update_co_ownership(partition, node, 1);
        }
        self.rows[start + rank] = node;
        if let Some(held_rank) = held_rank {
            self.rows[start + held_rank] = holder;
        }
        let affected =
            self.level_of[rank]..held_rank.map_or(self.levels.len(), |s| self.level_of[s]);
        for level in &mut self.levels[affected] {
            level.changes += 1;
            if holder != VACANT {
                level.loads[usize::from(holder)] -= 1;
            }
            level.loads[usize::from(node)] += 1;
        }
    }

    /// Swaps two owners of a partition within one level, which moves no data.
    pub(super) fn reorder(&mut self, partition: u32, rank: usize, other: usize) {
        debug_assert_eq!(self.level_of[rank], self.level_of[other], "data would move");
        let start = partition as usize * self.width;
        self.rows.swap(start + rank, start + other);
    }

    fn update_co_ownership(&mut self, partition: u32, node: u16, change: i32) {
        if node == VACANT {
            return;
        }
        for rank in 0..self.co_owner_ranks {
            let other = self.row(partition)[rank];
            if other != VACANT && other != node {
                for pair in [self.pair(node, other), self.pair(other, node)] {
                    self.co_owned[pair] = self.co_owned[pair].wrapping_add_signed(change);
                }
            }
        }
    }

    fn pair(&self, a: u16, b: u16) -> usize {
        usize::from(a) * self.ids.len() + usize::from(b)
    }

    /// Resets the count of reassigned slots at every level.
    pub(super) fn reset_changes(&mut self) {
        for level in &mut self.levels {
            level.changes = 0;
        }
    }

    /// Sets the movement budget to 1.4 times the joining nodes' shares. Beyond that, no slot moves
    /// merely to improve the balance.
    pub(super) fn limit_changes(&mut self, newcomers: &[u16]) {
        for level in &mut self.levels {
            let share: u64 = newcomers.iter().map(|node| level.shares[usize::from(*node)]).sum();
            level.max_changes = (share / SLOT * 7 / 5) as usize;
        }
    }

    /// Whether this level and all higher ones are still within their movement budgets.
    pub(super) fn may_even_out(&self, level: usize) -> bool {
        self.levels[level..].iter().all(|level| level.changes < level.max_changes)
    }

    /// The highest tolerated load of a node at `level`: its share plus 4% (20% with unequal weights
    /// in several zones), and at least its share rounded up.
    pub(super) fn max_load(&self, level: usize, node: u16) -> u32 {
        let percent = if self.is_uneven { 120 } else { 104 };
        let level = &self.levels[level];
        let node = usize::from(node);
        level.most[node].max((level.shares[node] * percent / (100 * SLOT)) as u32)
    }

    /// The node's priority for gaining a slot at `level`.
    pub(super) fn gain_priority(&self, level: usize, node: u16) -> Priority<u64> {
        let node = usize::from(node);
        let class = |level: &Level| match level.loads[node] {
            load if load < level.least[node] => 0,
            load if load < level.most[node] => 1,
            _ => 2,
        };
        let own = &self.levels[level];
        let upper = self.levels[level + 1..].iter().map(class).sum();
        let relative = own.relative(node, 2 * own.loads[node] + 1);
        Priority { class: class(own), upper, relative }
    }

    /// The node's priority for losing a slot at `level`.
    pub(super) fn loss_priority(&self, level: usize, node: u16) -> Priority<Reverse<u64>> {
        let node = usize::from(node);
        let class = |level: &Level| match level.loads[node] {
            load if load > level.most[node] => 0,
            load if load > level.least[node] => 1,
            _ => 2,
        };
        let own = &self.levels[level];
        let upper = self.levels[level + 1..].iter().map(class).sum();
        let relative = own.relative(node, (2 * own.loads[node]).saturating_sub(1));
        Priority { class: class(own), upper, relative: Reverse(relative) }
    }
}

impl Level {
    fn new(end: usize, shares: &Shares<'_>) -> Self {
        let zones_needed = end.min(shares.zone_count);
        let loads = vec![0; shares.weights.len()];
        let shares = shares.of_size(end);
        let (least, most) = shares.iter().map(|&share| whole_slots(share)).unzip();
        let changes = 0;
        let max_changes = usize::MAX;
        Self { end, zones_needed, loads, shares, least, most, changes, max_changes }
    }

    /// Returns `half_slots` (at most 2 x 65,536 + 1) divided by the node's share, in fixed point.
    fn relative(&self, node: usize, half_slots: u32) -> u64 {
        const BITS: u32 = 46;
        (u64::from(half_slots) << BITS) / self.shares[node].max(1)
    }
}
