//! The control thread's environment: its events, the state that it shares, and its outputs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_protocol::{
    Input,
    id::NodeId,
    membership::{LastSeenIncarnation, MemberEffects, MemberInput, MemberMessage, Membership},
    view::Epoch,
};

use super::Incarnations;
use crate::commit::Write;

/// An event for a [`Control`](super::Control).
#[derive(Clone, Debug)]
pub enum Event {
    /// A peer's message, a shard's report or observation, or a change to stage.
    Input(MemberInput),
    /// The connection to a peer has opened or closed. A refused connection counts as closed.
    Connection {
        /// The peer.
        node: NodeId,
        /// Whether it has opened.
        is_open: bool,
        /// Its wire version, unless it is closed by now.
        version: Option<u8>,
    },
    /// This peer has connected, and was [admitted](Incarnations::admit).
    Greeted(LastSeenIncarnation),
    /// A probe has found this node at the address of a seed.
    Seed(LastSeenIncarnation),
    /// No seed has this address any longer.
    SeedGone(Arc<str>),
    /// The [commits](Io::commit) up to this step are durable.
    Durable(u64),
}

/// The environment of a [`Control`](super::Control).
pub trait Io {
    /// Returns the monotonic time, since any fixed instant.
    fn now(&self) -> Duration;

    /// Returns the wall clock, in milliseconds since the Unix epoch.
    fn wall_ms(&self) -> u64;

    /// Returns a random number below `bound`, which is positive.
    fn random(&mut self, bound: u64) -> u64;

    /// Returns the membership state machine.
    fn membership(&self) -> &Membership;

    /// Runs one step of membership. Once the node must stop, steps have no effects.
    fn step(&mut self, input: MemberInput, effects: &mut MemberEffects);

    /// Returns the incarnations that handshakes announce and verify.
    fn incarnations(&self) -> &Incarnations;

    /// Returns the store's durable commit count, across all incarnations.
    fn durable_commits(&self) -> u64;

    /// Queues `writes` as one step, and returns its number, which exceeds all earlier ones. It must
    /// be followed by [`Event::Durable`].
    fn commit(&mut self, writes: Vec<Write>) -> u64;

    /// Stamps a message with the node's clock, and sends it at most once.
    fn send(&mut self, to: NodeId, message: MemberMessage);

    /// Requests a peer's clock, unless the cluster's time is agreed.
    fn query_clock(&mut self, peer: NodeId);

    /// Keeps the node connected to exactly these peers, at these addresses.
    fn set_peers(&mut self, peers: &BTreeMap<NodeId, Arc<str>>);

    /// Gives an input to every shard. A view also applies to the node's clock and handshakes.
    fn notify_shards(&mut self, input: Input);

    /// Stops the node, because a newer incarnation has superseded this one.
    fn displace(&mut self, newer: &LastSeenIncarnation);

    /// Tells the operator that a peer has another layout in this epoch.
    fn report_disagreement(&mut self, peer: NodeId, epoch: Epoch);
}
