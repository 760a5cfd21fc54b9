//! The primitives that a cluster offers to the operator. They decide nothing.

use std::collections::BTreeMap;

use cartwheel_protocol::ring::{Command, Member};

use crate::{
    cluster_api::Cluster,
    fault::{Corrupt, Fault, NodeNumber, Overload, ZoneNumber},
    operator::Job,
};

/// A cluster whose faults an [`Operator`](super::Operator) carries out.
#[expect(async_fn_in_trait, reason = "a campaign runs on one thread")]
pub trait Primitives: Cluster {
    /// Returns the nodes that run unless a fault keeps them down.
    async fn nodes(&self) -> BTreeMap<NodeNumber, Node>;

    /// Carries out an action. Returns whether it had an effect.
    ///
    /// # Errors
    /// Fails if the action is impossible, which aborts the campaign.
    async fn apply(&self, action: Action<'_>) -> anyhow::Result<bool>;

    /// Whether a node has finished a job that it has begun.
    async fn is_done(&self, node: NodeNumber, job: Job) -> bool;

    /// Stages a change through the first node that accepts it.
    ///
    /// # Errors
    /// Fails with the last refusal.
    async fn stage(&self, id: u128, command: Command, accept_loss: bool) -> Result<(), String>;
}

/// The state of a node.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its identity, as a layout lists it when it joins.
    pub member: Member,
    /// Its role.
    pub role: Role,
    /// Whether its process runs, paused or not, on a store that is not in doubt.
    pub is_sound: bool,
}

/// The role of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// It is a member, or becomes one.
    Serves,
    /// It hands off its data and then stops.
    Drains,
    /// It runs with a hung disk until it has been removed. Only simulated disks hang.
    Hangs,
    /// It has stopped permanently.
    Over,
}

/// An action on a cluster. A `usize` is the id of a fault.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// Enforces the operator's conditions, to which this fault has just been added.
    Impose(usize, &'a Fault),
    /// Enforces the operator's conditions, from which this fault has just been removed.
    Lift(usize, &'a Fault),
    /// Starts a new node.
    Add {
        /// Its number.
        node: NodeNumber,
        /// Its zone.
        zone: ZoneNumber,
        /// Whether it stages its own join.
        joins: bool,
    },
    /// Kills these nodes and erases their disks.
    Erase(&'a [NodeNumber]),
    /// Starts erased nodes under new ids. They stage their own joins if the flag is set.
    Renew(&'a [NodeNumber], bool),
    /// Gives a node the role [`Role::Drains`].
    Drain(NodeNumber),
    /// Stops a node that has drained, permanently.
    Retire(NodeNumber),
    /// Kills a node permanently, and erases its disk.
    Discard(NodeNumber),
    /// Begins a job on a node.
    Begin(NodeNumber, Job),
    /// Restarts these nodes at new addresses.
    Readdress(&'a [NodeNumber]),
    /// Corrupts the store of a node that is down.
    Corrupt(&'a Corrupt),
    /// Copies a node's store.
    CopyStore(NodeNumber),
    /// Restarts a node on the copy of its store.
    RollBack(NodeNumber),
    /// Copies a node's store, and starts the copy beside it.
    StartClone(NodeNumber),
    /// Stops and erases that copy.
    StopClone(NodeNumber),
    /// Starts a node of another cluster at the address of a node that is down.
    StartImpostor(usize, NodeNumber),
    /// Stops that cluster.
    StopImpostor(NodeNumber),
    /// Starts the load that the history does not record. The executor sends the rest.
    StartBurst(usize, &'a Overload),
    /// Stops that load.
    StopBurst(usize),
}
