//! A shard without threads, for tests and for benchmarks that count.

use std::{
    collections::VecDeque,
    mem,
    ops::ControlFlow,
    sync::{Arc, mpsc::Receiver},
    time::Duration,
};

use cartwheel_protocol::{
    Message, Replica, Report,
    id::{ClusterId, Incarnation, NodeId},
    request::Request,
    view::View,
};
use metrics::Counter;
use tokio::sync::oneshot;

use super::{Call, Inbox, Outbound, Parts, Reply, Shard, ShardEvent, ShardStorage, inbox};
use crate::{
    committer::{Commit, CommitSender, Overlay, ShardId, Watermarks, commit_round},
    config::NodeConfig,
    engine::Engine,
    load::{memory::Memory, throttle::Throttle},
    metrics::ShardMetrics,
};

/// How far the shard's clock is ahead of the real one. It stands still until that catches up.
const CLOCK_LEAD: Duration = Duration::from_secs(24 * 3_600);

/// The only shard of a node with the default configuration. The caller runs its turns and commits,
/// carries its messages and advances its clock, so the same calls always do the same work.
///
/// The methods panic if the inbox is full, the engine fails or the shard stops.
pub struct SteppedShard {
    pub(super) shard: Shard<Outbox>,
    pub(super) inbox: Inbox,
    pub(super) commits: Receiver<Commit>,
    engine: Arc<dyn Engine>,
}

/// The messages and reports that the caller has not taken yet.
#[derive(Default)]
pub(super) struct Outbox {
    messages: VecDeque<(NodeId, Message)>,
    reports: Vec<Report>,
}

impl SteppedShard {
    /// Creates the shard of node `id` over an engine, and lets it adopt `view`.
    pub fn new(id: NodeId, engine: Arc<dyn Engine>, view: &Arc<View>) -> Self {
        // The defaults of these two depend on the machine.
        let config = NodeConfig { shards: 1, memory_mib: 1 << 10, ..NodeConfig::default() };
        let core = config.core(ClusterId(1));
        let memory = Arc::new(Memory::from_config(&config));

        let (inbox, receiver) = inbox(config.message_queue, config.message_queue, &memory);
        let woken = inbox.clone();
        let wake = move |_, _| woken.notify(ShardEvent::Durable).expect("the shard is running");
        let (sender, commits) = CommitSender::without_committer();

        let overlay = Overlay::new(engine.clone(), ShardId(0));
        let mut shard = Shard::new(Parts {
            id: ShardId(0),
            shards: 1,
            replica: Replica::new(id, Incarnation(id.0), core),
            storage: ShardStorage::new(overlay, ShardId(0), 1, Counter::noop())
                .with_cache(config.record_cache_mib() << 20),
            prefetcher: None,
            time: Arc::new(|| 0),
            receiver,
            watermarks: Arc::new(Watermarks::new(1, Box::new(wake))),
            commits: sender,
            outbound: Outbox::default(),
            throttle: Arc::new(Throttle::from_config(&config)),
            memory,
            status: Arc::default(),
            metrics: ShardMetrics::new(),
        });
        shard.now = shard.started + CLOCK_LEAD;

        let mut this = Self { shard, inbox, commits, engine };
        this.adopt(view);
        this
    }

    /// Queues a view and runs one turn.
    pub fn adopt(&mut self, view: &Arc<View>) {
        self.inbox.notify(ShardEvent::View(view.clone())).expect("the shard is running");
        self.turn();
    }

    /// Queues a client's request, and returns the channel for its reply.
    pub fn queue(&self, request: Request) -> oneshot::Receiver<Reply> {
        let (reply, receiver) = oneshot::channel();
        let call = Call { request, reply, arrived: self.shard.now };
        self.inbox.request(call).expect("the inbox has room");
        receiver
    }

    /// Queues a peer's message.
    pub fn deliver(&self, from: NodeId, message: Message) {
        self.inbox.messages(from, vec![message]).expect("the inbox has room");
    }

    /// Advances the clock. Timers fire in the next turn.
    pub fn advance(&mut self, by: Duration) {
        self.shard.now += by;
    }

    /// Runs one turn.
    pub fn turn(&mut self) {
        assert_eq!(self.shard.run_turn(None), ControlFlow::Continue(()));
    }

    /// Runs one round of the committer, of which the shard learns in its next turn. Returns whether
    /// any step was waiting for it.
    pub fn commit(&mut self) -> bool {
        let commits: Vec<Commit> = self.commits.try_iter().collect();
        if commits.is_empty() {
            return false;
        }
        commit_round(self.engine.as_ref(), &self.shard.parts.watermarks, commits)
            .expect("the commit succeeds");
        true
    }

    /// Returns whether the shard has built its Merkle trees.
    pub fn has_trees(&self) -> bool {
        self.shard.parts.replica.trees_left() == 0
    }

    /// Takes the oldest message that the shard has sent, with its receiver.
    pub fn take_message(&mut self) -> Option<(NodeId, Message)> {
        self.shard.parts.outbound.messages.pop_front()
    }

    /// Takes the shard's reports to membership.
    pub fn take_reports(&mut self) -> Vec<Report> {
        mem::take(&mut self.shard.parts.outbound.reports)
    }
}

impl Outbound for Outbox {
    fn send(&mut self, to: NodeId, message: Message) {
        self.messages.push_back((to, message));
    }

    fn flush(&mut self) {}

    fn report(&mut self, report: Report) {
        self.reports.push(report);
    }
}
