//! The driver: the code between the state machines of the protocol core and a node's I/O.
//!
//! It has no threads, clocks, sockets or files, so the node and the simulator both run it. A write
//! passes through these modules, each of which imports only those below it:
//!
//! | module | purpose |
//! | --- | --- |
//! | [`shard`] | a turn: inputs, timers, the request queue, prefetches, and when to commit |
//! | [`storage`] | records as checksummed rows, and their cache |
//! | [`commit`] | uncommitted writes, and the round that makes them durable |
//! | [`engine`] | values as the small entries of an engine's tree |
//!
//! The caller supplies the rest through three traits: [`shard::Io`] has the clock, the inbox and
//! all outputs, [`engine::Reader`] reads committed values, and [`engine::Tree`] is the disk.
//!
//! Two modules stand beside them: [`startup`] decides which cluster a node belongs to before it
//! serves, and [`control`] runs its membership from then on.
//!
//! Rule R4 states what the driver must do, and `cargo verify` checks a change of it. Put a new size
//! or threshold into [`Limits`], so that the simulator can draw a small one.

#![warn(clippy::iter_over_hash_type)]

/// Runs a statement if the named mutant is enabled; see [`cartwheel_protocol::mutants`].
macro_rules! mutant {
    ($($statement:tt)*) => {
        #[cfg(feature = "mutants")]
        cartwheel_protocol::mutant!($($statement)*);
    };
}

pub mod commit;
pub mod control;
pub mod engine;
mod limits;
pub mod shard;
pub mod startup;
pub mod storage;

pub use limits::Limits;

/// The path and text of each source file of this build. Only `cargo verify` links them.
#[doc(hidden)]
pub const SOURCES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/sources.rs"));
