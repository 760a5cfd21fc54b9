//! A shard's environment: its clock, its inbox and its outputs.

use std::{sync::Arc, time::Duration};

use cartwheel_protocol::{
    Effect, Input, Message, Replica, Report, id::NodeId, key::RecordKey, membership::ClusterTime,
    queue::Call, request::Response, view::View,
};

use crate::{
    commit::Commit,
    storage::{Loaded, ShardStorage},
};

/// An event in a shard's inbox. `C` is the handle for replying to a client.
#[derive(Clone, Debug)]
pub enum Event<C> {
    /// A client's request.
    Request(Call<C>),
    /// A client has stopped waiting for one of the shard's reads.
    Abandoned,
    /// A batch of messages from a peer.
    Messages {
        /// The sender.
        from: NodeId,
        /// The messages, in order.
        messages: Vec<Message>,
        /// Their arrival time.
        at: Duration,
    },
    /// A connection to a peer has opened.
    Connected {
        /// The peer.
        node: NodeId,
        /// The duration of the handshake.
        round_trip: Duration,
    },
    /// A new view, which is durable.
    View(Arc<View>),
    /// A locally generated input: a suspicion, a change in free disk space, or a command.
    Input(Input),
    /// A [prefetch](Io::prefetch) has ended.
    Fetched {
        /// The record's key.
        key: RecordKey,
        /// Its state in the engine, or `None` if the read failed.
        read: Option<Box<Loaded>>,
    },
    /// The shard's steps up to this one are durable.
    Durable(u64),
}

/// The memory that a shard's inputs occupy after they have left its inbox, in bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Usage {
    /// Requests in the request queue, and the objects of those that are running.
    pub in_flight: usize,
    /// Requests that wait for a prefetch.
    pub requests: usize,
    /// Messages that wait for a prefetch.
    pub messages: usize,
}

/// A peer's message that a shard has dropped because a queue was full or slow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Dropped {
    /// It would have waited for a prefetch.
    Message,
    /// It asked for a page.
    Page,
}

/// The environment of a [`Shard`](super::Shard). Only [`Io::step`] and [`Io::flush`] may block.
///
/// The provided methods describe a node that never stops, with ample memory and no throttle.
pub trait Io {
    /// The handle for replying to a client.
    type Client;

    /// Returns the monotonic time, since any fixed instant.
    fn now(&self) -> Duration;

    /// Returns the cluster's time for [`Input::Time`].
    fn cluster_time(&mut self) -> ClusterTime;

    /// Takes the next event from the inbox, without waiting.
    fn receive(&mut self) -> Option<Event<Self::Client>>;

    /// Returns the number of requests in the inbox.
    fn waiting_requests(&self) -> usize;

    /// Returns whether a client has stopped waiting.
    fn is_abandoned(&self, client: &Self::Client) -> bool;

    /// Runs one step of `replica`, on `storage` [over](ShardStorage::over) the engine. Returns the
    /// [size](crate::storage::Records::read_bytes) of the last record that the step has read.
    fn step(
        &mut self,
        replica: &mut Replica,
        storage: &mut ShardStorage,
        input: Input,
        effects: &mut Vec<Effect>,
    ) -> usize;

    /// Sends a message to a peer, at the latest in the next [flush](Self::flush).
    fn send(&mut self, to: NodeId, message: Message);

    /// Replies to a client, at the latest in the next [flush](Self::flush).
    fn reply(&mut self, call: Call<Self::Client>, response: Response);

    /// Handles a report of `replica`.
    fn report(&mut self, replica: &Replica, report: Report);

    /// Queues `commit` for a [round](crate::commit::commit_round), which must be followed by
    /// [`Event::Durable`]. Also sends all buffered messages and replies.
    fn flush(&mut self, commit: Option<Commit>);

    /// Starts to [read](Loaded::read) a record, which must be followed by [`Event::Fetched`].
    fn prefetch(&mut self, key: RecordKey);

    /// Learns that all effects of the last step have been passed on.
    fn end_step(&mut self, _replica: &Replica) {}

    /// Returns whether the shard must stop without processing the rest of its inbox.
    fn must_stop(&self) -> bool {
        false
    }

    /// Counts a dropped message.
    fn note_dropped(&mut self, what: Dropped);

    /// Learns how long a peer's write for a client took from its arrival to its fsync.
    fn note_copy_latency(&mut self, _took: Duration) {}

    /// Learns the shard's memory usage, whenever that may have changed.
    fn note_usage(&mut self, usage: Usage);

    /// Returns whether the node has the memory to start another request.
    fn has_room(&self) -> bool;

    /// Returns the memory that is left for the waiting and running requests of all shards.
    fn free_bytes(&self) -> usize {
        usize::MAX
    }

    /// Returns the pause that background work takes instead of one of `after_ms`.
    fn throttle_ms(&mut self, after_ms: u32) -> u32 {
        after_ms
    }

    /// Returns the pause that follows a page for a peer.
    fn page_pause(&mut self) -> Duration;
}
