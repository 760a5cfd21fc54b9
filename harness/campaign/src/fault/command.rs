//! User-defined faults: shell commands that inject and heal faults in an existing cluster.
//!
//! The commands are in the file that `--faults` names, so this nemesis is not in the table of
//! `--nemesis`, and its faults cannot be read back from a schedule.

use cartwheel_checker::Value;
use serde::Serialize;

use crate::fault::{
    Events, Nemesis, NodeNumber,
    describe::{Describe, node_names, spaced},
};

pub(super) static NEMESIS: Nemesis = Nemesis {
    name: "command",
    about: "run the commands of --faults",
    needs: &[],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 0..=0,
};

/// One run of a user-defined fault.
#[derive(Clone, Debug, Eq, Hash, PartialEq, Serialize)]
pub struct CommandFault {
    /// The fault's name in the user's file.
    pub name: String,
    /// The nodes that the fault may affect: one or all.
    pub nodes: Vec<NodeNumber>,
}

impl Describe for CommandFault {
    fn text(&self) -> String {
        format!("{} {}", self.name, spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        let value = vec![self.name.clone().into(), node_names(&self.nodes)];
        Events::new("start-command", "stop-command", Value::Vector(value))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }
}
