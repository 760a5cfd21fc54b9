//! Aimed faults and snapshots, for live clusters whose disks are audited.
//!
//! Ordinary faults last for seconds, so nearly all requests see a steady state. Races need faults
//! that begin and end within a request's timeout, and that recur while a cart is still in use.
//! These are added to a finished schedule from their own random stream, so other stores and the
//! simulator keep their schedules.

use std::{cmp::Reverse, collections::BTreeSet, ops::RangeInclusive};

use cartwheel_environment::rng::Rng;

use crate::{
    fault::{Connections, Fault, Kill, Link, Nemesis, NodeNumber, Partition, Pause, Shape},
    schedule::{
        Act, Planned, Schedule, ScheduleParams, TimedAct, generate::CALM_END_MS, max_nodes_down,
    },
};

/// The label of the random stream.
const STREAM: u64 = 0x0a13_ed00;
/// The time without short faults before each round of series, in milliseconds. Every fault excuses
/// writes for seconds, so availability could not be judged otherwise.
const REST_MS: u64 = 13_000;
/// The number of faults in a series.
const REPEATS: usize = 5;
/// The number of nodes that a series of kills or pauses hits.
const VICTIMS: usize = 3;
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
/// The mean time between two snapshots, in milliseconds. Reading one takes about 0.5 s of CPU time.
const SNAPSHOT_EVERY_MS: u64 = 2_000;
/// The minimum time between two snapshots, in milliseconds.
const SNAPSHOT_GAP_MS: u64 = 400;
/// The maximum number of snapshots.
const MAX_SNAPSHOTS: u64 = 120;

impl Schedule {
    /// Adds the aimed faults of the nemeses in `params`. None of them loses a disk.
    #[must_use]
    pub fn with_aimed_faults(mut self, params: &ScheduleParams) -> Self {
        let mut rng = Rng::of(self.seed, STREAM);
        if params.nemeses.contains(&Nemesis::PARTITION) && params.fault_for_ms.is_none() {
            self.isolate_before_wipes(&mut rng);
        }
        // Other nemeses need nodes that stay up long enough to finish their work.
        let allows_series = |nemesis| {
            Nemesis::DEFAULT.contains(nemesis)
                || [Nemesis::POWER, Nemesis::MEMBERSHIP, Nemesis::WIPE].contains(nemesis)
        };
        if params.is_long() && params.nemeses.iter().all(allows_series) {
            self.add_rounds(params, &mut rng);
        }
        self.faults.sort_by_key(|planned| planned.at_ms);
        self
    }

    /// Adds rounds of series, with one series for each default nemesis in `params`.
    fn add_rounds(&mut self, params: &ScheduleParams, rng: &mut Rng) {
        let mut nemeses = Nemesis::DEFAULT.to_vec();
        nemeses.retain(|nemesis| params.nemeses.contains(nemesis));
        rng.shuffle(&mut nemeses);

        let mut at_ms = 0;
        while at_ms < self.time_limit_ms {
            at_ms += REST_MS;
            for nemesis in &nemeses {
                let mut nodes = self.members_at(at_ms);
                rng.shuffle(&mut nodes);
                let end_ms = self.add_series(nemesis, &nodes, at_ms, rng);

                // A node with a single peer sends its writes through that one as hints, and the
                // pauses make their handoff race with newer writes.
                if let [others @ .., _peer, node] = &nodes[..]
                    && !others.is_empty()
                    && *nemesis == Nemesis::PAUSE
                    && nemeses.contains(&Nemesis::PARTITION)
                {
                    let fault = cut_off(*node, others, Shape::Bridge, Connections::Reset);
                    self.maybe_add(Planned::new(at_ms, end_ms - at_ms, fault));
                }
                at_ms = end_ms;
            }
        }
    }

    /// Adds quick restarts or brief pauses of the first `nodes` in turn, or a flapping partition.
    /// Returns the time at which the series is over.
    fn add_series(
        &mut self,
        nemesis: &Nemesis,
        nodes: &[NodeNumber],
        mut at_ms: u64,
        rng: &mut Rng,
    ) -> u64 {
        let victims = nodes.iter().copied().take(VICTIMS);
        let (faults, lasts_ms): (Vec<Fault>, _) = if nemesis == Nemesis::PARTITION {
            let shape = Shape::Halves;
            let cut = shape.cut(nodes, rng);
            (vec![Partition { shape, connections: Connections::Reset, cut }.into()], CUT_MS)
        } else if nemesis == Nemesis::KILL {
            (victims.map(|node| Kill { node }.into()).collect(), OUTAGE_MS)
        } else {
            (victims.map(|node| Pause { node }.into()).collect(), OUTAGE_MS)
        };

        for fault in faults.into_iter().cycle().take(REPEATS) {
            let for_ms = rng.between(*lasts_ms.start(), *lasts_ms.end());
            self.maybe_add(Planned::new(at_ms, for_ms, fault));
            at_ms += for_ms + rng.between(*GAP_MS.start(), *GAP_MS.end());
        }
        at_ms
    }

