//! The safety and liveness properties of a cluster, shared by the model and the simulator.
//!
//! [`Property`] names them. The model evaluates them in every state of a small cluster. That would
//! be too slow for the simulator's large, long-running clusters, so a [`Ledger`] records the
//! acknowledged writes and checks only the keys that a step touched. [`Decrees`] checks the views
//! that members agree on in the same incremental way, and [`claims`] compares what a node says
//! with what it stores. [`panics`] turns a panic of the core into a violation.

mod behaviour;
pub mod claims;
mod decrees;
mod ledger;
mod origin;
pub mod panics;
mod property;
mod set;
mod share;

pub use behaviour::Behaviour;
pub use decrees::{
    Decrees, KnownRow, describe_save, describe_saved, known_rows, lost_knowledge, violated_by,
};
pub use ledger::{Copies, EarlierWrites, Ledger, Violation, id_of};
pub use origin::Origin;
pub use property::Property;
pub use set::PropertySet;
pub use share::Share;
