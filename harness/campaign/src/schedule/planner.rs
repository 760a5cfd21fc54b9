//! The planner: generates a schedule from a seed within the fault budget.
//!
//! The planner asks each [`Nemesis`] in turn for a fault, and manages the shared resources: healthy
//! nodes, and the budgets of down nodes and lost disks.

use std::ops::RangeInclusive;

use crate::{
    fault::{Change, Connections, Fault, Kill, Nemesis, NodeNumber, Partition, Shape, ZoneNumber},
    rng::Rng,
    schedule::{MIN_MEMBERS, Planned, ScheduleParams, max_nodes_down, members::PlannedMembers},
};

/// The base label of the planner's random stream. Each retry adds one.
const STREAM: u64 = 0x5c4e_d01e;
/// The fault-free period at the start of a campaign, in milliseconds.
const WARM_UP_MS: u64 = 500;
/// The shortest fault worth planning, in milliseconds.
const MIN_FAULT_MS: u64 = 100;
/// The minimum interval between quiet points, in milliseconds, so that faults can accumulate.
const QUIET_EVERY_MS: u64 = 12_000;
/// The minimum time from a disk loss to a quiet point, in milliseconds, so that recovery runs under
/// load and further faults.
const LOSS_FOR_MS: u64 = 7_000;
/// The fault-free period after a quiet point, in milliseconds.
const RESUME_MS: u64 = 200;

/// The start of the opening isolation, in milliseconds.
const ISOLATION_AT_MS: u64 = 2_000;
/// The duration of the opening isolation, in milliseconds.
const ISOLATION_MS: RangeInclusive<u64> = 16_000..=22_000;
/// How long the opening isolation is the only fault, in milliseconds. This exceeds the timeout of
/// common failure detectors, including ours.
const ISOLATION_ALONE_MS: u64 = 12_000;
/// The probability that a duration doubles, and that it then doubles again.
const DOUBLING_CHANCE: f64 = 0.2;
/// The maximum number of times that a duration doubles.
const MAX_DOUBLINGS: usize = 3;
/// The probability that a kill hits a majority.
const OUTAGE_CHANCE: f64 = 0.1;
/// How long a majority stays down, in milliseconds.
const OUTAGE_MS: RangeInclusive<u64> = 2_000..=5_000;
/// The fault-free period at the end of a long schedule, in milliseconds.
const CALM_END_MS: u64 = 5_000;

/// The overall form of a schedule.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Profile {
    /// Faults are spread evenly over the time limit.
    Short,
    /// The schedule opens with a long isolation and ends without faults. In between, the durations
    /// of the default nemeses have a long tail, and some kills hit a majority.
    Long,
}

/// The state of schedule generation.
pub(crate) struct Planner<'a> {
    pub(crate) rng: Rng,
    pub(crate) params: &'a ScheduleParams,
    pub(crate) members: PlannedMembers,
    profile: Profile,
    /// All faults end before this moment.
    end_ms: u64,
    /// The nemeses not yet used in the current shuffled cycle.
    bag: Vec<&'static Nemesis>,
    /// The kinds of membership change not yet used in the current cycle.
    pub(crate) changes: Vec<Change>,
    faults: Vec<Planned>,
    quiet_at_ms: Vec<u64>,
    /// Disks lost since the last quiet point.
    lost: usize,
    lost_at_ms: u64,
    /// The nemesis that caused the last disk loss. A different one must cause the next.
    last_to_lose: Option<&'static Nemesis>,
    /// No fault begins before this moment.
    calm_until_ms: u64,
}

/// A generated fault whose duration is not chosen yet.
#[derive(Debug)]
pub(crate) struct Generated {
    /// The start time, which may have been postponed past a quiet point.
    at_ms: u64,
    fault: Fault,
}

impl Generated {
    pub(crate) fn new(at_ms: u64, fault: impl Into<Fault>) -> Self {
        Self { at_ms, fault: fault.into() }
    }
}

