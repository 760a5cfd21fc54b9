//! Fault schedules: generated from a seed before the campaign starts, saved as JSON and replayable.
//!
//! Each planned fault includes its duration, so a schedule stays valid when shrinking removes
//! faults. Every schedule stays within the *fault budget*: fewer than half of the nodes are down or
//! paused at once, at most W − 1 disks are lost between two quiet points, at least three members
//! remain, and all faults end before the time limit. At a *quiet point* no fault is active, clients
//! pause, and the campaign's clock stops until the replicas have converged. The budget has one
//! exception: all nodes may lose power together.

mod members;
mod planner;
mod single;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub(crate) use planner::{Drawn, Planner};

use crate::fault::{Fault, NEMESES, Nemesis, NodeNumber};

/// The fewest members that a cluster is left with: as many as a key has owners.
pub const MIN_MEMBERS: usize = 3;

/// The parameters from which a schedule is generated, and against which it is checked.
#[derive(Clone, Debug)]
pub struct ScheduleParams {
    /// The number of nodes at the beginning.
    pub nodes: usize,
    /// The number of zones to which they are dealt out in turn.
    pub zones: usize,
    /// How long clients work, in milliseconds.
    pub time_limit_ms: u64,
    /// The nemeses that draw faults.
    pub nemeses: Vec<&'static Nemesis>,
    /// The mean time from one fault's beginning to the next one's, in milliseconds.
    pub fault_every_ms: u64,
    /// How many disks (or zones) may be lost between two quiet points: w − 1.
    pub may_lose: usize,
}

/// The shortest mean time between faults that a schedule takes by itself, in milliseconds.
const DENSEST_MS: u64 = 1_000;
/// How often a schedule is redrawn if it leaves out a nemesis. Those that destroy disks compete for
/// a few turns, so a campaign with all of them needs many draws.
const MAX_DRAWS: u64 = 60;

/// Faults in the order of their beginning.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The seed that it was drawn from.
    pub seed: u64,
    /// The number of nodes at the beginning.
    pub nodes: usize,
    /// The number of zones.
    #[serde(default = "one")]
    pub zones: usize,
    /// The time within which all faults lie, in milliseconds.
    pub time_limit_ms: u64,
    /// The faults.
    pub faults: Vec<Planned>,
    /// The quiet points, in milliseconds since the clients began.
    #[serde(default)]
    pub quiet_at_ms: Vec<u64>,
}

fn one() -> usize {
    1
}

/// One fault with its time.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Planned {
    /// When it begins, in milliseconds since the clients began.
    pub at_ms: u64,
    /// Its length, in milliseconds.
    pub for_ms: u64,
    /// The fault.
    pub fault: Fault,
}

/// An act of the nemesis at its time.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct TimedAct {
    /// When it happens, in milliseconds since the clients began.
    pub at_ms: u64,
    /// The act.
    pub act: Act,
}

/// An act of the nemesis. Acts of one moment happen in this order.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Act {
    /// End the fault with this index in [`Schedule::faults`].
    End(usize),
    /// Wait until the cluster is quiet.
    Quiet,
    /// Begin the fault with this index.
    Begin(usize),
}

/// Why a schedule does not fit a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// It was drawn for a cluster of another shape.
    #[error("it is for {for_nodes} nodes in {for_zones} zones, not for {nodes} in {zones}")]
    OtherCluster {
        /// The number of nodes that it was drawn for.
        for_nodes: usize,
        /// The number of zones that it was drawn for.
        for_zones: usize,
        /// The number of nodes that there are.
        nodes: usize,
        /// The number of zones that there are.
        zones: usize,
    },
    /// It names a node that the cluster does not have.
    #[error("fault {number} names {node}, and there are {nodes} nodes")]
    NoSuchNode {
        /// The fault's number, from 1.
        number: usize,
        /// The node.
        node: NodeNumber,
        /// The number of nodes that there are.
        nodes: usize,
    },
    /// It makes a fresh node of one that is or was there.
    #[error("fault {number} makes a fresh node of {node}, which is or was there")]
    NotFresh {
        /// The fault's number, from 1.
        number: usize,
        /// The node.
        node: NodeNumber,
    },
    /// A fault ends after the time limit.
    #[error("fault {number} ends at {end_ms} ms, after the time limit of {limit_ms} ms")]
    TooLate {
        /// The fault's number, from 1.
        number: usize,
        /// When it ends.
        end_ms: u64,
        /// The time limit.
        limit_ms: u64,
    },
    /// More disks are lost than the promise allows.
    #[error(
        "fault {number} is number {lost} to lose a disk since the last quiet point, \
         and {may_lose} may"
    )]
    TooManyLost {
        /// The fault's number, from 1.
        number: usize,
        /// The number of disks that are lost with it.
        lost: usize,
        /// The number that may be lost.
        may_lose: usize,
    },
    /// Too few members are left.
    #[error("fault {number} leaves {left} members; the fewest are {MIN_MEMBERS}")]
    TooFewMembers {
        /// The fault's number, from 1.
        number: usize,
        /// The number of members that are left.
        left: usize,
    },
    /// A fault is active at a quiet point.
    #[error("fault {number} is active at the quiet point at {at_ms} ms")]
    NotQuiet {
        /// The fault's number, from 1.
        number: usize,
        /// The quiet point.
        at_ms: u64,
    },
}

