//! Concurrency primitives shared by the node's threads. They are public only for the loom tests.
//!
//! With the `loom` feature the public ones are built on loom's atomics and locks instead of the
//! standard library's, so that `tests/loom` can explore all interleavings.

mod drain;
mod gate;
pub(crate) mod lend;
mod wakeup;

#[cfg(feature = "loom")]
pub(crate) use loom::sync::{Condvar, Mutex, MutexGuard, atomic};
#[cfg(not(feature = "loom"))]
pub(crate) use std::sync::{Condvar, Mutex, MutexGuard, atomic};

pub use self::{
    drain::{Drain, InFlight},
    gate::Gate,
    wakeup::Wakeup,
};
