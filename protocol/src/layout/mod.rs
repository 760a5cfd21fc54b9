//! Layouts: who owns what (paper §4.2, §4.3, §4.7 and §6.2, strategy 3).
//!
//! # What a layout is
//!
//! A [`Layout`] is an immutable, numbered value: the members with their zones and weights, the
//! buckets, and for every partition an ordered list of owners as long as the largest `n` in use. A
//! bucket takes the first `n` of the list. All other members are *fallbacks* of the partition, in
//! an order of its own, so that the slots of a dead node go to many others
//! ([`Layout::preference_list`]).
//!
//! # How layouts follow each other
//!
//! The owners are not a function of the members: such rings either move far too much when a node
//! leaves, or load the members unevenly. Layout `k + 1` is a step from layout `k` and a list of
//! commands ([`Layout::step`]): a seat that need not move stays. Layout 1 is the step from nothing
//! ([`Layout::form`]). The step is deterministic: members decide on the commands, and each computes
//! the same layout.
//!
//! A step works on seats (a partition and a rank) and on *levels*, one for each `n` in use, from
//! the smallest upwards. A node's load at a level is the number of partitions that have it among
//! their first `n` owners. Its *share* is the load that it should have: in proportion to the
//! weights, but at most one slot a partition for a node, at most one for a zone while there are at
//! least `n` zones, and at least one for each zone when there are fewer. For each level:
//!
//! 1. partitions that span too few zones get an owner of a missing zone;
//! 2. empty seats go to the relatively least loaded nodes;
//! 3. a node below its share takes seats from the relatively most loaded; a node that lost one is
//!    reseated at a higher level if somebody else there can better spare a seat;
//! 4. a node above its share gives seats to the relatively least loaded;
//! 5. what is still uneven is settled by chains of moves (`a` gives to `b`, which gives to `c`).
//!
//! Two owners of a partition that belong to different levels can swap seats, which moves no data
//! for the larger size; such swaps are tried before a new owner is. At last the order within each
//! level is settled, which moves no data at all: first owners (they coordinate) become even too,
//! and stay so when a node dies. Ties are broken by hash.
//!
//! # What this reaches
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
#[expect(clippy::module_inception, reason = "the file of the type that the folder is about")]
mod layout;
mod plan;

mod staged;
mod view_id;

pub mod reap_page;
pub mod view;

// The step from one layout to the next, and the order of fallbacks.
mod fallback;
mod step;

pub use self::{
    command::{Command, Member},
    error::LayoutError,
    layout::{Layout, LayoutHash},
    plan::{Move, NodeLoad, PartitionCount, Plan, SizePlan, ZoneSpan},
    staged::{Staged, StagedChange},
};
