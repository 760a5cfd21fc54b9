//! Deterministic simulation of whole clusters in virtual time.
//!
//! A [`Cluster`] is a single value that holds every node's disk, each running node's
//! [`Membership`] and [`Shard`]s, the network, and one event queue. It uses no threads, clocks or
//! sockets, and time jumps from one event to the next. All decisions are made by the same protocol
//! core and driver that real nodes run; this crate only supplies their I/O.
//!
//! A [`deployment`] starts its machines empty instead, and runs the node's startup on them.
//! Scenarios, shrinking and the `simulate` command are in `cartwheel-scenarios`.
//!
//! # Determinism
//!
//! Delays, message losses and the unsynced writes that survive a crash all derive from
//! [`Settings::seed`]. Each random number is a function of the seed, its purpose and the current
//! time, not the next value of a shared stream. Removing one operation therefore changes little
//! else, which lets failing runs shrink. [`Cluster::trace`] is a running hash of all events.
//!
//! # Faults
//!
//! The [`Network`] drops, duplicates, delays and reorders messages, and [`Cluster::set_link`] cuts
//! or throttles links. Nodes can be paused, restarted with a different number of shards, or
//! crashed, which keeps an arbitrary prefix of each shard's unsynced steps. Disks can be lost,
//! corrupted or full, or hang until their node is out of memory, and clocks can be skewed. An
//! [`Adversary`] injects faults at specific protocol steps, and [`Neighbours`] add hot keys. The
//! caller must stay within the fault budget (`docs/reference/rules/`): a cluster that loses W
//! disks may lose a write.
//!
//! # Invariants
//!
//! After each step, the [`Ledger`](cartwheel_properties::Ledger) checks the records that the step
//! touched: an acknowledged write is durable on enough disks, a strict read would return every
//! strict write, and a dot identifies one entry. [`Decrees`](cartwheel_properties::Decrees) checks
//! the views that members agree on. Claims such as "this shard has caught up" are verified in the
//! step that makes them. The simulation stops at the first [violation](Cluster::violation), and
//! [`Cluster::unsettled`] lists the work that is still pending after the faults have ended.
//!
//! A disk holds typed records. They are the *oracle* of its store: every read and write also goes
//! through the driver's cache, rows and chunks, and the answers must be equal. With
//! [`StoreSettings`], so must what recovery finds after a power loss at any point of a commit.
//!
//! # Debugging
//!
//! [`Cluster::watch`] traces one entry of one key: which nodes stored it, when it became durable,
//! and which input dropped it ([`EntryEvent`]). Tests of the core drive the same cluster step by
//! step through [`scripted`].
//!
//! [`Membership`]: cartwheel_protocol::membership::Membership
//! [`Shard`]: cartwheel_driver::shard::Shard

mod cluster;
pub mod deployment;
mod disk;
mod event;
mod host;
mod settings;
mod store;

pub use cartwheel_properties::{Behaviour, Property, Share, Violation, panics};
pub use cluster::{
    BarrierCall, Cluster, Counts, Observed, REPLICATION_PATHS,
    network::{Cut, Link, Traffic},
    scripted,
    traces::entry_trace::{EntryEvent, Subject},
};
pub use event::RequestOutcome;
pub use host::with_node_names;
pub use settings::{
    Adversary, DiskSpeed, DriverSettings, Neighbours, Network, Settings, Span, StoreSettings,
};
