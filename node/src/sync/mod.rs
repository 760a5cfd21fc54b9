//! Atomics and locks of cross-thread structures: the standard library's or, with the cargo feature
//! `loom`, those whose interleavings loom explores.

mod drain;
mod gate;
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
