//! The ring: partitioning and replica placement (paper §4.2, §4.3, §4.7 and §6.2, strategy 3).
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
//! The algorithm assigns nodes to *positions* in each partition's owner list. It works in *levels*,
//! one for each `n` in use, smallest first. A node's load at a level is the number of partitions
//! that have it among their first `n` owners. Its *share* is its target load: proportional to its
//! weight, with at most one replica of a partition per node, at most one per zone if there are at
//! least `n` zones, and at least one per zone otherwise. For each level:
//!
//! 1. partitions that span too few zones get an owner from a missing zone;
//! 2. vacant positions go to the nodes with the lowest relative load;
//! 3. a node below its share takes positions from the most loaded nodes; a displaced node stays an
//!    owner at a higher level if that improves the balance there;
//! 4. a node above its share gives positions to the least loaded nodes;
//! 5. chains of moves (`a` gives to `b`, which gives to `c`) fix the remaining imbalance.
//!
//! Two owners at different levels can swap positions, which moves no data for the larger `n`, so
//! swaps are preferred to new owners. Finally the owners within each level are ordered, which moves
//! no data at all. This balances the first owners (the coordinators), also when one node is down.
//! Ties are broken by hash.
//!
//! # Measured balance
//!
//! Measured with Q = 1024, n = 3 and equal weights, growing from 3 to 100 nodes and back: no node
//! exceeds its share rounded up, and a join moves only the new node's share. With one node down, no
//! survivor coordinates more than 1.06 times or stores more than 1.17 times its share. Mixed
//! replication factors in one zone perform equally well. With unequal weights across zones and
//! barely more nodes than replicas, load reaches 1.2 times the share and a join moves up to 1.5
//! times (more with mixed replication factors, if many nodes have few slots). With `n = 1` no
//! co-owner shares a failed node's work, so one fallback may get three or four of its ten
//! partitions.
//!
//! # Limits
//!
//! At most [`Layout::MAX_MEMBERS`] members, weights from 1 to [`Member::MAX_WEIGHT`].

mod command;
mod error;
mod layout;
mod plan;

mod staged;
mod view_id;
mod zone_name;

pub mod reap_page;
pub mod view;

mod fallback;
mod step;

pub(crate) use self::step::Placement;
pub use self::{
    command::{Command, Member},
    error::LayoutError,
    layout::{Layout, LayoutHash},
    plan::{Move, NodeLoad, PartitionCount, Plan, Shortfall, SizePlan, ZoneSpan},
    staged::{Staged, StagedChange},
};
