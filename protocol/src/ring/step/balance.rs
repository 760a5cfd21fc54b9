//! Balancing: fills vacant positions and moves replicas from overloaded to underloaded nodes.

use alloc::{collections::VecDeque, vec, vec::Vec};
use core::cmp::Reverse;

use crate::ring::step::assignments::{Assignments, Link, VACANT};

/// The number of candidate partitions that are compared to find the cheapest move.
const CANDIDATES_COMPARED: usize = 32;

/// The limit on chains of moves at one level, per node.
const CHAINS_PER_NODE: usize = 8;

/// The minimum of that limit in total. In a small cluster each node may have many excess slots, and
/// chains are cheap to find.
const MIN_CHAINS: usize = 512;

/// A move predicate over `(level, partition, rank, node)`: whether the node may take that position.
type Rule = fn(&Assignments, usize, u32, usize, u16) -> bool;

impl Assignments {
    /// Fills vacant positions and balances all levels, lowest first. `newcomers` is non-empty if
    /// the step only adds members, and limits data movement to little more than their shares.
    pub(super) fn balance(&mut self, newcomers: &[u16]) {
        self.reset_changes();
        for level in 0..self.levels.len() {
            self.spread(level);
            self.fill(level);
            self.take_all(level, Self::joins);
        }
        self.fill_rest();
        if !newcomers.is_empty() {
            self.limit_changes(newcomers);
        }
        // Try swaps first, since they leave higher levels unchanged, then any other move.
        for level in 0..self.levels.len() {
            for rule in [Self::swaps, Self::takes] {
                self.take_all(level, rule);
                self.give_all(level, rule);
                self.make_chains(level, rule);
            }
        }
        // Finish top-down: moves at one level may unbalance lower levels, which are then fixed by
        // swaps with the level above.
        for level in (0..self.levels.len()).rev() {
            self.make_chains(level, Self::sinks);
        }
    }

    /// Reassigns replicas until every partition spans its required zones at `level`.
    fn spread(&mut self, level: usize) {
        for partition in self.partitions() {
            while !self.is_spread(partition, level) {
                let Some((rank, node)) = self.spreading_move(partition, level) else { break };
                self.transfer(partition, rank, node);
            }
        }
    }

    /// Returns the rank of an owner whose zone is duplicated, and a replacement from a missing
    /// zone.
    fn spreading_move(&self, partition: u32, level: usize) -> Option<(usize, u16)> {
        let owners = &self.row(partition)[..self.levels[level].end];
        let is_assigned = |rank: &usize| owners[*rank] != VACANT;
        let has_duplicate_zone = |rank: &usize| {
            let alike = |&&owner: &&u16| owner != VACANT && self.same_zone(owner, owners[*rank]);
            owners.iter().filter(alike).count() > 1
        };
        // Lower levels already span their zones, so a duplicate is among this level's own ranks.
        let rank = (self.ranks(level))
            .filter(is_assigned)
            .filter(has_duplicate_zone)
            .min_by_key(|&rank| (self.loss_priority(level, owners[rank]), Reverse(rank)))?;
        let is_missing =
            |&node: &u16| owners.iter().all(|&o| o == VACANT || !self.same_zone(o, node));
        let node = (0..self.node_count() as u16)
            .filter(is_missing)
            .min_by_key(|&node| (self.gain_priority(level, node), self.tie(partition, node)))?;
        Some((rank, node))
    }

    /// Assigns each vacant position of a level to the eligible node with the lowest relative load.
    fn fill(&mut self, level: usize) {
        for partition in self.partitions() {
            for rank in self.ranks(level) {
                if self.row(partition)[rank] != VACANT {
                    continue;
                }
                if let Some(node) = self.best_for(partition, rank, level) {
                    self.transfer(partition, rank, node);
                }
            }
        }
    }

