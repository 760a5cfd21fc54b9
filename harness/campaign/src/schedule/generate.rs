//! Schedule generation: asks each [`Nemesis`] in turn for a fault, and chooses the durations.

use std::ops::RangeInclusive;

use cartwheel_environment::rng::Rng;

use crate::{
    fault::{Connections, Kill, Nemesis, Partition, Shape},
    schedule::{
        Planned, Schedule, ScheduleParams, Version, generators, max_nodes_down,
        planner::{Generated, MIN_FAULT_MS, Planner},
    },
};

/// The base label of the planner's random stream. Each retry adds one.
const STREAM: u64 = 0x5c4e_d01e;
/// The fault-free period at the start of a campaign, in milliseconds.
const WARM_UP_MS: u64 = 500;
/// The minimum mean interval between faults when a schedule is regenerated, in milliseconds.
const MIN_INTERVAL_MS: u64 = 1_000;
/// The maximum number of times that a schedule is regenerated because it omits a nemesis. Nemeses
/// that destroy disks compete for a small budget, so including them all takes many attempts.
const MAX_RETRIES: u64 = 60;
/// The shortest time limit that gets [`Profile::Long`], in milliseconds.
const MIN_LONG_SCHEDULE_MS: u64 = 45_000;
/// The part of the time limit that [`Profile::Long`] needs for itself, in milliseconds.
const MIN_LONG_ROOM_MS: u64 = 30_000;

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
pub(super) const CALM_END_MS: u64 = 5_000;

/// The overall form of a schedule.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Profile {
    /// Faults are spread evenly over the time limit.
    Short,
    /// The schedule opens with a long isolation and ends without faults. In between, the durations
    /// of the default nemeses have a long tail, and some kills hit a majority.
    Long,
}

impl ScheduleParams {
    pub(super) fn is_long(&self) -> bool {
        self.time_limit_ms >= MIN_LONG_SCHEDULE_MS && self.fault_for_ms.is_none()
    }

    /// Whether the schedule loses its long faults if other faults take `taken_ms` of its time.
    pub fn lacks_long_faults(&self, taken_ms: u64) -> bool {
        self.is_long() && self.time_limit_ms < taken_ms + MIN_LONG_ROOM_MS
    }
}

impl Schedule {
    /// Generates a schedule deterministically from `seed` and `params`.
    ///
    /// It has long faults if the time limit leaves room for them beside all the nemeses.
    pub fn generate(seed: u64, params: &ScheduleParams) -> Self {
        Self::generate_rest(seed, params, 0)
    }

    /// Like [`Self::generate`], but leaves `taken_ms` of the time limit for [`Self::prepend`].
    pub fn generate_rest(seed: u64, params: &ScheduleParams, taken_ms: u64) -> Self {
        let is_long = params.is_long() && !params.lacks_long_faults(taken_ms);
        let params =
            &ScheduleParams { time_limit_ms: params.time_limit_ms - taken_ms, ..params.clone() };
        if !is_long {
            return Self::with_most_nemeses(seed, Profile::Short, params);
        }
        let long = Self::with_most_nemeses(seed, Profile::Long, params);
        if long.nemeses().len() == params.nemeses.len() {
            return long;
        }
        let short = Self::with_most_nemeses(seed, Profile::Short, params);
        if long.nemeses().len() < short.nemeses().len() { short } else { long }
    }

    /// If the first attempt omits a nemesis, retries with more frequent faults, up to one per
    /// second. Returns the first schedule that includes the most nemeses.
    fn with_most_nemeses(seed: u64, profile: Profile, params: &ScheduleParams) -> Self {
        let mut schedule = Self::draw(seed, 0, profile, params);
        let retries = if params.fault_every_ms / 2 >= MIN_INTERVAL_MS { MAX_RETRIES } else { 0 };
        for draw in 1..=retries {
            if schedule.nemeses().len() == params.nemeses.len() {
                break;
            }
            let fault_every_ms = (params.fault_every_ms >> draw).max(MIN_INTERVAL_MS);
            let params = ScheduleParams { fault_every_ms, ..params.clone() };
            let denser = Self::draw(seed, draw, profile, &params);
            if denser.nemeses().len() > schedule.nemeses().len() {
                schedule = denser;
            }
        }
        schedule
    }

