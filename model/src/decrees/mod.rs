//! The membership model: members that vote on layout changes, their disks and their messages.
//!
//! A *decree* is the outcome of one Paxos round on the next layout. In the data model a plan lists
//! the decrees. Here a few production
//! [`Membership`](cartwheel_protocol::membership::Membership) state machines propose, vote, crash,
//! bump the view and finish a change. Their shards are stubs that only report progress.

mod checks;
mod cluster;
mod event;
mod host;
mod plan;

pub use self::{
    cluster::Cluster,
    event::Event,
    host::{Host, Packet},
    plan::{DecreePlan, Resize},
};
