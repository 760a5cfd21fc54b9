//! Routing: what a client knows of the nodes, and the order in which it asks them.

use alloc::vec::Vec;
use core::{ops::DerefMut, time::Duration};

use super::RetryBudget;
use crate::{key::Key, request::Operation};

/// A node that failed is asked last for this long.
pub const FAILURE_PENALTY: Duration = Duration::from_secs(1);
/// A client fetches the layout again after this time: layouts change, and no response says so.
pub const DIRECTORY_MAX_AGE: Duration = Duration::from_secs(3);

/// A client's knowledge of the cluster, which all its operations share. No method waits.
pub trait Routing {
    /// Identifies a node.
    type Node: Clone + Ord;

    /// Returns the nodes that can be asked for `key`, each once and from near to far. For the first
    /// attempt, it may leave out the nodes that an owner outranks.
    fn candidates(&self, key: &Key) -> Vec<Candidate<Self::Node>>;

    /// Returns the expected timing of an operation at `node`.
    fn expected(&self, node: &Self::Node, operation: &Operation) -> Expected;

    /// Returns a number that changes whenever the connection to `node` is discarded as dead.
    fn generation(&self, node: &Self::Node) -> u64;

    /// Returns how many bytes of an incomplete response have arrived from `node`; zero if it is not
    /// certain which request they answer.
    fn received(&self, node: &Self::Node) -> usize;

    /// Records a failure, which makes `node` [avoided](Candidate::is_avoided) for
    /// [`FAILURE_PENALTY`].
    fn mark_failed(&self, node: &Self::Node, why: &str);

    /// Records a response, which ends that penalty.
    fn mark_ok(&self, node: &Self::Node);

    /// Fetches the layout again in the background, unless that was done within `max_age`.
    fn maybe_refresh(&self, max_age: Duration);

    /// Returns the client's retry budget.
    fn budget(&self) -> impl DerefMut<Target = RetryBudget<Self::Node>>;
}

/// A node that an operation can ask.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Candidate<N> {
    /// The node.
    pub node: N,
    /// Whether the caller wants this node to be asked first.
    pub is_preferred: bool,
    /// Whether it has failed recently.
    pub is_avoided: bool,
    /// Whether it owns the key. Without a layout, every node is taken for an owner.
    pub is_owner: bool,
    /// Whether its responses to other operations are overdue.
    pub is_overdue: bool,
    /// Whether it runs in the client's process.
    pub is_local: bool,
}

impl<N> Candidate<N> {
    /// Returns a key that sorts candidates in the order in which they are asked: the preferred
    /// node, the owners, the other members, and last those that failed recently. Among the owners,
    /// the local one comes first and overdue ones come last.
    pub fn rank(&self) -> impl Ord + use<N> {
        let among_owners = self.is_owner.then_some((self.is_overdue, !self.is_local));
        (!self.is_preferred, self.is_avoided, !self.is_owner, among_owners)
    }
}

/// The expected timing of a request to one node; zero if it has not been measured.
#[derive(Clone, Copy, Debug, Default)]
pub struct Expected {
    /// The network's round trip.
    pub round_trip: Duration,
    /// The response time, which includes the quorum.
    pub response: Duration,
}
