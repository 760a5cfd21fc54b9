//! `clock`: skews the wall clocks of a node, of some clients and of the operator by days.

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::{
    fault::{Condition, Cost, Events, Nemesis, NodeNumber, describe::Describe},
    rng::Rng,
    schedule::{Generated, Planner},
};

/// The maximum clock skew, in days.
const MAX_DAYS: u64 = 30;
const DAY_S: i64 = 86_400;

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "clock",
    about: "skew the wall clocks of nodes, clients and garbage collection by days",
    needs: &[],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 4_000..=10_000,
    draw,
};

/// Skews the wall clocks of one node (by restarting it), of some clients, and of an operator who
/// runs garbage collection meanwhile. Positive offsets are ahead of the true time.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Clock {
    /// The node whose clock is skewed.
    pub node: NodeNumber,
    /// The node's clock offset, in seconds.
    pub node_s: i64,
    /// The affected clients' clock offset, in seconds.
    pub clients_s: i64,
    /// The operator's clock offset, in seconds.
    pub operator_s: i64,
}

/// Generates a clock fault unless one is active: their reaps would abort each other's rounds.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    if planner.has_active_fault(&NEMESIS, at_ms) {
        return None;
    }
    let node = planner.pick_node(at_ms)?;
    let [node_s, clients_s, operator_s] = std::array::from_fn(|_| days(&mut planner.rng) * DAY_S);
    Some(Generated::new(at_ms, Clock { node, node_s, clients_s, operator_s }))
}

fn days(rng: &mut Rng) -> i64 {
    let days = rng.between(1, MAX_DAYS) as i64;
    if rng.chance(0.5) { days } else { -days }
}

impl Clock {
    fn offsets(&self) -> String {
        let [node, clients, operator] =
            [self.node_s, self.clients_s, self.operator_s].map(|seconds| seconds / DAY_S);
        format!("{node:+} d, clients {clients:+} d, operator {operator:+} d")
    }
}

impl Describe for Clock {
    fn text(&self) -> String {
        format!("clock {} {}", self.node, self.offsets())
    }

    fn events(&self) -> Events {
        let value = vec![self.node.to_string().into(), self.offsets().into()];
        Events::new("skew-clocks", "restore-clocks", Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        // The node restarts briefly at the start and at the end of the fault.
        Cost { down_in_turn: 1, ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { clocks: Some(self), ..Condition::default() }
    }
}
