//! `impostor`: while a member is down, a node of another cluster has its address.

use std::slice::from_ref;

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Cost, Events, Need, Nemesis, NodeNumber, PlatformKind, describe::Describe,
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "impostor",
    about: "start a node of another cluster at the address of a stopped member",
    // The impostor's cluster runs on loopback.
    platforms: &[PlatformKind::Proxy],
    needs: &[Need::Links],
    costs_disks: false,
    restarts_nodes: true,
    lasts_ms: 3_000..=8_000,
};

/// A member is killed, and a node of another cluster listens on its address. Any writes sent there
/// are lost. When the fault ends, the impostor is removed and the member restarts.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Impostor {
    /// The member whose address is taken over.
    pub node: NodeNumber,
}

impl Describe for Impostor {
    fn text(&self) -> String {
        format!("impostor at {}", self.node)
    }

    fn events(&self) -> Events {
        Events::new("start-impostor", "stop-impostor", self.node.to_string())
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
