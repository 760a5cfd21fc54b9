//! The interface of a monitor: what it is told, and what it answers.

use std::{collections::BTreeSet, fmt::Debug, hash::Hash, sync::Arc};

/// A guarantee about one key. Each key starts with the default state.
pub(crate) trait Monitor: Clone + Debug + Default + Eq + Hash {
    /// The name by which the guarantee is required: a claim in lower case, without commas.
    const NAME: &str;
    /// The guarantee in one sentence.
    const MEANING: &str;

    /// Called when a client begins a request.
    fn invoke(&mut self, request: &Request);

    /// Called when that request ends.
    fn complete(&mut self, request: &Request, outcome: &Outcome) -> Finding;

    /// Called instead of [`Self::complete`] for a read whose response says that it is degraded.
    fn complete_degraded(&mut self, request: &Request, outcome: &Outcome) -> Finding {
        self.complete(request, outcome)
    }

    /// Called when a disk that may store the key is lost, rolled back or corrupted, and before the
    /// first request if the replicas have not converged since. One loss may cause several calls.
    fn lose_disk(&mut self) -> Judging {
        Judging::Continues
    }
}

/// Whether a monitor judges its key after a lost disk.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Judging {
    /// The guarantee covers the loss.
    Continues,
    /// The guarantee ends with the loss. Every verdict says so.
    Stops,
}

/// The id of an item: a cart's addition or, in the model, a register's value.
pub type Id = Arc<str>;

/// A client's request.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct Request {
    /// The client, which has one open request at most.
    pub client: u64,
    /// Whether it is a read. Otherwise it adds or removes items, or both.
    pub is_read: bool,
    /// Whether only owners count towards its quorum.
    pub is_strict: bool,
    /// The items that it adds. A retry has the same ids.
    pub adds: Vec<Id>,
    /// The items that it removes.
    pub removes: Vec<Id>,
}

/// How a request ended.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The store returned these items to a read. A session token adds none.
    Read(BTreeSet<Id>),
    /// The write was acknowledged.
    Written,
    /// The request had no effect.
    Failed,
    /// The request may have taken effect, or may do so at any later time.
    Unknown,
}

/// What a completed request says about a guarantee.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Finding {
    /// The guarantee required nothing of it.
    Nothing,
    /// It exercised the guarantee, and met it.
    Holds,
    /// It violated the guarantee.
    Violated {
        /// The item that a trace should follow.
        id: Id,
        /// A clause that names the item, such as `a strict read misses a1`.
        why: String,
    },
}
