//! The planner: generates a schedule from a seed within the fault budget.
//!
//! It knows no specific faults. It asks each [`Nemesis`] in turn for one, and hands out the shared
//! resources: healthy nodes, the allowance of nodes that may be down, and disks that may be lost.

use crate::{
    fault::{Change, Fault, Nemesis, NodeNumber, ZoneNumber},
    rng::Rng,
    schedule::{MIN_MEMBERS, Planned, ScheduleParams, max_nodes_down, members::PlannedMembers},
};

/// The stream of the seed that schedules are drawn from, the first time; others follow.
const STREAM: u64 = 0x5c4e_d01e;
/// Milliseconds at the beginning of a campaign without faults.
const WARM_UP_MS: u64 = 500;
/// The shortest fault worth planning, in milliseconds.
const MIN_FAULT_MS: u64 = 100;
/// The least time between two quiet points, in milliseconds: faults are to pile up in between.
const QUIET_EVERY_MS: u64 = 12_000;
/// The least time from the loss of a disk to a quiet point, in milliseconds: the changes that it
/// calls for are to happen under load and further faults.
const LOSS_FOR_MS: u64 = 7_000;
/// The calm after a quiet point, in milliseconds.
const RESUME_MS: u64 = 200;

/// A schedule being drawn.
pub(crate) struct Planner<'a> {
    pub(crate) rng: Rng,
    pub(crate) params: &'a ScheduleParams,
    pub(crate) members: PlannedMembers,
    /// Nemeses still to come before every one has had its turn again.
    bag: Vec<&'static Nemesis>,
    /// The same for kinds of membership changes.
    pub(crate) changes: Vec<Change>,
    faults: Vec<Planned>,
    quiet_at_ms: Vec<u64>,
    /// Disks lost since the last quiet point.
    lost: usize,
    lost_at_ms: u64,
    /// The nemesis that lost the last disk; the next disk is another's turn.
    last_to_lose: Option<&'static Nemesis>,
    /// No fault begins before this moment.
    calm_until_ms: u64,
}

/// A fault that was drawn, without its length.
#[derive(Debug)]
pub(crate) struct Drawn {
    /// When it begins: a quiet point before it may have delayed it.
    at_ms: u64,
    fault: Fault,
}

impl Drawn {
    pub(crate) fn new(at_ms: u64, fault: impl Into<Fault>) -> Self {
        Self { at_ms, fault: fault.into() }
    }
}

impl<'a> Planner<'a> {
    pub(super) fn new(seed: u64, draw: u64, params: &'a ScheduleParams) -> Self {
        Self {
            rng: Rng::of(seed, STREAM + draw),
            params,
            members: PlannedMembers::new(params.nodes, params.zones),
            bag: Vec::new(),
            changes: Vec::new(),
            faults: Vec::new(),
            quiet_at_ms: Vec::new(),
            lost: 0,
            lost_at_ms: 0,
            last_to_lose: None,
            calm_until_ms: 0,
        }
    }

    /// Draws all faults and quiet points.
    pub(super) fn run(mut self) -> (Vec<Planned>, Vec<u64>) {
        let every = self.params.fault_every_ms.max(MIN_FAULT_MS);
        let room = self.params.time_limit_ms.saturating_sub(WARM_UP_MS);
        let periods = if self.params.nemeses.is_empty() { 0 } else { room / every };
        for period in 0..periods {
            let at_ms = WARM_UP_MS + period * every + self.rng.below(every / 2);
            if at_ms < self.calm_until_ms {
                continue;
            }
            for _ in 0..self.params.nemeses.len() {
                let Some(nemesis) = self.next_nemesis() else { break };
                let planned = self.maybe_plan(nemesis, at_ms);
                // If one of the usual nemeses finds no room, mostly no other does.
                let is_over = planned.is_some() || Nemesis::DEFAULT.contains(&nemesis);
                self.faults.extend(planned);
                if is_over {
                    break;
                }
            }
        }
        (self.faults, self.quiet_at_ms)
    }

