//! Layouts: partitioning and replica placement (paper §4.2, §4.3, §4.7 and §6.2, strategy 3).
//!
//! # Contents of a layout
//!
//! A [`Layout`] is the equivalent of Riak's ring: an immutable, numbered value with the members,
//! their zones and weights, the buckets, and an ordered list of *owners* (primary replicas) for
//! every partition. The list is as long as the largest replication factor `n` in use, and a bucket
//! uses its first `n` entries. All other members are the partition's *fallbacks*. Their order
//! differs between partitions, so the load of a dead node spreads over many others
//! ([`Layout::preference_list`]).
//!
//! # Rebalancing
//!
//! Ownership is not a function of the member set: such rings either move far too much data when a
//! node leaves, or balance poorly. Layout `k + 1` is computed from layout `k` and a list of
//! commands ([`Layout::step`]), and moves only the replicas that must move. [`Layout::form`]
//! bootstraps layout 1. The computation is deterministic, so members agree on the commands and each
//! derives the same layout.
//!
//! The algorithm assigns *seats* (a position in a partition's owner list) in *levels*, one for each
//! `n` in use, smallest first. A node's load at a level is the number of partitions that have it
//! among their first `n` owners. Its *share* is its target load: proportional to its weight, with
//! at most one replica of a partition per node, at most one per zone if there are at least `n`
//! zones, and at least one per zone otherwise. For each level:
//!
//! 1. partitions that span too few zones get an owner of a missing zone;
//! 2. empty seats go to the relatively least loaded nodes;
//! 3. a node below its share takes seats from the relatively most loaded; a node that lost one is
//!    reseated at a higher level if somebody else there can better spare a seat;
//! 4. a node above its share gives seats to the relatively least loaded;
//! 5. what is still uneven is settled by chains of moves (`a` gives to `b`, which gives to `c`).
//!
//! Two owners of a partition that belong to different levels can swap seats, which moves no data
//! for the larger size; such swaps are tried before a new owner is. Finally the order within each
//! level is settled, which moves no data at all: first owners (they coordinate) become even too,
//! and stay so when a node dies. Ties are broken by hash.
//!
//! # Measured balance
//!
//! Measured with Q = 1024, n = 3 and equal nodes, through joins from 3 to 100 and leaves back: no
//! node has more than its share rounded up, a join moves the joiner's share and nothing else, and
//! with one node dead no survivor coordinates more than 1.06 or holds more than 1.17 of its share.
//! Several sizes in one zone do as well. Unequal weights over zones cost up to 1.2 of a share in
//! load where there are hardly more nodes than owners, and joins then move up to 1.5 (with several
//! sizes at once: more, when many nodes have few slots). With `n = 1` there is nobody to share a
//! dead node's work: one fallback may get three or four of its ten partitions.
//!
//! # Limits
//!
//! At most [`Layout::MAX_MEMBERS`] members, weights from 1 to [`Member::MAX_WEIGHT`].

mod command;
mod error;
#[expect(clippy::module_inception, reason = "it defines the type that the directory is about")]
mod layout;
mod plan;

mod staged;
mod view_id;

pub mod reap_page;
pub mod view;

mod fallback;
mod step;

pub use self::{
    command::{Command, Member},
    error::LayoutError,
    layout::{Layout, LayoutHash},
    plan::{Move, NodeLoad, PartitionCount, Plan, SizePlan, ZoneSpan},
    staged::{Staged, StagedChange},
};
