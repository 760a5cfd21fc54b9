//! Faults of a node's process: signals, restarts, binaries and clocks.

pub(super) mod clock;
pub(super) mod kill;
pub(super) mod pause;
pub(super) mod rolling_restart;
pub(super) mod upgrade;
