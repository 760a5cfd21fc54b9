//! Concurrency primitives shared by the node's threads. They are public only for the loom tests.
//!
//! With the `loom` feature they are built on loom's atomics, locks and thread-locals instead of the
//! standard library's, so that `tests/loom` can explore all interleavings.

mod drain;
mod gate;
pub mod lend;
mod wakeup;

#[cfg(feature = "loom")]
pub(crate) use loom::{
    sync::{Condvar, Mutex, MutexGuard, atomic},
    thread_local,
};
#[cfg(not(feature = "loom"))]
pub(crate) use std::{
    sync::{Condvar, Mutex, MutexGuard, atomic},
    thread_local,
};

pub use self::{
    drain::{Drain, InFlight},
    gate::Gate,
    wakeup::Wakeup,
};