impl Schedule {
    /// Draws the schedule of a seed: the same for the same parameters, everywhere and always.
    ///
    /// Every nemesis is to act. Where the first draw leaves one out, others follow in which faults
    /// come faster, at most one a second; the first with most nemeses is taken.
    pub fn generate(seed: u64, params: &ScheduleParams) -> Self {
        let mut schedule = Self::draw(seed, 0, params);
        let draws = if params.fault_every_ms / 2 >= DENSEST_MS { MAX_DRAWS } else { 0 };
        for draw in 1..=draws {
            if schedule.nemeses().len() == params.nemeses.len() {
                break;
            }
            let fault_every_ms = (params.fault_every_ms >> draw).max(DENSEST_MS);
            let denser =
                Self::draw(seed, draw, &ScheduleParams { fault_every_ms, ..params.clone() });
            if denser.nemeses().len() > schedule.nemeses().len() {
                schedule = denser;
            }
        }
        schedule
    }

    fn draw(seed: u64, draw: u64, params: &ScheduleParams) -> Self {
        let (faults, quiet_at_ms) = Planner::new(seed, draw, params).run();
        let ScheduleParams { nodes, zones, time_limit_ms, .. } = *params;
        Self { seed, nodes, zones, time_limit_ms, faults, quiet_at_ms }
    }

    /// Checks that the schedule fits a cluster, its time limit and its budget of lost disks.
    ///
    /// # Errors
    /// The first fault that does not fit, and why.
    pub fn check(&self, params: &ScheduleParams) -> Result<(), ScheduleError> {
        let ScheduleParams { nodes, zones, time_limit_ms, may_lose, .. } = *params;
        if (self.nodes, self.zones) != (nodes, zones) {
            let for_nodes = self.nodes;
            let for_zones = self.zones;
            return Err(ScheduleError::OtherCluster { for_nodes, for_zones, nodes, zones });
        }
        let mut known: BTreeSet<_> = (0..nodes).map(NodeNumber).collect();
        let mut members = nodes;
        let mut lost = 0;
        for timed in self.acts() {
            let index = match timed.act {
                Act::End(_) => continue,
                Act::Quiet => {
                    lost = 0;
                    self.check_quiet(timed.at_ms)?;
                    continue;
                }
                Act::Begin(index) => index,
            };
            let number = index + 1;
            let planned = &self.faults[index];
            let fault = &planned.fault;
            let cost = planned.fault.cost();
            if let Some(node) = fault.nodes().into_iter().find(|node| !known.contains(node)) {
                return Err(ScheduleError::NoSuchNode { number, node, nodes: known.len() });
            }
            if let Some(node) = cost.joins {
                if !known.insert(node) {
                    return Err(ScheduleError::NotFresh { number, node });
                }
                members += 1;
            }
            members -= usize::from(cost.leaves.is_some());
            let shrinks = cost.leaves.is_some() && cost.joins.is_none();
            if shrinks && members < MIN_MEMBERS {
                return Err(ScheduleError::TooFewMembers { number, left: members });
            }
            lost += cost.disks;
            if cost.disks > 0 && lost > may_lose {
                return Err(ScheduleError::TooManyLost { number, lost, may_lose });
            }
            let end_ms = planned.at_ms.saturating_add(planned.for_ms);
            if end_ms > time_limit_ms {
                return Err(ScheduleError::TooLate { number, end_ms, limit_ms: time_limit_ms });
            }
        }
        Ok(())
    }

    fn check_quiet(&self, at_ms: u64) -> Result<(), ScheduleError> {
        let is_active =
            |planned: &Planned| planned.at_ms < at_ms && at_ms < planned.at_ms + planned.for_ms;
        match self.faults.iter().position(is_active) {
            Some(index) => Err(ScheduleError::NotQuiet { number: index + 1, at_ms }),
            None => Ok(()),
        }
    }

    /// All acts of the nemesis, in the order of time.
    pub fn acts(&self) -> Vec<TimedAct> {
        let faults = self.faults.iter().enumerate().flat_map(|(index, planned)| {
            let begin = planned.at_ms;
            let end = planned.at_ms.saturating_add(planned.for_ms);
            [(begin, Act::Begin(index)), (end, Act::End(index))]
        });
        let quiet = self.quiet_at_ms.iter().map(|at_ms| (*at_ms, Act::Quiet));
        let mut acts: Vec<_> =
            faults.chain(quiet).map(|(at_ms, act)| TimedAct { at_ms, act }).collect();
        acts.sort_unstable();
        acts
    }

    /// The nemeses of its faults, in the order of the table.
    pub fn nemeses(&self) -> Vec<&'static Nemesis> {
        let counts = self.counts();
        NEMESES.iter().copied().filter(|nemesis| counts.contains_key(nemesis.name)).collect()
    }

    /// How many faults of each nemesis are planned, by its name.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        for planned in &self.faults {
            *counts.entry(planned.fault.nemesis().name).or_default() += 1;
        }
        counts
    }
}

/// How many nodes may be down or paused at one moment: fewer than half, or the only ones there are.
pub fn max_nodes_down(nodes: usize) -> usize {
    (nodes.saturating_sub(1) / 2).max(1)
}
