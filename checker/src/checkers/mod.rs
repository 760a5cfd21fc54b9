//! The checkers, one module each.
//!
//! Each module has a `check` function that takes events and returns serializable results with a
//! verdict. Wherever a checker tolerates a failure or an anomaly, a comment quotes the sentence of
//! `docs/explanation/guarantees.md` that allows it, and a test compares the two. [`set`] and
//! [`set_full`] follow Jepsen's definitions instead, and no campaign uses them.

pub mod cart;
pub mod cas_register;
pub mod duplicates;
pub mod set;
pub mod set_full;
mod set_workload;
mod suffix_max;
pub mod writable;
