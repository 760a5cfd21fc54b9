//! Aimed faults and snapshots, for live clusters whose disks are audited.
//!
//! Ordinary faults last for seconds, so nearly all requests see a steady state. Races need faults
//! that begin and end within a request's timeout, and that recur while a cart is still in use.
//! These are added to a finished schedule from their own random stream, so other stores and the
//! simulator keep their schedules.

use std::{collections::BTreeSet, ops::RangeInclusive};

use crate::{
    fault::{Connections, Fault, Kill, Link, Nemesis, NodeNumber, Partition, Pause, Shape},
    rng::Rng,
    schedule::{
        Act, Planned, Schedule, ScheduleParams, TimedAct, generate::CALM_END_MS, max_nodes_down,
    },
};

/// The label of the random stream.
const STREAM: u64 = 0x0a13_ed00;
/// The start of the first series of short faults, in milliseconds.
const FIRST_SERIES_MS: u64 = 9_000;
/// The number of times that a series repeats its fault.
const REPEATS: usize = 5;
/// The time between two faults of a series, in milliseconds. It allows for a handoff.
const GAP_MS: RangeInclusive<u64> = 600..=900;
/// The duration of a short kill or pause, in milliseconds. A fallback is asked after 50 ms.
const OUTAGE_MS: RangeInclusive<u64> = 60..=250;
/// The duration of a short partition, in milliseconds.
const CUT_MS: RangeInclusive<u64> = 300..=700;
/// The probability that a node is isolated before it is wiped.
const ISOLATION_CHANCE: f64 = 0.75;
/// The duration of that isolation, in milliseconds.
const ISOLATION_MS: u64 = 2_000;

/// The time from the end of a fault until its hints have usually been handed off, in milliseconds.
const HANDOFF_MS: u64 = 600;
/// The time between two snapshots, in milliseconds, unless there would be too many.
const SNAPSHOT_GAP_MS: RangeInclusive<u64> = 400..=3_000;
/// The maximum number of snapshots.
const MAX_SNAPSHOTS: usize = 120;

impl Schedule {
    /// Adds the aimed faults of the nemeses in `params`. None of them loses a disk.
    #[must_use]
    pub fn with_aimed_faults(mut self, params: &ScheduleParams) -> Self {
        let mut rng = Rng::of(self.seed, STREAM);
        // Other nemeses need nodes that stay up long enough to finish their work.
        let is_simple = |nemesis| Nemesis::DEFAULT.contains(nemesis) || *nemesis == Nemesis::POWER;
        if params.is_long() && params.nemeses.iter().all(is_simple) {
            self.add_series(params, &mut rng);
        }
        if params.nemeses.contains(&Nemesis::PARTITION) && params.fault_for_ms.is_none() {
            self.isolate_before_wipes(&mut rng);
        }
        self.faults.sort_by_key(|planned| planned.at_ms);
        self
    }

    /// Adds series of one short fault each: a crash loop, brief pauses, or a flapping partition.
    fn add_series(&mut self, params: &ScheduleParams, rng: &mut Rng) {
        let mut nemeses = Nemesis::DEFAULT.to_vec();
        nemeses.retain(|nemesis| params.nemeses.contains(nemesis));
        rng.shuffle(&mut nemeses);

        let mut at_ms = FIRST_SERIES_MS;
        for nemesis in nemeses.into_iter().cycle() {
            let mut nodes = self.members_at(at_ms);
            rng.shuffle(&mut nodes);
            let (faults, lasts_ms): (Vec<Fault>, _) = if nemesis == Nemesis::PARTITION {
                let shape = Shape::Halves;
                let cut = shape.cut(&nodes, rng);
                (vec![Partition { shape, connections: Connections::Reset, cut }.into()], CUT_MS)
            } else if nemesis == Nemesis::KILL {
                (nodes.into_iter().map(|node| Kill { node }.into()).collect(), OUTAGE_MS)
            } else {
                (nodes.into_iter().map(|node| Pause { node }.into()).collect(), OUTAGE_MS)
            };

            // The series stays with its first node, except while another fault has that one down.
            for _ in 0..REPEATS {
                let for_ms = rng.between(*lasts_ms.start(), *lasts_ms.end());
                if at_ms + for_ms + CALM_END_MS >= self.time_limit_ms {
                    return;
                }
                let mut planned = faults.iter().map(|it| Planned::new(at_ms, for_ms, it.clone()));
                self.faults.extend(planned.find(|planned| self.has_room_for(planned)));
                at_ms += for_ms + rng.between(*GAP_MS.start(), *GAP_MS.end());
            }
        }
    }

