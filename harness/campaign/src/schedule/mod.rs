//! Fault schedules: generated from a seed before the campaign starts, saved as JSON and replayable.
//!
//! Each planned fault includes its duration, so a schedule stays valid when shrinking removes
//! faults. Every schedule stays within the *fault budget*: fewer than half of the nodes are down or
//! paused at once, at most W − 1 disks are lost between two quiet points, at least three members
//! remain, and all faults end before the time limit. At a *quiet point* no fault is active, clients
//! pause, and the campaign's clock stops until the replicas have converged. The budget has two
//! exceptions, which lose no durable write: all nodes may lose power together, and a long schedule
//! may kill a majority. A [`Wait`] counts as one lost disk.

mod aim;
mod file;
mod generate;
mod generators;
mod leader;
mod members;
mod planner;
mod single;
mod standard;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::fault::{Fault, Nemesis, NodeNumber, Wait};
pub use file::{Version, check_version};

/// The minimum cluster size that a schedule leaves: the default replication factor.
pub const MIN_MEMBERS: usize = 3;

/// The parameters from which a schedule is generated, and against which it is checked.
#[derive(Clone, Debug)]
pub struct ScheduleParams {
    /// The number of nodes at the beginning.
    pub nodes: usize,
    /// The number of zones, to which nodes are assigned round-robin.
    pub zones: usize,
    /// The duration of the workload, in milliseconds.
    pub time_limit_ms: u64,
    /// The enabled nemeses.
    pub nemeses: Vec<&'static Nemesis>,
    /// The mean interval between fault starts, in milliseconds.
    pub fault_every_ms: u64,
    /// The duration of every fault whose nemesis costs no disks, in milliseconds. With `None`,
    /// durations are random.
    pub fault_for_ms: Option<u64>,
    /// How many disks (or zones) may be lost between two quiet points: w − 1.
    pub may_lose: usize,
    /// Whether quiet points may be planned. Without them, the budget of lost disks is not renewed.
    pub has_quiet_points: bool,
    /// The number of members below which no generated fault shrinks the cluster: at least N, and at
    /// least [`MIN_MEMBERS`].
    pub min_members: usize,
}

impl Default for ScheduleParams {
    /// Returns the parameters of a default campaign.
    fn default() -> Self {
        Self {
            nodes: 5,
            zones: 1,
            time_limit_ms: 60_000,
            nemeses: Nemesis::DEFAULT.to_vec(),
            fault_every_ms: 3_000,
            fault_for_ms: None,
            may_lose: 1,
            has_quiet_points: true,
            min_members: MIN_MEMBERS,
        }
    }
}

/// A list of faults, ordered by start time.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// The version of the format.
    #[serde(default)]
    pub version: Version,
    /// The seed from which the schedule was generated.
    pub seed: u64,
    /// The number of nodes at the beginning.
    pub nodes: usize,
    /// The number of zones.
    #[serde(default = "one")]
    pub zones: usize,
    /// The time by which all faults end, in milliseconds.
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

/// A fault with its start time and duration.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Planned {
    /// The start time, in milliseconds since the workload started.
    pub at_ms: u64,
    /// The duration, in milliseconds. 0 acts as 1.
    pub for_ms: u64,
    /// The fault.
    pub fault: Fault,
    /// Whether the fault is [moved](Fault::aimed_at) to the node that leads when it begins. It
    /// stays as planned if the store has no leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_leader: bool,
}

impl Planned {
    /// Plans a fault on the nodes that it names.
    pub fn new(at_ms: u64, for_ms: u64, fault: Fault) -> Self {
        Self { at_ms, for_ms, fault, at_leader: false }
    }
}

/// A scheduled nemesis action.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct TimedAct {
    /// The time, in milliseconds since the workload started.
    pub at_ms: u64,
    /// The action to perform.
    pub act: Act,
}

/// A nemesis action. Simultaneous actions run in the order of these variants.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Act {
    /// Take a snapshot for the [audit](crate::audit).
    Snapshot,
    /// End the fault with this index in [`Schedule::faults`].
    End(usize),
    /// Wait until the cluster is quiet.
    Quiet,
    /// Begin the fault with this index.
    Begin(usize),
}

