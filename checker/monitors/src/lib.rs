//! Monitors: guarantees as small state machines over what clients see of one key.
//!
//! The model keeps them in its states, and the harness runs them over histories, both through a
//! [`Watcher`]. `docs/reference/monitors.md` says how to add one.

#[macro_use]
mod list;
mod monitor;
mod watcher;

use monitor::Monitor;
pub use monitor::{Finding, Id, Judging, Outcome, Request};
pub use watcher::Watcher;

// Each file has a type `State` that implements `Monitor`.
monitors! {
    mod monotonic_reads;
}