    /// Fills the remaining vacancies, ignoring zones, and then restores the zone spread. Vacancies
    /// can remain after a zone is added: a higher level that does not span it yet may reject every
    /// candidate for a lower one. A non-owner is always available, because no owner list is longer
    /// than the number of nodes.
    pub(super) fn fill_rest(&mut self) {
        for partition in self.partitions() {
            for rank in 0..self.width() {
                if self.row(partition)[rank] != VACANT {
                    continue;
                }
                let level = self.levels.len() - 1;
                let is_free = |&node: &u16| self.rank_of(partition, node).is_none();
                let free = (0..self.node_count() as u16).filter(is_free);
                let node = free.min_by_key(|&node| {
                    (self.gain_priority(level, node), self.tie(partition, node))
                });
                if let Some(node) = node {
                    self.transfer(partition, rank, node);
                }
            }
        }
        for level in 0..self.levels.len() {
            self.spread(level);
        }
    }

    fn best_for(&self, partition: u32, rank: usize, level: usize) -> Option<u16> {
        let mut best: Option<(u16, _)> = None;
        let detail = |node| (self.co_ownership(partition, rank, node), self.tie(partition, node));
        for node in 0..self.node_count() as u16 {
            let want = self.gain_priority(level, node);
            if best.as_ref().is_some_and(|(_, most)| *most < want) {
                continue;
            }
            if !self.admits(partition, rank, node) {
                continue;
            }
            let better =
                best.as_ref().is_none_or(|(b, most)| want < *most || detail(node) < detail(*b));
            if better {
                best = Some((node, want));
            }
        }
        best.map(|(node, _)| node)
    }

    /// Moves replicas to every node that is below its share at `level`, as `rule` permits.
    fn take_all(&mut self, level: usize, rule: Rule) {
        let mut takers = self.nodes(|table, node| table.is_short(level, node));
        takers.sort_by_key(|&node| (self.gain_priority(level, node), self.tie(u32::MAX, node)));
        for taker in takers {
            self.take(level, taker, rule);
        }
    }

    /// Moves replicas off every node that is above its share at `level`, as `rule` permits.
    fn give_all(&mut self, level: usize, rule: Rule) {
        let mut givers = self.nodes(|table, node| table.is_over(level, node));
        givers.sort_by_key(|&node| (self.loss_priority(level, node), self.tie(u32::MAX, node)));
        for giver in givers {
            self.give(level, giver, rule);
        }
    }

    /// Move rule: allows any valid assignment to a rank of this level.
    fn takes(&self, level: usize, partition: u32, rank: usize, node: u16) -> bool {
        self.ranks(level).contains(&rank) && self.admits(partition, rank, node)
    }

    /// Move rule: like `takes`, but the node must also be below its share at all higher levels.
    fn joins(&self, level: usize, partition: u32, rank: usize, node: u16) -> bool {
        (level + 1..self.levels.len()).all(|upper| self.is_short(upper, node))
            && self.takes(level, partition, rank, node)
    }

    /// Move rule: allows exchanging a position at the next level for one at this level, so that
    /// only this level's loads change.
    fn swaps(&self, level: usize, partition: u32, rank: usize, node: u16) -> bool {
        self.ranks(level).contains(&rank) && self.sinks(level, partition, rank, node)
    }

    /// Move rule: allows taking a position at this level or below, if the loads of higher levels do
    /// not change.
    fn sinks(&self, level: usize, partition: u32, rank: usize, node: u16) -> bool {
        let is_top = level + 1 == self.levels.len();
        let above = match self.rank_of(partition, node) {
            Some(held_rank) => !is_top && self.ranks(level + 1).contains(&held_rank),
            None => is_top,
        };
        above && rank < self.levels[level].end && self.admits(partition, rank, node)
    }

    /// Applies chains of moves until the level is balanced, no chain helps, or the limit is
    /// reached.
    fn make_chains(&mut self, level: usize, rule: Rule) {
        for _ in 0..MIN_CHAINS.max(CHAINS_PER_NODE * self.node_count()) {
            let over = self.nodes(|table, node| table.is_over(level, node));
            let short = self.nodes(|table, node| table.is_far_below(level, node));
            let moved = if !over.is_empty() {
                self.chain(level, rule, over, |table, node| table.has_room(level, node))
            } else if !short.is_empty() {
                let spare = self.nodes(|table, node| table.can_spare(level, node));
                self.chain(level, rule, spare, |table, node| table.is_far_below(level, node))
            } else {
                false
            };
            if !moved {
                break;
            }
        }
    }

