//! User-defined faults: shell commands that inject and heal faults.
//!
//! The commands are in a target file or the file of `--faults`, and their schedule is drawn from
//! that file. This nemesis therefore has no generator and no row in the table.

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::fault::{
    Events, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, node_names, spaced},
};

pub(super) static NEMESIS: Nemesis = Nemesis {
    name: "command",
    about: "run the faults that a target file defines",
    platforms: &[PlatformKind::Target],
    needs: &[],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 0..=0,
};

/// One run of a user-defined fault.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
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