impl<'a> Planner<'a> {
    pub(super) fn new(seed: u64, draw: u64, profile: Profile, params: &'a ScheduleParams) -> Self {
        let end_ms = match profile {
            Profile::Short => params.time_limit_ms,
            Profile::Long => params.time_limit_ms - CALM_END_MS,
        };
        Self {
            rng: Rng::of(seed, STREAM + draw),
            params,
            members: PlannedMembers::new(params.nodes, params.zones),
            profile,
            end_ms,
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

    /// Generates all faults and quiet points.
    pub(super) fn run(mut self) -> (Vec<Planned>, Vec<u64>) {
        let mut every = self.params.fault_every_ms.max(MIN_FAULT_MS);
        let room = self.params.time_limit_ms.saturating_sub(WARM_UP_MS);
        let periods = if self.params.nemeses.is_empty() { 0 } else { room / every };
        let mut start_ms = WARM_UP_MS;
        if self.profile == Profile::Long {
            let opening = self.maybe_plan_zone_loss().or_else(|| self.maybe_plan_isolation());
            start_ms = opening.unwrap_or(WARM_UP_MS);
            // The same number of faults must fit into less time.
            every = every * (self.end_ms - start_ms) / room;
        }
        for period in 0..periods {
            let at_ms = start_ms + period * every + self.rng.below(every / 2);
            if at_ms < self.calm_until_ms {
                continue;
            }
            for _ in 0..self.params.nemeses.len() {
                let Some(nemesis) = self.next_nemesis() else { break };
                if self.maybe_plan_outage(nemesis, at_ms).is_some() {
                    break;
                }
                let planned = self.maybe_plan(nemesis, at_ms);
                // If a default nemesis does not fit the budget, the others rarely do.
                let is_over = planned.is_some() || Nemesis::DEFAULT.contains(&nemesis);
                self.faults.extend(planned);
                if is_over {
                    break;
                }
            }
        }
        (self.faults, self.quiet_at_ms)
    }

    /// Opens with a destroyed zone instead of an isolated node, if that nemesis is enabled. No
    /// other fault then excuses a failed write. Returns when other faults may begin.
    fn maybe_plan_zone_loss(&mut self) -> Option<u64> {
        if !self.params.nemeses.contains(&Nemesis::ZONE_DESTROY) {
            return None;
        }
        let Generated { at_ms, fault } = (Nemesis::ZONE_DESTROY.draw)(self, ISOLATION_AT_MS)?;
        let end_ms = at_ms + ISOLATION_ALONE_MS;
        self.note_wipe(&fault.nodes(), end_ms);
        self.faults.push(Planned::new(at_ms, ISOLATION_ALONE_MS, fault));
        Some(end_ms)
    }

    /// Records when a destroyed zone loses its disks, which is at the end of the fault.
    fn note_wipe(&mut self, nodes: &[NodeNumber], at_ms: u64) {
        self.lost_at_ms = at_ms;
        nodes.iter().for_each(|node| self.members.unsettle(*node, at_ms));
    }

    /// Plans the opening isolation, if partitions are enabled. Returns when other faults may begin.
    ///
    /// It comes first because a failover needs a healthy majority, and earlier faults can prevent
    /// one long after they have ended: Redis Sentinel does not act for 30 s after a pause.
    fn maybe_plan_isolation(&mut self) -> Option<u64> {
        if !self.params.nemeses.contains(&Nemesis::PARTITION) || self.members.count() < 2 {
            return None;
        }
        let cut = Shape::Isolate.cut(&self.members.all(), &mut self.rng);
        // A reset would tell the node at once that it is isolated.
        let fault = Partition { shape: Shape::Isolate, connections: Connections::Stall, cut };
        let for_ms = self.uniform(&ISOLATION_MS);
        self.faults.push(Planned::new(ISOLATION_AT_MS, for_ms, fault.into()));
        Some(ISOLATION_AT_MS + ISOLATION_ALONE_MS)
    }

    /// Sometimes uses the turn of `kill` to kill a majority. No fault begins until it restarts.
    fn maybe_plan_outage(&mut self, nemesis: &Nemesis, at_ms: u64) -> Option<()> {
        let is_possible = self.profile == Profile::Long
            && nemesis == Nemesis::KILL
            && at_ms + OUTAGE_MS.end() < self.end_ms;
        if !is_possible || !self.rng.chance(OUTAGE_CHANCE) {
            return None;
        }
        let members = self.members.count();
        // Ends every other fault that keeps a node down.
        self.make_room(max_nodes_down(members), at_ms)?;
        let for_ms = self.uniform(&OUTAGE_MS);
        for node in self.shuffled_members().into_iter().take(members / 2 + 1) {
            self.faults.push(Planned::new(at_ms, for_ms, Kill { node }.into()));
        }
        self.calm_until_ms = at_ms + for_ms + 1;
        Some(())
    }

    /// Returns the next nemesis. Each is used once before any repeats.
    fn next_nemesis(&mut self) -> Option<&'static Nemesis> {
        if self.bag.is_empty() {
            self.bag.clone_from(&self.params.nemeses);
            self.rng.shuffle(&mut self.bag);
        }
        self.bag.pop()
    }

    fn maybe_plan(&mut self, nemesis: &Nemesis, at_ms: u64) -> Option<Planned> {
        let fixed_ms = self.params.fault_for_ms.filter(|_| !nemesis.costs_disks);
        if at_ms + 1 + fixed_ms.unwrap_or(MIN_FAULT_MS) > self.end_ms {
            return None;
        }
        // Long partitions would otherwise pile up until every link is cut.
        if fixed_ms.is_some() && self.has_active_fault(nemesis, at_ms) {
            return None;
        }
        let Generated { at_ms, fault } = (nemesis.draw)(self, at_ms)?;
        let left = self.end_ms.saturating_sub(at_ms + 1);
        let mut for_ms = fixed_ms.unwrap_or_else(|| self.duration_ms(nemesis)).min(left);
        if nemesis == Nemesis::ZONE_DESTROY {
            // Leave time for the replacement to run under load.
            for_ms = for_ms.min(MIN_FAULT_MS.max(left / 2));
            self.note_wipe(&fault.nodes(), at_ms + for_ms);
        }
        (for_ms >= MIN_FAULT_MS).then(|| Planned::new(at_ms, for_ms, fault))
    }

    /// Draws the duration of a fault.
    fn duration_ms(&mut self, nemesis: &Nemesis) -> u64 {
        let usual_ms = self.uniform(&nemesis.lasts_ms);
        if self.profile == Profile::Short || !Nemesis::DEFAULT.contains(&nemesis) {
            return usual_ms;
        }
        let doublings = (0..MAX_DOUBLINGS).take_while(|_| self.rng.chance(DOUBLING_CHANCE)).count();
        usual_ms << doublings
    }

    fn uniform(&mut self, range: &RangeInclusive<u64>) -> u64 {
        self.rng.between(*range.start(), *range.end())
    }

    /// Returns the faults that are active at `at_ms` or end exactly then.
    pub(crate) fn active(&self, at_ms: u64) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |planned| is_active(planned, at_ms)).map(|p| &p.fault)
    }

    /// Returns the faults planned so far, in order. The durations of ended faults are final.
    pub(crate) fn faults(&self) -> &[Planned] {
        &self.faults
    }

    /// The last fault of this nemesis.
    pub(crate) fn last_of(&self, nemesis: &Nemesis) -> Option<&Fault> {
        let mut faults = self.faults.iter().rev().map(|planned| &planned.fault);
        faults.find(|fault| fault.nemesis() == nemesis)
    }

    /// Whether a fault of this nemesis is active.
    pub(crate) fn has_active_fault(&self, nemesis: &Nemesis, at_ms: u64) -> bool {
        self.active(at_ms).any(|fault| fault.nemesis() == nemesis)
    }

    /// All members in a random order.
    pub(crate) fn shuffled_members(&mut self) -> Vec<NodeNumber> {
        let mut nodes = self.members.all();
        self.rng.shuffle(&mut nodes);
        nodes
    }

    /// Picks a node that is neither down nor paused. If the budget of down nodes is used up, ends
    /// the oldest such fault early.
    pub(crate) fn pick_node(&mut self, at_ms: u64) -> Option<NodeNumber> {
        self.make_room(1, at_ms)?;
        let free = self.free(self.members.all(), at_ms);
        self.rng.pick(&free).copied()
    }

    /// Picks a settled member of one of the largest zones that is neither down nor paused.
    pub(crate) fn pick_member(&mut self, at_ms: u64) -> Option<NodeNumber> {
        let settled = self.members.in_fullest_zones(self.members.settled(at_ms));
        let free = self.free(settled, at_ms);
        self.rng.pick(&free).copied()
    }

    /// Picks a zone whose nodes are all up and may all go down within the budget. It is never the
    /// only zone.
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

    /// Frees the budget for `more` nodes to go down, by ending older faults early unless their
    /// duration is fixed.
    pub(crate) fn make_room(&mut self, more: usize, at_ms: u64) -> Option<()> {
        self.make_room_among(self.members.count(), more, at_ms)
    }

    /// Like [`Self::make_room`], for a cluster of `members` nodes.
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
            if self.params.fault_for_ms.is_some() {
                return None;
            }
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

    /// Picks a member to lose its disk, and the earliest time that the budget allows.
    pub(crate) fn pick_disk(
        &mut self,
        nemesis: &'static Nemesis,
        at_ms: u64,
    ) -> Option<(NodeNumber, u64)> {
        let node = self.pick_member(at_ms)?;
        self.make_room(1, at_ms)?;
        Some((node, self.spend_disk(nemesis, at_ms)?))
    }

    /// Charges one disk to the budget, first inserting a quiet point to reset it if necessary.
    /// Returns the time at which the disk may be lost.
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
        // Leave time for some load after the last loss.
        if at_ms + MIN_FAULT_MS >= self.end_ms {
            return None;
        }
        self.lost += 1;
        self.lost_at_ms = at_ms;
        self.last_to_lose = Some(nemesis);
        Some(at_ms)
    }

    /// Plans a quiet point and ends all active faults by then. Returns the time at which faults may
    /// resume, or `None` if it is too early or too late for a quiet point.
    fn maybe_quiet_point(&mut self, at_ms: u64) -> Option<u64> {
        let last = self.quiet_at_ms.last().copied().unwrap_or(0);
        let earliest = (last + QUIET_EVERY_MS).max(self.lost_at_ms + LOSS_FOR_MS);
        let begun = self.faults.last().map_or(0, |planned| planned.at_ms + MIN_FAULT_MS);
        let quiet_ms = at_ms.max(begun);
        let after_ms = quiet_ms + RESUME_MS;
        if at_ms < earliest || after_ms + MIN_FAULT_MS >= self.end_ms {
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

/// Whether a fault is active at `at_ms` or ends exactly then.
fn is_active(planned: &Planned, at_ms: u64) -> bool {
    planned.at_ms + planned.for_ms >= at_ms
}
