//! Decrees: members that vote on layouts, their disks and their messages as one value, explored
//! through every order of events.
//!
//! In a [`crate::world::World`] a plan lists the decrees. Here members vote on them: two or three
//! of a node's own [`cartwheel_protocol::membership::Membership`]s propose, vote, crash, raise the
//! view and finish a change. Their shards are stubs that only report on their views.
//!
//! # What is left out, and why nothing is missed
//!
//! * A message is never lost on purpose: one that is never delivered is as good as lost. Two
//!   identical messages in flight are one, and a message that its receiver could only ignore is
//!   dropped.
//! * Time does not pass: a proposal may follow any other event, within a budget, whatever pause was
//!   chosen.
//! * The timer of gossip does not fire, so that heartbeats stand still and nobody is suspected.
//!   Members tell each other directly what gossip must bring for a decree: views and progress.
//! * A node that cannot crash any more saves at once: nothing can be lost, and a late promise, vote
//!   or view is a late message.

mod checks;
mod cluster;
mod event;
mod host;
mod plan;

pub use self::{
    cluster::Cluster,
    event::Event,
    host::{Host, Packet},
    plan::DecreePlan,
};