    /// Every nemesis comes up once before any comes up again.
    fn next_nemesis(&mut self) -> Option<&'static Nemesis> {
        if self.bag.is_empty() {
            self.bag.clone_from(&self.params.nemeses);
            self.rng.shuffle(&mut self.bag);
        }
        self.bag.pop()
    }

    fn maybe_plan(&mut self, nemesis: &Nemesis, at_ms: u64) -> Option<Planned> {
        if at_ms + 1 + MIN_FAULT_MS > self.params.time_limit_ms {
            return None;
        }
        let Drawn { at_ms, fault } = (nemesis.draw)(self, at_ms)?;
        let left = self.params.time_limit_ms.saturating_sub(at_ms + 1);
        let shortest = *nemesis.lasts_ms.start();
        let longest = *nemesis.lasts_ms.end();
        let for_ms = self.rng.between(shortest, longest).min(left);
        (for_ms >= MIN_FAULT_MS).then_some(Planned { at_ms, for_ms, fault })
    }

    /// The faults that are active at this moment or end just then.
    pub(crate) fn active(&self, at_ms: u64) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |planned| is_active(planned, at_ms)).map(|p| &p.fault)
    }

    /// The faults so far, in order. One that has ended keeps its length.
    pub(crate) fn faults(&self) -> &[Planned] {
        &self.faults
    }

    /// The last fault of this nemesis.
    pub(crate) fn last_of(&self, nemesis: &Nemesis) -> Option<&Fault> {
        let mut faults = self.faults.iter().rev().map(|planned| &planned.fault);
        faults.find(|fault| fault.nemesis() == nemesis)
    }

    /// Whether a fault of this nemesis is active.
    pub(crate) fn is_under_way(&self, nemesis: &Nemesis, at_ms: u64) -> bool {
        self.active(at_ms).any(|fault| fault.nemesis() == nemesis)
    }

    /// All members in a random order.
    pub(crate) fn shuffled_members(&mut self) -> Vec<NodeNumber> {
        let mut nodes = self.members.all();
        self.rng.shuffle(&mut nodes);
        nodes
    }

    /// Picks a node that is neither down nor paused. If as many are as may be, the one that has
    /// been for the longest comes back first.
    pub(crate) fn pick_node(&mut self, at_ms: u64) -> Option<NodeNumber> {
        self.make_room(1, at_ms)?;
        let free = self.free(self.members.all(), at_ms);
        self.rng.pick(&free).copied()
    }

    /// Picks a member that can be counted on, is neither down nor paused, and is of a fullest zone.
    pub(crate) fn pick_member(&mut self, at_ms: u64) -> Option<NodeNumber> {
        let settled = self.members.in_fullest_zones(self.members.settled(at_ms));
        let free = self.free(settled, at_ms);
        self.rng.pick(&free).copied()
    }

    /// Picks a zone of which no node is down and all may be at once. There is another zone beside
    /// it.
    pub(crate) fn pick_zone(&mut self, at_ms: u64) -> Option<(ZoneNumber, Vec<NodeNumber>)> {
        let members = self.members.count();
        let max = max_nodes_down(members);
        let free = self.free(self.members.settled(at_ms), at_ms);
        let mut zones = self.members.zones();
        zones.retain(|(_, nodes)| {
            let fits = (1..=max).contains(&nodes.len()) && nodes.len() < members;
            fits && nodes.iter().all(|node| free.contains(node))
        });
        let (zone, nodes) = self.rng.pick(&zones)?.clone();
        self.make_room(nodes.len(), at_ms)?;
        Some((zone, nodes))
    }

    /// Makes room for this many more nodes that are down, by ending older faults earlier.
    pub(crate) fn make_room(&mut self, more: usize, at_ms: u64) -> Option<()> {
        self.make_room_among(self.members.count(), more, at_ms)
    }

    /// The same for a cluster of this many members.
    pub(crate) fn make_room_among(
        &mut self,
        members: usize,
        more: usize,
        at_ms: u64,
    ) -> Option<()> {
        let disturbs =
            |planned: &Planned| planned.fault.cost().down_count() > 0 && is_active(planned, at_ms);
        let max = max_nodes_down(members);
        let down = |faults: &[Planned]| -> usize {
            faults.iter().filter(|p| disturbs(p)).map(|p| p.fault.cost().down_count()).sum()
        };
        while down(&self.faults) + more > max {
            let mut ends = self.faults.iter_mut();
            let oldest = ends.find(|p| disturbs(p) && !p.fault.cost().is_permanent)?;
            let for_ms = at_ms.checked_sub(oldest.at_ms + MIN_FAULT_MS / 2)?;
            if for_ms < MIN_FAULT_MS {
                return None;
            }
            oldest.for_ms = for_ms;
        }
        Some(())
    }

    /// Keeps the nodes that are neither down nor paused.
    fn free(&self, mut nodes: Vec<NodeNumber>, at_ms: u64) -> Vec<NodeNumber> {
        nodes.retain(|node| !self.active(at_ms).any(|fault| fault.cost().down.contains(node)));
        nodes
    }

    /// Picks the member that loses its disk, and the moment at which it may.
    pub(crate) fn pick_disk(
        &mut self,
        nemesis: &'static Nemesis,
        at_ms: u64,
    ) -> Option<(NodeNumber, u64)> {
        let node = self.pick_member(at_ms)?;
        self.make_room(1, at_ms)?;
        Some((node, self.spend_disk(nemesis, at_ms)?))
    }

    /// Takes a disk from the budget, if need be after a quiet point, which fills it up again.
    /// Returns the moment at which the disk may be lost.
    pub(crate) fn spend_disk(&mut self, nemesis: &'static Nemesis, at_ms: u64) -> Option<u64> {
        if self.params.may_lose == 0 || self.members.count() < MIN_MEMBERS {
            return None;
        }
        let takes_turns = self.params.nemeses.iter().filter(|one| one.costs_disks).count() > 1;
        if takes_turns && self.last_to_lose == Some(nemesis) {
            return None;
        }
        let at_ms =
            if self.lost < self.params.may_lose { at_ms } else { self.maybe_quiet_point(at_ms)? };
        // Some work is to follow even the last loss.
        if at_ms + MIN_FAULT_MS >= self.params.time_limit_ms {
            return None;
        }
        self.lost += 1;
        self.lost_at_ms = at_ms;
        self.last_to_lose = Some(nemesis);
        Some(at_ms)
    }

    /// Plans a quiet point as soon as every fault can have ended. Returns the moment from which on
    /// there may be faults again.
    fn maybe_quiet_point(&mut self, at_ms: u64) -> Option<u64> {
        let last = self.quiet_at_ms.last().copied().unwrap_or(0);
        let earliest = (last + QUIET_EVERY_MS).max(self.lost_at_ms + LOSS_FOR_MS);
        let begun = self.faults.last().map_or(0, |planned| planned.at_ms + MIN_FAULT_MS);
        let quiet_ms = at_ms.max(begun);
        let after_ms = quiet_ms + RESUME_MS;
        if at_ms < earliest || after_ms + MIN_FAULT_MS >= self.params.time_limit_ms {
            return None;
        }
        for planned in &mut self.faults {
            planned.for_ms = planned.for_ms.min(quiet_ms - planned.at_ms);
        }
        self.quiet_at_ms.push(quiet_ms);
        self.lost = 0;
        self.calm_until_ms = after_ms + 1;
        Some(after_ms)
    }
}

/// Whether a fault is active at this moment or ends just then.
fn is_active(planned: &Planned, at_ms: u64) -> bool {
    planned.at_ms + planned.for_ms >= at_ms
}