    /// Moves replicas to an underloaded node from the nodes with the highest relative load.
    fn take(&mut self, level: usize, taker: u16, rule: Rule) {
        let mut offers = self.offers(level, taker, rule);
        while self.is_short(level, taker) {
            let donor = (0..self.node_count() as u16)
                .filter(|&donor| {
                    !offers[usize::from(donor)].is_empty() && self.can_spare(level, donor)
                })
                .min_by_key(|&donor| (self.loss_priority(level, donor), self.tie(u32::MAX, donor)));
            let Some(donor) = donor else { break };
            let candidates = &mut offers[usize::from(donor)];
            let compared = candidates.len().saturating_sub(CANDIDATES_COMPARED)..candidates.len();
            let chosen = compared
                .min_by_key(|&at| self.cost_of_taking(level, candidates[at], donor, taker))
                .unwrap_or(0);
            let partition = candidates.swap_remove(chosen);
            if let Some(rank) = self.takeable_rank(level, rule, partition, donor, taker) {
                self.transfer(partition, rank, taker);
                self.reinstate(level, partition, donor);
            }
        }
    }

    /// The cost of moving a replica from `donor` to `taker`. Prefers, in order: a swap over a new
    /// owner, since it moves less data; partitions with an overloaded owner at each higher level,
    /// and at each lower level where `taker` is underloaded; and low co-ownership.
    fn cost_of_taking(
        &self,
        level: usize,
        partition: u32,
        donor: u16,
        taker: u16,
    ) -> (bool, u8, i64) {
        let is_new = self.rank_of(partition, taker).is_none();
        let easiest = |other: usize| {
            let owners = self.row(partition)[self.ranks(other)].iter().copied();
            let nodes = owners.chain([donor]).filter(|&node| node != VACANT);
            nodes.map(|node| self.loss_priority(other, node).class).min().unwrap_or(0)
        };
        let helps = |other: &usize| *other > level || self.is_short(*other, taker);
        let others = (0..self.levels.len()).filter(|&other| other != level).filter(helps);
        let rank = self.rank_of(partition, donor).unwrap_or(0);
        let known = |node| i64::from(self.co_ownership(partition, rank, node));
        (is_new, others.map(easiest).sum(), known(taker) - known(donor))
    }

    /// Reinstates a node that just lost a partition as an owner at a higher level, if that improves
    /// the balance there. This moves no data, because the node already stores the partition.
    fn reinstate(&mut self, level: usize, partition: u32, mut node: u16) {
        for upper in level + 1..self.levels.len() {
            if self.rank_of(partition, node).is_some() {
                return;
            }
            let row = self.row(partition);
            let rank = self.ranks(upper).filter(|&rank| row[rank] != VACANT).min_by_key(|&rank| {
                (self.loss_priority(upper, row[rank]), self.tie(partition, row[rank]))
            });
            let Some(rank) = rank else { continue };
            let holder = row[rank];
            let helps = self.is_short(upper, node) && self.can_spare(upper, holder)
                || self.is_over(upper, holder) && self.has_room(upper, node);
            if helps && self.admits(partition, rank, node) {
                self.transfer(partition, rank, node);
                node = holder;
            }
        }
    }

    /// Returns, for each donor, the partitions that `taker` may take over, sorted by hash.
    fn offers(&self, level: usize, taker: u16, rule: Rule) -> Vec<Vec<u32>> {
        let mut offers = vec![Vec::new(); self.node_count()];
        for partition in self.partitions() {
            for rank in self.ranks(level) {
                let donor = self.row(partition)[rank];
                let wanted = donor != VACANT && self.can_spare(level, donor);
                if wanted && rule(self, level, partition, rank, taker) {
                    offers[usize::from(donor)].push(partition);
                }
            }
        }
        for list in &mut offers {
            list.sort_by_cached_key(|&partition| self.tie(partition, taker));
        }
        offers
    }

    /// Returns the donor's rank in a partition, if `rule` allows `node` to take it.
    fn takeable_rank(
        &self,
        level: usize,
        rule: Rule,
        partition: u32,
        donor: u16,
        node: u16,
    ) -> Option<usize> {
        self.rank_of(partition, donor).filter(|&rank| rule(self, level, partition, rank, node))
    }

