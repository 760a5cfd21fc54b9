//! Feasible shares: the number of slots that each node should have.

use alloc::{vec, vec::Vec};

/// One slot in the fixed-point representation of shares.
pub(super) const SLOT: u64 = 1 << 24;

/// Rounding tolerance: a share this close to an integer is treated as that integer.
const SLACK: u64 = 1 << 8;

/// The fixed-point scale of the water level, which is measured in slots per unit of weight.
const SCALE_BITS: u32 = 20;

/// The nodes and partitions for which shares are computed.
pub(super) struct Shares<'a> {
    /// Weight of each node, at least 1.
    pub weights: &'a [u32],
    /// Zone index of each node.
    pub zones: &'a [u16],
    /// The number of zones.
    pub zone_count: usize,
    /// The number of partitions.
    pub partitions: u32,
}

impl Shares<'_> {
    /// The share of each node, in fractions of a [`SLOT`], when every partition has `size` owners
    /// (at most as many as there are nodes).
    ///
    /// Shares are proportional to the weights, and are computed by water-filling under these
    /// limits: a node has at most one replica of a partition; a zone has at most one if there are
    /// at least `size` zones, and at least one if there are at most `size`.
    pub(super) fn of_size(&self, size: usize) -> Vec<u64> {
        let cap = u64::from(self.partitions) * SLOT;
        let most = if self.zone_count >= size { cap } else { u64::MAX };
        let least = if self.zone_count <= size { cap } else { 0 };
        let total = cap * size as u64;
        let level = self.water_level(cap, |sums| {
            sums.iter().map(|sum| (*sum).clamp(least, most)).sum::<u64>() >= total
        });
        let sums = self.zone_sums(level, cap);
        let levels: Vec<u128> = (0..self.zone_count)
            .map(|zone| match sums[zone].clamp(least, most) {
                sum if sum == sums[zone] => level,
                sum => self.water_level(cap, |sums| sums[zone] >= sum),
            })
            .collect();
        let share = |node: usize| self.at_level(node, levels[usize::from(self.zones[node])], cap);
        (0..self.weights.len()).map(share).collect()
    }

    /// Binary-searches for the lowest water level whose per-zone sums satisfy the predicate. If
    /// none does, returns the level at which every node is at its cap.
    fn water_level(&self, cap: u64, is_sufficient: impl Fn(&[u64]) -> bool) -> u128 {
        let mut below = 0;
        let mut level = u128::from(cap) << SCALE_BITS;
        while below < level {
            let middle = (below + level) / 2;
            if is_sufficient(&self.zone_sums(middle, cap)) {
                level = middle;
            } else {
                below = middle + 1;
            }
        }
        level
    }

    fn zone_sums(&self, level: u128, cap: u64) -> Vec<u64> {
        let mut sums = vec![0; self.zone_count];
        for node in 0..self.weights.len() {
            sums[usize::from(self.zones[node])] += self.at_level(node, level, cap);
        }
        sums
    }

    fn at_level(&self, node: usize, level: u128, cap: u64) -> u64 {
        let share = (level * u128::from(self.weights[node])) >> SCALE_BITS;
        share.min(u128::from(cap)) as u64
    }
}

/// Returns the floor and the ceiling of a share, in whole slots.
pub(super) fn whole_slots(share: u64) -> (u32, u32) {
    let floor = ((share + SLACK) / SLOT) as u32;
    let ceil = share.saturating_sub(SLACK).div_ceil(SLOT) as u32;
    (floor, ceil.max(floor))
}
