//! Bootstrap: what an operator asks for, and what the nodes that wait for a cluster report to each
//! other (rule I4). Both travel in the handshake of a connection.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    bucket::{Bucket, Spread},
    id::{ClusterId, NodeId},
    key::Partitions,
    ring::Member,
};

/// The zone of a node that was given none.
pub const DEFAULT_ZONE: &str = "z1";

/// The settings of a cluster that is to be bootstrapped.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewCluster {
    /// The minimum number of members. With fewer, the node refuses to bootstrap.
    pub min_members: usize,
    /// The partitions, whose number can never change.
    pub partitions: Partitions,
    /// What the write quorum of every bucket counts. `None` chooses by the number of zones.
    pub spread: Option<Spread>,
    /// Buckets to create in addition to the built-in ones. Their own `spread` is ignored.
    pub buckets: Vec<Bucket>,
    /// Whether to proceed without the nodes that do not respond.
    pub despite_silence: bool,
}

impl Default for NewCluster {
    fn default() -> Self {
        Self {
            min_members: 1,
            partitions: Partitions::DEFAULT,
            spread: None,
            buckets: Vec::new(),
            despite_silence: false,
        }
    }
}

/// A random number that identifies a bootstrap request and its retries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BootstrapId(pub u64);

impl BootstrapId {
    /// Returns the id of the cluster that `node` creates for this request.
    ///
    /// A caller whose response was lost can thus recognize its own cluster. A retry that reaches
    /// another node, or the same one after a wipe, never creates a second cluster with that id.
    pub fn cluster_at(self, node: NodeId) -> ClusterId {
        // In a handshake, 0 stands for no cluster.
        ClusterId((self.0 ^ node.0).max(1))
    }
}

/// A node that waits for a cluster, as it describes itself in response to a probe.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct WaitingNode {
    /// The entry that it would have in a layout.
    pub member: Member,
    /// Whether it was started with `--join`.
    pub joins: bool,
    /// Whether it was started with `--zone`. Otherwise its entry has the default zone.
    pub has_zone: bool,
    /// Whether it is about to bootstrap a cluster.
    pub is_bootstrapping: bool,
    /// The addresses of the members that have recently dialled it and, if they were asked for, of
    /// the waiting nodes that have recently probed it.
    pub contacts: Vec<String>,
}
