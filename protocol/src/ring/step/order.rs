//! Owner order within a level: the first owner coordinates, and the second takes over if it fails.
//! Reordering moves no data.

use alloc::{collections::VecDeque, vec, vec::Vec};

use crate::ring::step::assignments::{Assignments, Link};

/// The maximum number of passes over all partitions when optimizing second owners.
const SECOND_PASSES: usize = 8;

impl Assignments {
    /// Orders the owners within each level.
    pub(super) fn settle_order(&mut self) {
        if self.width() > 1 {
            self.settle_first_owners();
            self.settle_second_owners();
        }
    }

    /// Balances the coordinator role: each node becomes first owner of `1 / n` of its partitions,
    /// rounded up or down, where `n` is the smallest replication factor.
    fn settle_first_owners(&mut self) {
        let end = self.levels[0].end as u32;
        let least: Vec<u32> = self.levels[0].loads.iter().map(|load| load / end).collect();
        let most: Vec<u32> = self.levels[0].loads.iter().map(|load| load.div_ceil(end)).collect();
        let mut firsts = self.count_firsts();
        loop {
            let over = |firsts: &[u32]| nodes(firsts.len(), |node| firsts[node] > most[node]);
            let above = |firsts: &[u32]| nodes(firsts.len(), |node| firsts[node] > least[node]);
            let sources = over(&firsts);
            let settled = if sources.is_empty() {
                let short = nodes(firsts.len(), |node| firsts[node] < least[node]);
                let sources = if short.is_empty() { Vec::new() } else { above(&firsts) };
                !self.pass_first(&mut firsts, sources, |firsts, node| firsts[node] < least[node])
            } else {
                !self.pass_first(&mut firsts, sources, |firsts, node| firsts[node] < most[node])
            };
            if settled {
                return;
            }
        }
    }

    fn count_firsts(&self) -> Vec<u32> {
        let mut firsts = vec![0; self.node_count()];
        for partition in self.partitions() {
            firsts[usize::from(self.row(partition)[0])] += 1;
        }
        firsts
    }

    /// Shifts one first-owner role along the shortest chain from a source to a goal node. Each node
    /// in the chain yields the role in a partition that the next node also owns. Returns whether a
    /// chain was found.
    fn pass_first(
        &mut self,
        firsts: &mut [u32],
        sources: Vec<u16>,
        goal: impl Fn(&[u32], usize) -> bool,
    ) -> bool {
        let mut found_by: Vec<Option<Link>> = vec![None; self.node_count()];
        let mut seen = vec![false; self.node_count()];
        let mut queue: VecDeque<u16> = sources.into();
        for &source in &queue {
            seen[usize::from(source)] = true;
        }

        while let Some(from) = queue.pop_front() {
            for partition in self.partitions().filter(|&p| self.row(p)[0] == from) {
                for rank in self.ranks(0).skip(1) {
                    let node = self.row(partition)[rank];
                    if core::mem::replace(&mut seen[usize::from(node)], true) {
                        continue;
                    }
                    found_by[usize::from(node)] = Some(Link { from, partition });
                    if !goal(firsts, usize::from(node)) {
                        queue.push_back(node);
                        continue;
                    }

                    // The goal is reached. Along the chain, only the two ends change their counts.
                    let mut node = node;
                    firsts[usize::from(node)] += 1;
                    while let Some(Link { from, partition }) = found_by[usize::from(node)] {
                        // No partition occurs twice in the chain, since it has one first owner.
                        let rank = self.rank_of(partition, node).unwrap_or(0);
                        self.reorder(partition, 0, rank);
                        node = from;
                    }
                    firsts[usize::from(node)] -= 1;
                    return true;
                }
            }
        }
        false
    }

    /// Chooses second owners so that a failed node's coordination load spreads over many nodes,
    /// preferably lightly loaded ones.
    fn settle_second_owners(&mut self) {
        let firsts = self.count_firsts();
        let count = self.node_count();
        let mut seconds = vec![0_u32; count * count];
        let pair = |first: u16, second: u16| usize::from(first) * count + usize::from(second);
        for partition in self.partitions() {
            let row = self.row(partition);
            seconds[pair(row[0], row[1])] += 1;
        }

        let level = usize::from(self.levels[0].end == 1);
        let ranks = self.ranks(level);
        let choices = ranks.start.max(1)..ranks.end;
        for _ in 0..SECOND_PASSES {
            let mut changed = false;
            for partition in self.partitions() {
                let row = self.row(partition);
                let first = row[0];
                let second = row[1];
                let burden = |node: u16, more: u32| {
                    let slots = u64::from(self.levels[level].loads[usize::from(node)]);
                    let carried = firsts[usize::from(node)] + seconds[pair(first, node)] + more;
                    (u64::from(carried) << 32) / slots.max(1)
                };
                let best = choices.clone().min_by_key(|&rank| (burden(row[rank], 1), rank));
                let Some(best) = best.filter(|&rank| burden(row[rank], 1) < burden(second, 0))
                else {
                    continue;
                };

                let node = row[best];
                seconds[pair(first, second)] -= 1;
                seconds[pair(first, node)] += 1;
                self.reorder(partition, 1, best);
                changed = true;
            }
            if !changed {
                break;
            }
        }
    }
}

fn nodes(count: usize, wanted: impl Fn(usize) -> bool) -> Vec<u16> {
    (0..count).filter(|&node| wanted(node)).map(|node| node as u16).collect()
}
