//! The membership model: members that vote on layout changes, their disks and their messages.
//!
//! A *decree* is the outcome of one Paxos round on the next layout. In the data model a plan lists
//! the decrees. Here two or three production
//! [`Membership`](cartwheel_protocol::membership::Membership) state machines propose, vote, crash,
//! bump the view and finish a change. Their shards are stubs that only report progress.
//!
//! # Abstractions
//!
//! * Messages are never dropped explicitly, because an undelivered message is equivalent to a lost
//!   one. Two identical messages in flight are one, and a message that its receiver could only
//!   ignore is removed.
//! * There is no time. A proposal may follow any other event, within a budget, whatever its
//!   backoff.
//! * The gossip timer does not fire, so heartbeats stand still and no node is suspected. Members
//!   send each other directly what a decree needs from gossip: views and progress.
//! * A node that can no longer crash saves at once: nothing can be lost, and a late promise, vote
//!   or view is just a late message.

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
