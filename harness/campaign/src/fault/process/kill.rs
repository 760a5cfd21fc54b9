//! `kill`: a node is killed with SIGKILL, and restarted when the fault ends.

use std::slice::from_ref;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Cost, Events, Nemesis, NodeNumber, PlatformKind, describe::Describe,
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "kill",
    about: "kill nodes with SIGKILL and restart them",
    platforms: &PlatformKind::WITH_NEMESES,
    needs: &[],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 300..=4_000,
};

/// A node is killed with SIGKILL, and restarted when the fault ends.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Kill {
    /// The node to kill.
    pub node: NodeNumber,
}

impl Describe for Kill {
    fn text(&self) -> String {
        format!("kill {}", self.node)
    }

    fn events(&self) -> Events {
        Events::new("kill", "start", self.node.to_string())
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: from_ref(&self.node), ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { killed: from_ref(&self.node), ..Condition::default() }
    }
}
