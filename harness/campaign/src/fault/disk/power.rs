//! `power`: one node, one zone or all nodes lose power, and with it every write that was not
//! fsynced.
//!
//! An acknowledged write is durable, so a power loss costs no disk of the fault budget. It may
//! take all nodes down, because copies on running nodes would hide a missing fsync.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Condition, Cost, Events, Need, Nemesis, NodeNumber,
        describe::{Describe, node_names, spaced},
    },
    schedule::{Generated, Planner, max_nodes_down},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "power",
    about: "drop the unsynced writes of a node, a zone or all nodes (requires root)",
    needs: &[Need::OwnDisks, Need::LoopDevices],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 300..=3_000,
    draw,
};

/// Nodes lose power at the same moment, and restart at the end.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Power {
    /// The nodes that lose power.
    pub nodes: Vec<NodeNumber>,
}

/// The first power loss of a schedule hits all nodes, so that even a short campaign has one.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let nodes = if planner.last_of(&NEMESIS).is_none() || planner.rng.chance(0.25) {
        // Ends every other fault that keeps a node down.
        planner.make_room(max_nodes_down(planner.members.count()), at_ms)?;
        planner.members.all()
    } else if planner.params.zones > 1 && planner.rng.chance(0.5) {
        planner.pick_zone(at_ms)?.1
    } else {
        vec![planner.pick_node(at_ms)?]
    };
    Some(Generated::new(at_ms, Power { nodes }))
}

impl Describe for Power {
    fn text(&self) -> String {
        format!("power {}", spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        Events::new("power-off", "power-on", node_names(&self.nodes))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: &self.nodes, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: &self.nodes, ..Condition::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::NEMESIS;
    use crate::schedule::{Schedule, ScheduleParams};

    #[test]
    fn hits_all_nodes_first_and_later_also_zones_and_single_nodes() {
        let params = ScheduleParams {
            nodes: 6,
            zones: 3,
            time_limit_ms: 60_000,
            nemeses: vec![&NEMESIS],
            fault_every_ms: 3_000,
            fault_for_ms: None,
            may_lose: 0,
        };
        let mut sizes = BTreeSet::new();
        for seed in 0..20 {
            let faults = Schedule::generate(seed, &params).faults;
            assert_eq!(faults[0].fault.nodes().len(), 6, "seed {seed}");
            sizes.extend(faults.iter().map(|planned| planned.fault.nodes().len()));
        }
        assert_eq!(sizes, BTreeSet::from([1, 2, 6]));
    }
}