    pub(super) fn draw(seed: u64, draw: u64, profile: Profile, params: &ScheduleParams) -> Self {
        let (faults, quiet_at_ms) = Attempt::new(seed, draw, profile, params).run();
        let ScheduleParams { nodes, zones, time_limit_ms, .. } = *params;
        Self { version: Version, seed, nodes, zones, time_limit_ms, faults, quiet_at_ms }
    }
}

/// One attempt to generate a schedule.
struct Attempt<'a> {
    planner: Planner<'a>,
    profile: Profile,
    /// The nemeses not yet used in the current shuffled cycle.
    bag: Vec<&'static Nemesis>,
}

impl<'a> Attempt<'a> {
    fn new(seed: u64, draw: u64, profile: Profile, params: &'a ScheduleParams) -> Self {
        let end_ms = match profile {
            Profile::Short => params.time_limit_ms,
            Profile::Long => params.time_limit_ms - CALM_END_MS,
        };
        let planner = Planner::new(Rng::of(seed, STREAM + draw), params, end_ms);
        Self { planner, profile, bag: Vec::new() }
    }

    /// Generates all faults and quiet points.
    fn run(mut self) -> (Vec<Planned>, Vec<u64>) {
        let mut every = self.planner.params.fault_every_ms.max(MIN_FAULT_MS);
        let room = self.planner.params.time_limit_ms.saturating_sub(WARM_UP_MS);
        let periods = if self.planner.params.nemeses.is_empty() { 0 } else { room / every };
        let mut start_ms = WARM_UP_MS;
        if self.profile == Profile::Long {
            let opening = self.maybe_plan_zone_loss().or_else(|| self.maybe_plan_isolation());
            start_ms = opening.unwrap_or(WARM_UP_MS);
            // The same number of faults must fit into less time.
            every = every * (self.planner.end_ms - start_ms) / room;
        }

        for period in 0..periods {
            let at_ms = start_ms + period * every + self.planner.rng.below(every / 2);
            if at_ms < self.planner.calm_until_ms {
                continue;
            }
            for _ in 0..self.planner.params.nemeses.len() {
                let Some(nemesis) = self.next_nemesis() else { break };
                if self.maybe_plan_outage(nemesis, at_ms).is_some() {
                    break;
                }
                let planned = self.maybe_plan(nemesis, at_ms);
                // If a default nemesis does not fit the budget, the others rarely do.
                let is_over = planned.is_some() || Nemesis::DEFAULT.contains(&nemesis);
                self.planner.faults.extend(planned);
                if is_over {
                    break;
                }
            }
        }

        self.planner.make_way_for_barriers();
        (self.planner.faults, self.planner.quiet_at_ms)
    }

    /// Opens with a destroyed zone instead of an isolated node, if that nemesis is enabled. No
    /// other fault then excuses a failed write. Returns when other faults may begin.
    fn maybe_plan_zone_loss(&mut self) -> Option<u64> {
        if !self.planner.params.nemeses.contains(&Nemesis::ZONE_DESTROY) {
            return None;
        }
        let Generated { at_ms, fault } =
            generators::draw(Nemesis::ZONE_DESTROY, &mut self.planner, ISOLATION_AT_MS)?;
        let end_ms = at_ms + ISOLATION_ALONE_MS;
        self.planner.note_wipe(&fault.nodes(), end_ms);
        self.planner.faults.push(Planned::new(at_ms, ISOLATION_ALONE_MS, fault));
        Some(end_ms)
    }

