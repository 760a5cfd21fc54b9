//! `client-cut`: all packets between the clients and some nodes are dropped.

use serde::{Deserialize, Serialize};

use crate::fault::{
    Condition, Events, Nemesis, NodeNumber, PlatformKind,
    describe::{Describe, node_names, spaced},
};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "client-cut",
    about: "cut the clients off from one node or all (needs --network kernel)",
    platforms: &[PlatformKind::Kernel],
    needs: &[],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 1_000..=5_000,
};

/// The clients are silently cut off from some nodes, which still reach their peers.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ClientCut {
    /// The nodes that the clients cannot reach.
    pub nodes: Vec<NodeNumber>,
}

impl Describe for ClientCut {
    fn text(&self) -> String {
        format!("client-cut {}", spaced(&self.nodes))
    }

    fn events(&self) -> Events {
        Events::new("start-client-cut", "stop-client-cut", node_names(&self.nodes))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        self.nodes.clone()
    }

    fn condition(&self) -> Condition<'_> {
        Condition { cut_from_clients: &self.nodes, ..Condition::default() }
    }
}