    /// Moves replicas from an overloaded node to the nodes with the lowest relative load.
    fn give(&mut self, level: usize, giver: u16, rule: Rule) {
        let ranks = self.ranks(level);
        let mut candidates: Vec<u32> =
            self.partitions().filter(|&p| self.row(p)[ranks.clone()].contains(&giver)).collect();
        candidates.sort_by_cached_key(|&partition| self.tie(partition, giver));
        while self.is_over(level, giver) {
            let mut receivers = self.nodes(|table, node| table.has_room(level, node));
            receivers
                .sort_by_key(|&node| (self.gain_priority(level, node), self.tie(u32::MAX, node)));
            let found = receivers.iter().find_map(|&node| {
                let fits = |&at: &usize| {
                    self.takeable_rank(level, rule, candidates[at], giver, node).is_some()
                };
                (0..candidates.len()).rev().find(fits).map(|at| (at, node))
            });
            let Some((at, node)) = found else { break };
            let partition = candidates.swap_remove(at);
            if let Some(rank) = self.takeable_rank(level, rule, partition, giver, node) {
                self.transfer(partition, rank, node);
            }
        }
    }

    /// Finds the shortest chain of moves from a source to a goal node by breadth-first search, and
    /// applies it. Returns whether any replica moved.
    fn chain(
        &mut self,
        level: usize,
        rule: Rule,
        sources: Vec<u16>,
        goal: impl Fn(&Self, u16) -> bool,
    ) -> bool {
        let mut found_by: Vec<Option<Link>> = vec![None; self.node_count()];
        let mut seen = vec![false; self.node_count()];
        let mut queue: VecDeque<u16> = sources.into();
        for &source in &queue {
            seen[usize::from(source)] = true;
        }

        while let Some(donor) = queue.pop_front() {
            for partition in self.partitions() {
                let Some(rank) = self.rank_of(partition, donor) else { continue };
                if rank >= self.levels[level].end {
                    continue;
                }
                for node in 0..self.node_count() as u16 {
                    if seen[usize::from(node)] || !rule(self, level, partition, rank, node) {
                        continue;
                    }
                    seen[usize::from(node)] = true;
                    found_by[usize::from(node)] = Some(Link { from: donor, partition });
                    if goal(self, node) {
                        return self.make_chain(level, rule, node, &found_by);
                    }
                    queue.push_back(node);
                }
            }
        }
        false
    }

    /// Applies a chain's moves in reverse order. Stops early if one move has invalidated the next.
    fn make_chain(
        &mut self,
        level: usize,
        rule: Rule,
        end: u16,
        found_by: &[Option<Link>],
    ) -> bool {
        let mut node = end;
        let mut moved = false;
        while let Some(Link { from: donor, partition }) = found_by[usize::from(node)] {
            let Some(rank) = self.takeable_rank(level, rule, partition, donor, node) else { break };
            self.transfer(partition, rank, node);
            moved = true;
            node = donor;
        }
        moved
    }

    fn nodes(&self, wanted: impl Fn(&Self, u16) -> bool) -> Vec<u16> {
        (0..self.node_count() as u16).filter(|&node| wanted(self, node)).collect()
    }

    fn is_short(&self, level: usize, node: u16) -> bool {
        let of_level = &self.levels[level];
        let node = usize::from(node);
        of_level.loads[node] < of_level.least[node] && self.may_even_out(level)
    }

    /// Whether a node is more than one slot below its share. A smaller deficit is not worth a
    /// chain.
    fn is_far_below(&self, level: usize, node: u16) -> bool {
        let of_level = &self.levels[level];
        let node = usize::from(node);
        of_level.loads[node] + 1 < of_level.least[node] && self.may_even_out(level)
    }

    fn is_over(&self, level: usize, node: u16) -> bool {
        let load = self.levels[level].loads[usize::from(node)];
        load > self.levels[level].most[usize::from(node)]
            && (self.may_even_out(level) || load > self.max_load(level, node))
    }

    fn has_room(&self, level: usize, node: u16) -> bool {
        let level = &self.levels[level];
        level.loads[usize::from(node)] < level.most[usize::from(node)]
    }

    fn can_spare(&self, level: usize, node: u16) -> bool {
        let level = &self.levels[level];
        level.loads[usize::from(node)] > level.least[usize::from(node)]
    }
}