    /// Returns whether a fault stays within the budget of nodes that are down.
    fn has_room_for(&self, new: &Planned) -> bool {
        let overlaps = |other: &&Planned| {
            other.at_ms <= new.at_ms + new.for_ms && new.at_ms <= other.at_ms + other.for_ms
        };
        let others = self.faults.iter().filter(overlaps);
        let down: Vec<_> = others.flat_map(|other| other.fault.cost().down).collect();
        let is_free = |node| down.len() < max_nodes_down(self.nodes) && !down.contains(&node);
        new.fault.cost().down.iter().all(is_free)
    }

    /// Isolates most nodes just before they are wiped, so that whatever they acknowledge alone is
    /// lost.
    fn isolate_before_wipes(&mut self, rng: &mut Rng) {
        for index in 0..self.faults.len() {
            let Planned { at_ms, for_ms, fault: Fault::Wipe(wipe), .. } = self.faults[index] else {
                continue;
            };
            if !rng.chance(ISOLATION_CHANCE) {
                continue;
            }

            // No fault may span a quiet point, so a wipe that follows one begins later instead.
            let quiet_ms = self.quiet_at_ms.iter().rfind(|quiet_ms| **quiet_ms <= at_ms);
            let from_ms = at_ms.saturating_sub(ISOLATION_MS).max(quiet_ms.map_or(0, |it| it + 1));
            let delay_ms = (from_ms + ISOLATION_MS - at_ms).min(for_ms / 2);
            self.faults[index].at_ms += delay_ms;
            self.faults[index].for_ms -= delay_ms;

            let node = wipe.node;
            let others = self.members_at(from_ms).into_iter().filter(|other| *other != node);
            let cut = others.flat_map(|to| [Link { from: node, to }, Link { from: to, to: node }]);
            let connections = Connections::Stall;
            let fault = Partition { shape: Shape::Isolate, connections, cut: cut.collect() };
            self.faults.push(Planned::new(from_ms, at_ms + delay_ms + 1 - from_ms, fault.into()));
        }
    }

    /// Returns the planned members just before `at_ms`.
    fn members_at(&self, at_ms: u64) -> Vec<NodeNumber> {
        let mut members: Vec<_> = (0..self.nodes).map(NodeNumber).collect();
        for cost in self.faults.iter().filter(|it| it.at_ms < at_ms).map(|it| it.fault.cost()) {
            members.extend(cost.joins);
            members.retain(|member| Some(*member) != cost.leaves);
        }
        members
    }

    /// Returns the snapshots of an audit, in order. Copies are scarcest just before a fault ends,
    /// and after the handoff that follows.
    pub fn snapshots(&self) -> Vec<TimedAct> {
        let ends = self.faults.iter().map(|planned| planned.at_ms + planned.for_ms);
        let handoffs = ends.clone().map(|end_ms| end_ms + HANDOFF_MS);
        let aimed = ends.chain(handoffs).chain([self.time_limit_ms]);
        let regular = (1..=self.time_limit_ms / 1_000).map(|second| second * 1_000);

        let mut times = BTreeSet::new();
        let aimed = aimed.map(|at_ms| (at_ms, *SNAPSHOT_GAP_MS.start()));
        for (at_ms, gap_ms) in aimed.chain(regular.map(|at_ms| (at_ms, SNAPSHOT_GAP_MS.end() / 2)))
        {
            let has_room =
                times.range(at_ms.saturating_sub(gap_ms)..at_ms + gap_ms).next().is_none();
            if has_room && at_ms <= self.time_limit_ms {
                times.insert(at_ms);
            }
        }

        let step = times.len().div_ceil(MAX_SNAPSHOTS);
        times
            .into_iter()
            .step_by(step)
            .map(|at_ms| TimedAct { at_ms, act: Act::Snapshot })
            .collect()
    }
}
