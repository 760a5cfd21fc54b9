//! A shard whose caller does its I/O by hand, for tests and for benchmarks that count.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use cartwheel_protocol::{
    Config, Effect, Input, Message, Replica, Report,
    id::{ClusterId, Incarnation, NodeId},
    key::RecordKey,
    membership::ClusterTime,
    queue::Call,
    request::{Request, Response},
    view::View,
};

use super::{Dropped, Event, Io, Shard, Usage};
use crate::{
    Limits,
    commit::{Commit, ShardId, commit_round},
    engine::{Batch, Reader},
    storage::ShardStorage,
};

/// The only shard of a node with the default configuration. The caller runs its turns and commits,
/// carries its messages and advances its clock, so the same calls always do the same work.
pub struct ManualShard<E> {
    pub(super) shard: Shard<u64>,
    pub(super) io: Queues<E>,
    /// The number of commits of the engine.
    count: u64,
    /// The number of the last client.
    clients: u64,
}

/// The inputs that the shard has yet to take, and the outputs that the caller has.
pub(super) struct Queues<E> {
    pub(super) engine: E,
    pub(super) now: Duration,
    pub(super) inbox: VecDeque<Event<u64>>,
    pub(super) abandoned: BTreeSet<u64>,
    pub(super) page_pause: Duration,
    pub(super) has_room: bool,
    /// The number of steps after which the shard must stop.
    pub(super) steps_left: u64,
    pub(super) usage: Usage,
    pub(super) dropped: Vec<Dropped>,
    pub(super) commits: Vec<Commit>,
    pub(super) prefetches: VecDeque<RecordKey>,
    pub(super) replies: Vec<(u64, Response)>,
    messages: VecDeque<(NodeId, Message)>,
    reports: Vec<Report>,
}

impl<E: Reader> ManualShard<E> {
    /// Creates the shard of node `id` over an engine, and lets it adopt `view`.
    pub fn new(id: NodeId, engine: E, view: &Arc<View>) -> Self {
        let read_all_one_in = Config::NODE_READ_ALL_ONE_IN;
        let config = Arc::new(Config { read_all_one_in, ..Config::new(ClusterId(1)) });
        let replica = Replica::new(id, Incarnation(id.0), config);
        let io = Queues {
            engine,
            now: Duration::ZERO,
            inbox: VecDeque::new(),
            abandoned: BTreeSet::new(),
            page_pause: Duration::ZERO,
            has_room: true,
            steps_left: u64::MAX,
            usage: Usage::default(),
            dropped: Vec::new(),
            commits: Vec::new(),
            prefetches: VecDeque::new(),
            replies: Vec::new(),
            messages: VecDeque::new(),
            reports: Vec::new(),
        };
        let shard = Shard::new(replica, ShardId(0), 1, Limits::default());
        let mut manual = Self { shard, io, count: 0, clients: 0 };
        manual.adopt(view);
        manual
    }

    /// Queues a view and runs one turn.
    pub fn adopt(&mut self, view: &Arc<View>) {
        self.io.inbox.push_back(Event::View(view.clone()));
        self.turn();
    }

    /// Queues a request, and returns the number of its client.
    pub fn queue(&mut self, request: Request) -> u64 {
        self.clients += 1;
        let call = Call { request, client: self.clients, arrived: self.io.now };
        self.io.inbox.push_back(Event::Request(call));
        self.clients
    }

    /// Queues a peer's message.
    pub fn deliver(&mut self, from: NodeId, message: Message) {
        self.io.inbox.push_back(Event::Messages { from, messages: vec![message], at: self.io.now });
    }

    /// Advances the clock. Timers fire in the next turn.
    pub fn advance(&mut self, by: Duration) {
        self.io.now += by;
    }

    /// Runs one turn.
    pub fn turn(&mut self) {
        self.shard.turn(&mut self.io);
    }

    /// Runs one round, of which the shard learns in its next turn. `commit` makes a batch durable.
    /// Returns whether any step was waiting for that.
    ///
    /// # Errors
    /// Passes on the error of `commit`.
    pub fn commit<F>(
        &mut self,
        commit: impl FnOnce(&E, Batch) -> Result<(), F>,
    ) -> Result<bool, F> {
        let Queues { engine, commits, inbox, .. } = &mut self.io;
        let has_commits = !commits.is_empty();
        let count = self.count;
        let commit = |batch, count| {
            self.count = count;
            commit(engine, batch)
        };
        let advance = |_, step| inbox.push_back(Event::Durable(step));
        commit_round(mem::take(commits), count, commit, advance)?;
        Ok(has_commits)
    }

    /// Returns the replica.
    pub fn replica(&self) -> &Replica {
        self.shard.replica()
    }

    /// Takes the response to a client, if there is one yet.
    pub fn take_response(&mut self, client: u64) -> Option<Response> {
        let at = self.io.replies.iter().position(|(to, _)| *to == client)?;
        Some(self.io.replies.swap_remove(at).1)
    }

    /// Takes the oldest message that the shard has sent, with its receiver.
    pub fn take_message(&mut self) -> Option<(NodeId, Message)> {
        self.io.messages.pop_front()
    }

    /// Takes the shard's reports.
    pub fn take_reports(&mut self) -> Vec<Report> {
        mem::take(&mut self.io.reports)
    }
}

impl<E: Reader> Io for Queues<E> {
    type Client = u64;

    fn now(&self) -> Duration {
        self.now
    }

    fn cluster_time(&mut self) -> ClusterTime {
        ClusterTime::default()
    }

    fn receive(&mut self) -> Option<Event<u64>> {
        self.inbox.pop_front()
    }

    fn waiting_requests(&self) -> usize {
        self.inbox.iter().filter(|event| matches!(event, Event::Request(_))).count()
    }

    fn is_abandoned(&self, client: &u64) -> bool {
        self.abandoned.contains(client)
    }

    fn step(
        &mut self,
        replica: &mut Replica,
        storage: &mut ShardStorage,
        input: Input,
        effects: &mut Vec<Effect>,
    ) -> usize {
        self.steps_left -= 1;
        let mut records = storage.over(&self.engine);
        replica.step(&mut records, input, effects);
        records.read_bytes()
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.messages.push_back((to, message));
    }

    fn reply(&mut self, call: Call<u64>, response: Response) {
        self.replies.push((call.client, response));
    }

    fn report(&mut self, _: &Replica, report: Report) {
        self.reports.push(report);
    }

    fn flush(&mut self, commit: Option<Commit>) {
        self.commits.extend(commit);
    }

    fn prefetch(&mut self, key: RecordKey) {
        self.prefetches.push_back(key);
    }

    fn must_stop(&self) -> bool {
        self.steps_left == 0
    }

    fn note_dropped(&mut self, what: Dropped) {
        self.dropped.push(what);
    }

    fn has_room(&self) -> bool {
        self.has_room
    }

    fn note_usage(&mut self, usage: Usage) {
        self.usage = usage;
    }

    fn page_pause(&mut self) -> Duration {
        self.page_pause
    }
}