    /// Adds a fault if the budget of down nodes allows it, and ends it before the final calm.
    fn maybe_add(&mut self, mut new: Planned) {
        new.for_ms = new.for_ms.min(self.time_limit_ms.saturating_sub(CALM_END_MS + new.at_ms + 1));
        let overlaps = |other: &&Planned| {
            other.at_ms <= new.at_ms + new.for_ms && new.at_ms <= other.at_ms + other.for_ms
        };
        let others = self.faults.iter().filter(overlaps);
        let down: Vec<_> = others.flat_map(|other| other.fault.cost().down).collect();
        let members = self.members_at(new.at_ms);
        let has_room = down.len() < max_nodes_down(members.len());
        let is_free = |node| has_room && members.contains(node) && !down.contains(&node);
        if new.for_ms > 0
            && new.fault.cost().down.iter().all(is_free)
            && !self.is_obstructed_by(&new)
        {
            self.faults.push(new);
        }
    }

    /// Returns whether a fault would span a quiet point, or could cost a membership change or a
    /// wipe. Those are skipped if their node is down, or an earlier one is too slow.
    fn is_obstructed_by(&self, new: &Planned) -> bool {
        let end_ms = new.at_ms + new.for_ms;
        let quiet = self.quiet_at_ms.iter().copied();
        let last_quiet_ms = quiet.clone().filter(|at_ms| *at_ms < new.at_ms).max().unwrap_or(0);
        let next_quiet_ms = quiet.filter(|at_ms| *at_ms >= new.at_ms).min().unwrap_or(u64::MAX);
        let has_change = |during: RangeInclusive<u64>| {
            let mut faults = self.faults.iter();
            faults.any(|it| it.fault.nemesis().costs_disks && during.contains(&it.at_ms))
        };
        next_quiet_ms <= end_ms
            || (has_change(last_quiet_ms..=end_ms) && has_change(new.at_ms..=next_quiet_ms))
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

            let members = self.members_at(from_ms);
            let fault = cut_off(wipe.node, &members, Shape::Isolate, Connections::Stall);
            self.faults.push(Planned::new(from_ms, at_ms + delay_ms + 1 - from_ms, fault));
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
    /// and after the handoff that follows. Long faults take precedence.
    pub fn snapshots(&self) -> Vec<TimedAct> {
        let count = self.time_limit_ms.div_ceil(SNAPSHOT_EVERY_MS).min(MAX_SNAPSHOTS);
        let mut faults: Vec<_> = self.faults.iter().collect();
        faults.sort_by_key(|planned| Reverse(planned.for_ms));
        let ends = faults.into_iter().map(|planned| planned.at_ms + planned.for_ms);
        let aimed = ends.flat_map(|end_ms| [end_ms, end_ms + HANDOFF_MS]);
        let regular = (1..=count).rev().map(|number| number * self.time_limit_ms / count);

        let mut times = BTreeSet::new();
        for at_ms in aimed.chain(regular).filter(|at_ms| *at_ms <= self.time_limit_ms) {
            let is_apart = times.iter().all(|other| at_ms.abs_diff(*other) >= SNAPSHOT_GAP_MS);
            if is_apart && times.len() < count as usize {
                times.insert(at_ms);
            }
        }
        times.into_iter().map(|at_ms| TimedAct { at_ms, act: Act::Snapshot }).collect()
    }
}

/// Returns the partition that separates `node` from the other `nodes`.
fn cut_off(
    node: NodeNumber,
    nodes: &[NodeNumber],
    shape: Shape,
    connections: Connections,
) -> Fault {
    let others = nodes.iter().copied().filter(|other| *other != node);
    let cut = others.flat_map(|to| [Link { from: node, to }, Link { from: to, to: node }]);
    Partition { shape, connections, cut: cut.collect() }.into()
}
