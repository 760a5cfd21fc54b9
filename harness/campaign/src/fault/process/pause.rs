//! `pause`: a process is stopped with SIGSTOP, and resumed when the fault ends.

use std::slice::from_ref;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Cost, Events, Nemesis, NodeNumber, PlatformKind, describe::Describe,
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "pause",
    about: "pause nodes with SIGSTOP",
    platforms: &PlatformKind::WITH_NEMESES,
    needs: &[],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 300..=5_000,
};

/// A process is stopped with SIGSTOP, and resumed when the fault ends.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Pause {
    /// The node to pause.
    pub node: NodeNumber,
}

impl Describe for Pause {
    fn text(&self) -> String {
        format!("pause {}", self.node)
    }

    fn events(&self) -> Events {
        Events::new("pause", "resume", self.node.to_string())
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        vec![self.node]
    }

    fn cost(&self) -> Cost<'_> {
        Cost { down: from_ref(&self.node), ..Cost::default() }
    }

    fn condition(&self) -> Condition<'_> {
        Condition { paused: from_ref(&self.node), ..Condition::default() }
    }
}