    /// Plans the opening isolation, if partitions are enabled. Returns when other faults may begin.
    ///
    /// It comes first because a failover needs a healthy majority, and earlier faults can prevent
    /// one long after they have ended: Redis Sentinel does not act for 30 s after a pause.
    fn maybe_plan_isolation(&mut self) -> Option<u64> {
        if !self.planner.params.nemeses.contains(&Nemesis::PARTITION)
            || self.planner.members.count() < 2
        {
            return None;
        }
        let cut = Shape::Isolate.cut(&self.planner.members.all(), &mut self.planner.rng);
        // A reset would tell the node at once that it is isolated.
        let fault = Partition { shape: Shape::Isolate, connections: Connections::Stall, cut };
        let for_ms = self.uniform(&ISOLATION_MS);
        self.planner.faults.push(Planned::new(ISOLATION_AT_MS, for_ms, fault.into()));
        Some(ISOLATION_AT_MS + ISOLATION_ALONE_MS)
    }

    /// Sometimes uses the turn of `kill` to kill a majority. No fault begins until it restarts.
    fn maybe_plan_outage(&mut self, nemesis: &Nemesis, at_ms: u64) -> Option<()> {
        let is_possible = self.profile == Profile::Long
            && nemesis == Nemesis::KILL
            && at_ms + OUTAGE_MS.end() < self.planner.end_ms;
        if !is_possible || !self.planner.rng.chance(OUTAGE_CHANCE) {
            return None;
        }
        let members = self.planner.members.count();
        // Ends every other fault that keeps a node down.
        self.planner.make_room(max_nodes_down(members), at_ms)?;
        let for_ms = self.uniform(&OUTAGE_MS);
        for node in self.planner.shuffled_members().into_iter().take(members / 2 + 1) {
            self.planner.faults.push(Planned::new(at_ms, for_ms, Kill { node }.into()));
        }
        self.planner.calm_until_ms = at_ms + for_ms + 1;
        Some(())
    }

    /// Returns the next nemesis. Each is used once before any repeats.
    fn next_nemesis(&mut self) -> Option<&'static Nemesis> {
        if self.bag.is_empty() {
            self.bag.clone_from(&self.planner.params.nemeses);
            self.planner.rng.shuffle(&mut self.bag);
        }
        self.bag.pop()
    }

    fn maybe_plan(&mut self, nemesis: &Nemesis, at_ms: u64) -> Option<Planned> {
        let fixed_ms = self.planner.params.fault_for_ms.filter(|_| !nemesis.costs_disks);
        if at_ms + 1 + fixed_ms.unwrap_or(MIN_FAULT_MS) > self.planner.end_ms {
            return None;
        }
        // Long partitions would otherwise pile up until every link is cut.
        if fixed_ms.is_some() && self.planner.has_active_fault(nemesis, at_ms) {
            return None;
        }
        let Generated { at_ms, fault } = generators::draw(nemesis, &mut self.planner, at_ms)?;
        let left = self.planner.end_ms.saturating_sub(at_ms + 1);
        let mut for_ms = fixed_ms.unwrap_or_else(|| self.duration_ms(nemesis)).min(left);
        if nemesis == Nemesis::ZONE_DESTROY || nemesis == Nemesis::WAIT {
            // Leave time for the replacement to run under load.
            for_ms = for_ms.min(MIN_FAULT_MS.max(left / 2));
            self.planner.note_wipe(&fault.nodes(), at_ms + for_ms);
        }
        (for_ms >= MIN_FAULT_MS).then(|| Planned::new(at_ms, for_ms, fault))
    }

    /// Draws the duration of a fault.
    fn duration_ms(&mut self, nemesis: &Nemesis) -> u64 {
        let usual_ms = self.uniform(&nemesis.lasts_ms);
        if self.profile == Profile::Short || !Nemesis::DEFAULT.contains(&nemesis) {
            return usual_ms;
        }
        let doublings =
            (0..MAX_DOUBLINGS).take_while(|_| self.planner.rng.chance(DOUBLING_CHANCE)).count();
        usual_ms << doublings
    }

    fn uniform(&mut self, range: &RangeInclusive<u64>) -> u64 {
        self.planner.rng.between(*range.start(), *range.end())
    }
}
