//! Membership: who belongs to the cluster, who owns what, and who is thought to be down (paper
//! §4.8).
//!
//! Each node has one [`Membership`], beside its shards. Its knowledge spreads by *gossip*: rows
//! about every node (`roster.rs`) and the changes that operators staged. *Decrees* settle what
//! comes next (`paxos.rs`): first a joint view of the present and the next layout, then, when the
//! owners of the next one have caught up, that one alone (`change.rs`). A view is on disk before
//! any shard goes by it. *Failure detection* is a local opinion and has no part in any of this
//! (`detector.rs`). Which run of a store may speak for a node, and where it is reached, follows
//! from the runs that the store lists and those that others remember (`runs.rs`).
//!
//! A node without a view is no member yet: it asks its seeds for one, and stages its own join if it
//! is to be a member. A node that the present layout does not list any more drains, and is
//! forgotten when it has.
//!
//! The state machine is in `machine.rs`. Its parts have files of their own: `gossip.rs`,
//! `suspicion.rs`, `stage.rs`, `agreement.rs`, `adopt.rs`, `raise.rs` and `progress.rs`.

mod contacts;
mod decree;
mod detector;
mod roster;
mod runs;

mod message;
mod step;

mod change;
mod paxos;
mod selection;
mod settled;

mod machine;

pub use self::{
    change::{Progress, may_finish, outcome, who_must_catch_up},
    contacts::Contacts,
    decree::{Ballot, Decree, Proposal, Vote},
    detector::Evidence,
    machine::{CLOCK_MARGIN_MS, MemberConfig, Membership},
    message::{GossipDigest, MemberMessage},
    roster::{Beat, Label, Row, RowDigest, Status},
    runs::{Claim, Past, Run, Sighting, Sightings, Testimony, judge},
    selection::{ChangePreview, Disposition},
    step::{Choice, MemberEffect, MemberEffects, MemberInput, MemberTicket, MemberTimer, Saved},
};
pub use crate::layout::{Staged, StagedChange};
