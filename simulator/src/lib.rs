//! Simulated clusters: whole nodes in virtual time.
//!
//! A [`Cluster`] is one value. It holds every node with its disk and, while the node runs, its
//! [`Membership`] and its shards' [`Replica`]s, the links between them, and one queue of events.
//! Nothing happens between two events, so hours of a cluster's life take seconds. There is no
//! thread, no clock and no socket. What decides anything is the protocol's core, which the real
//! node runs too: this crate carries out its effects, as `node` does.
//!
//! # One seed, one trace
//!
//! Everything random follows from [`Settings::seed`]: delays, losses, what a crash leaves of the
//! unsynced writes. Each such number is drawn from the seed, its purpose and the moment, and not
//! from a stream that all share. So an operation that is left out changes what depends on it and
//! little else: that is what makes a failing run shrink. [`Cluster::trace`] is a running hash of
//! all events.
//!
//! # Faults
//!
//! The network loses, duplicates, delays and reorders messages all the time, as far as
//! [`Network`] says; [`Cluster::set_link`] cuts links or slows them down. Nodes crash and keep any
//! prefix of each shard's unsynced steps, are paused, start with another number of shards, lose
//! their disks, and have damaged records, full disks and wrong clocks. Whoever drives the cluster
//! keeps to what is promised (`docs/rules.md`): a cluster that loses more disks than a write was
//! promised on may lose the write. An [`Adversary`] aims its faults at single steps.
//!
//! # What is checked
//!
//! Each step is checked by what it has touched ([`Ledger`](cartwheel_properties::Ledger)): an
//! acknowledged write is on as many disks as it was promised on, a strict read that began now would
//! return every strict write, and a dot names one entry. So are the views that members decide
//! ([`Decrees`](cartwheel_properties::Decrees)). The cluster stops at the first
//! [violation](Cluster::violation). [`Cluster::unsettled`] tells what has not ended once the faults
//! have.
//!
//! Claims are checked in the step that makes them: that a shard has caught up, has mended a record,
//! has a strict write's quorum, or is fit in a reap round. Writes that wait are probed on a clone
//! of their coordinator.
//!
//! # Why a write is gone
//!
//! [`Cluster::watch`] follows one entry of one key: who took it in, when it was durable there,
//! and which step, caused by what, dropped it. That is its [life line](`EntryEvent`).
//!
//! # By hand
//!
//! Tests of the core drive the same cluster step by step: see [`scripted`].
//!
//! [`Membership`]: cartwheel_protocol::membership::Membership
//! [`Replica`]: cartwheel_protocol::Replica

mod cluster;
mod disk;
mod event;
mod host;
pub mod rng;
mod settings;

pub use cartwheel_properties::{Property, Violation};
/// The core, for who drives a cluster.
pub use cartwheel_protocol as protocol;
pub use cluster::{
    Cluster, Counts, WAYS,
    entry_trace::{EntryEvent, Subject},
    links::{Cut, Link},
    scripted,
};
pub use event::Answer;
pub use rng::Rng;
pub use settings::{Adversary, DiskSpeed, Network, Settings, Span};
