//! `readdress`: nodes are stopped, and started at new addresses.

use serde::{Deserialize, Serialize};

use crate::{
    fault::{
        Cost, Events, Need, Nemesis, NodeNumber,
        describe::{Describe, node_names, spaced},
    },
    schedule::{Drawn, Planner},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "readdress",
    about: "restart one node or all nodes at new addresses",
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: true,
    // Nothing is undone at the end.
    lasts_ms: 2_000..=4_000,
    draw,
};

/// Nodes are killed together, and start at once at new addresses, of which all others are told as
/// seeds. Whoever is down for another fault starts there later. The end undoes nothing.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Readdress {
    /// The nodes.
    pub nodes: Vec<NodeNumber>,
}

/// One node and all nodes take turns.
fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Drawn> {
    if planner.is_under_way(&NEMESIS, at_ms) {
        return None;
    }
    planner.make_room(1, at_ms)?;
    let was_one = planner.last_of(&NEMESIS).is_some_and(|last| last.nodes().len() == 1);
    let nodes = if was_one { planner.shuffled_members() } else { vec![planner.pick_node(at_ms)?] };
    Some(Drawn::new(at_ms, Readdress { nodes }))
}

impl Describe for Readdress {
    fn text(&self) -> String {
        format!("readdress {}", spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        Events::new("readdress", "after-readdress", node_names(&self.nodes))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    /// All nodes are down only for the moment that a restart takes.
    fn cost(&self) -> Cost<'_> {
        Cost { down_in_turn: 1, ..Cost::default() }
    }
}
