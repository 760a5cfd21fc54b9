//! The [`Cluster`] trait: the system under test, as the campaign driver sees it.
//!
//! It is implemented by [`SimulatedCluster`](crate::simulate::SimulatedCluster) and by the
//! harness's cluster of real processes. Requests, faults and time all go through it. Code above
//! this trait never spawns tasks, reads a clock or sleeps by itself, so it also runs in virtual
//! time.

mod atomic;
#[cfg(test)]
pub(crate) mod fake;
pub mod rolling;

use std::{collections::BTreeMap, time::Duration};

use cartwheel_checker::cart::Item;
use futures::future::LocalBoxFuture;

pub use atomic::AtomicAction;

use crate::fault::{Fault, NodeNumber};

/// A cluster that takes requests, is disturbed, and is healed.
pub trait Cluster {
    /// The present members, in order, as far as the harness knows. Clients talk to these.
    fn members(&self) -> Vec<NodeNumber>;

    /// The time since the campaign began, on a clock that only goes forward.
    fn now(&self) -> Duration;

    /// Waits until [`Cluster::now`] is `at`.
    fn sleep_until(&self, at: Duration) -> LocalBoxFuture<'_, ()>;

    /// How far the wall clocks of some clients are ahead now, in milliseconds; behind if negative.
    fn clients_clock_ms(&self) -> i64;

    /// Executes one operation for a client. Takes little longer than the call's timeout.
    fn call(&self, call: Call) -> LocalBoxFuture<'_, Result<Answer, CallError>>;

    /// Begins a fault, known by `id` until it ends. Returns whether it changed anything.
    ///
    /// # Errors
    /// The cluster could not be disturbed in this way: the campaign cannot go on.
    fn begin<'a>(&'a self, id: usize, fault: &'a Fault)
    -> LocalBoxFuture<'a, anyhow::Result<bool>>;

    /// Ends the fault with this `id`, if it was begun.
    ///
    /// # Errors
    /// The fault could not be healed.
    fn end(&self, id: usize) -> LocalBoxFuture<'_, anyhow::Result<()>>;

    /// Moves on what faults have begun and what takes its time: stages membership changes until
    /// a node takes them, ends nodes that have drained, restarts one node after the other. To be
    /// called again and again.
    ///
    /// # Errors
    /// Something of this could not be done: the campaign cannot go on.
    fn poll(&self) -> LocalBoxFuture<'_, anyhow::Result<()>>;

    /// Waits until the cluster is settled: no membership change staged or under way, no node
    /// that drains, one opinion on the layout, no hint owed, no tree that differs. `on_wait` is
    /// given the reasons for waiting whenever they change. Returns those that are left after
    /// `within`.
    fn unsettled<'a>(
        &'a self,
        within: Duration,
        on_wait: &'a mut dyn FnMut(&[String]),
    ) -> LocalBoxFuture<'a, Vec<String>>;

    /// The number of completed membership changes, by name: `joins-completed` and so on.
    fn completed(&self) -> BTreeMap<&'static str, u64>;

    /// Ends all faults that are active.
    ///
    /// # Errors
    /// One could not be healed.
    fn heal(&self) -> LocalBoxFuture<'_, anyhow::Result<()>>;

    /// Waits until every node that is to run answers.
    ///
    /// # Errors
    /// One does not.
    fn ready(&self) -> LocalBoxFuture<'_, anyhow::Result<()>>;

    /// The owners of a key.
    ///
    /// # Errors
    /// No layout is known.
    fn owners<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<Vec<NodeNumber>>>;

    /// Nodes that ended although no fault ended them, each with its last log lines.
    fn mishaps(&self) -> Vec<String>;

    /// The ids of the nodes' processes on this machine that no fault has paused, which are watched
    /// for stalls. `None` if they are not known at the moment.
    fn running_pids(&self) -> Option<Vec<u32>> {
        None
    }

    /// Whether the store's replicas and quorums are unknown. It then has no owners, local reads or
    /// strict operations, and [`Call::strict`] only marks the reads of the final phase.
    fn is_black_box(&self) -> bool {
        false
    }
}

/// One operation of a client.
#[derive(Clone, Debug)]
pub struct Call {
    /// The node that is asked first; `None` leaves the choice to the client library, which takes an
    /// owner.
    pub node: Option<NodeNumber>,
    /// Whether no other node is asked if that one fails.
    pub only: bool,
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: String,
    /// The action.
    pub action: Action,
    /// Whether only owners count.
    pub strict: bool,
    /// The quorum of answers or copies; `None` is the bucket's default.
    pub quorum: Option<u8>,
    /// The timeout.
    pub timeout: Duration,
}

/// An action on a key.
#[derive(Clone, Debug)]
pub enum Action {
    /// Read from a quorum.
    Read,
    /// Read the asked node's own copy.
    ReadLocal,
    /// Cancel additions of a cart, and make one.
    Change {
        /// The add_ids of the additions to cancel.
        cancel: Vec<String>,
        /// The new addition.
        add: Option<Item>,
    },
    /// Replace what the context covers.
    Put {
        /// The context of the read that this put follows.
        context: Option<Vec<u8>>,
        /// The new value.
        value: Vec<u8>,
    },
    /// Operate on an atomic register. [`Call::strict`] and [`Call::quorum`] do not apply.
    Atomic(AtomicAction),
}

/// The answer to an operation that happened.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Answer {
    /// A cart.
    Cart {
        /// Its additions.
        items: Vec<Item>,
        /// The copy that was read, if it was one node's own.
        copy: Option<OwnCopy>,
    },
    /// A register.
    Register {
        /// Its value, or siblings.
        values: Vec<Vec<u8>>,
        /// The context that a put of their resolution hands back.
        context: Option<Vec<u8>>,
        /// The copy that was read, if it was one node's own.
        copy: Option<OwnCopy>,
    },
    /// The write is acknowledged.
    Written,
    /// The value of an atomic register; `None` if the key is missing.
    Value(Option<i64>),
    /// A compare-and-set found another value, and changed nothing.
    ConditionFailed,
}

/// A node's own copy of a key, beside what that shows to clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct OwnCopy {
    /// The hash of all that nodes exchange of it, cancellations included.
    pub digest: String,
    /// Whether the node stores anything for the key.
    pub is_stored: bool,
    /// How many owners lack it as far as the node knows.
    pub owes: u8,
}

/// Why an operation did not happen, or is not known to have happened.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    /// Whether it is certain that nothing happened and nothing will.
    pub definite: bool,
    /// The time of the newest add_id that is refused as too old, in milliseconds since 1970, if
    /// that is why: the addition is to be made anew with a newer one.
    pub floor_ms: Option<u64>,
    /// The reason, for people.
    pub message: String,
}

impl CallError {
    /// An error that no newer add_id repairs.
    pub fn new(definite: bool, message: impl Into<String>) -> Self {
        Self { definite, floor_ms: None, message: message.into() }
    }
}
