//! The inside of a simulated node: what runs its drivers, and performs their I/O.

mod calls;
mod clocks;
mod control_io;
mod shard_io;
mod steps;
mod turns;