/// The reason why a schedule is invalid for a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// The schedule was generated for a different number of nodes or zones.
    #[error("it is for {for_nodes} nodes in {for_zones} zones, not for {nodes} in {zones}")]
    OtherCluster {
        /// The schedule's number of nodes.
        for_nodes: usize,
        /// The schedule's number of zones.
        for_zones: usize,
        /// The cluster's number of nodes.
        nodes: usize,
        /// The cluster's number of zones.
        zones: usize,
    },
    /// A fault refers to a node that does not exist.
    #[error("fault {number} names {node}, and there are {nodes} nodes")]
    NoSuchNode {
        /// The fault's number, from 1.
        number: usize,
        /// The node.
        node: NodeNumber,
        /// The cluster's number of nodes.
        nodes: usize,
    },
    /// A fault adds a node whose number has already been used.
    #[error("fault {number} adds {node}, but that name has already been used")]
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
        /// The fault's end time.
        end_ms: u64,
        /// The time limit.
        limit_ms: u64,
    },
    /// More disks are lost than the fault budget allows.
    #[error(
        "fault {number} brings the disks lost since the last pause for convergence \
         (`quiet_at_ms`) to {lost}; the maximum is {may_lose}"
    )]
    TooManyLost {
        /// The fault's number, from 1.
        number: usize,
        /// The number of disks lost since the last quiet point, including this fault's.
        lost: usize,
        /// The maximum number of lost disks.
        may_lose: usize,
    },
    /// Too few members are left.
    #[error("fault {number} leaves {left} members; the minimum is {MIN_MEMBERS}")]
    TooFewMembers {
        /// The fault's number, from 1.
        number: usize,
        /// The number of members that are left.
        left: usize,
    },
    /// A fault cannot be moved to the leader.
    #[error("fault {number} has `at_leader`, which only kill, pause, partition and wipe support")]
    CannotAim {
        /// The fault's number, from 1.
        number: usize,
    },
    /// A `wait` names one node twice.
    #[error("fault {number} must name two different nodes")]
    SameNode {
        /// The fault's number, from 1.
        number: usize,
    },
    /// A fault is active at a quiet point.
    #[error("fault {number} is active at {at_ms} ms, a pause for convergence (`quiet_at_ms`)")]
    NotQuiet {
        /// The fault's number, from 1.
        number: usize,
        /// The quiet point.
        at_ms: u64,
    },
}

impl Schedule {
    /// Returns a schedule of these faults in one zone, without quiet points. Its seed is 1.
    pub fn of(nodes: usize, time_limit_ms: u64, faults: Vec<Planned>) -> Self {
        let quiet_at_ms = Vec::new();
        Self { version: Version, seed: 1, nodes, zones: 1, time_limit_ms, faults, quiet_at_ms }
    }

    /// Checks that the schedule fits a cluster, its time limit and its budget of lost disks.
    ///
    /// # Errors
    /// Returns the first constraint that the schedule violates.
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
                Act::Snapshot | Act::End(_) => continue,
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
            if planned.at_leader && !fault.can_aim() {
                return Err(ScheduleError::CannotAim { number });
            }
            if matches!(fault, Fault::Wait(Wait { nodes: [one, other], .. }) if one == other) {
                return Err(ScheduleError::SameNode { number });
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

    /// Delays all faults and quiet points by `for_ms`, and puts `faults` into that time.
    pub fn prepend(&mut self, faults: Vec<Planned>, for_ms: u64) {
        let starts = self.faults.iter_mut().map(|planned| &mut planned.at_ms);
        starts.chain(&mut self.quiet_at_ms).for_each(|at_ms| *at_ms += for_ms);
        self.time_limit_ms += for_ms;
        self.faults.splice(0..0, faults);
    }

    /// Returns all nemesis actions in time order.
    pub fn acts(&self) -> Vec<TimedAct> {
        let faults = self.faults.iter().enumerate().flat_map(|(index, planned)| {
            let begin = planned.at_ms;
            // An end sorts before a simultaneous beginning, so it must come later than its own.
            let end = planned.at_ms.saturating_add(planned.for_ms.max(1));
            [(begin, Act::Begin(index)), (end, Act::End(index))]
        });
        let quiet = self.quiet_at_ms.iter().map(|at_ms| (*at_ms, Act::Quiet));
        let mut acts: Vec<_> =
            faults.chain(quiet).map(|(at_ms, act)| TimedAct { at_ms, act }).collect();
        acts.sort_unstable();
        acts
    }

    /// Returns the most disks that are lost between two quiet points.
    pub fn max_lost_disks(&self) -> usize {
        let disks = |timed: &TimedAct| match timed.act {
            Act::Begin(index) => self.faults[index].fault.cost().disks,
            Act::Snapshot | Act::End(_) | Act::Quiet => 0,
        };
        let acts = self.acts();
        let periods = acts.split(|timed| timed.act == Act::Quiet);
        periods.map(|period| period.iter().map(disks).sum()).max().unwrap_or(0)
    }

    /// Returns the nemeses that occur in the schedule, in the order of [`Nemesis::all`].
    pub fn nemeses(&self) -> Vec<&'static Nemesis> {
        let counts = self.counts();
        Nemesis::all().filter(|nemesis| counts.contains_key(nemesis.name)).collect()
    }

    /// Returns the number of planned faults, by nemesis name.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        for planned in &self.faults {
            *counts.entry(planned.fault.nemesis().name).or_default() += 1;
        }
        counts
    }
}

/// Returns how many nodes may be down or paused at once: fewer than half, but at least one.
pub fn max_nodes_down(nodes: usize) -> usize {
    (nodes.saturating_sub(1) / 2).max(1)
}
