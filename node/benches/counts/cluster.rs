//! A cluster of real shards on one thread, which counts what they send and store.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use cartwheel_driver::shard::ManualShard;
use cartwheel_node::engine::{Batch, Engine, EngineError, EngineReader, Layer, MemoryEngine};
use cartwheel_protocol::{
    Message, Report,
    bucket::Bucket,
    format,
    id::{NodeId, Zone},
    key::{Key, Partitions},
    request::Response,
    ring::{Command, Layout, Member},
    view::{Change, View},
};

use crate::count::{BYTES_SENT, BYTES_STORED, MESSAGES, OPERATIONS};

/// The initial number of nodes, which is also the replication factor.
pub(crate) const NODES: usize = 3;
/// Few partitions, so that each has several pages of records to move.
const PARTITIONS: u32 = 8;
/// The step by which the clocks advance while background work runs.
const TICK: Duration = Duration::from_millis(1);
/// The number of ticks within which background work must end.
const MAX_TICKS: usize = 60_000;

type Node = ManualShard<EngineReader>;

/// Nodes with one shard each. Their clocks stand still during requests, so no timer fires.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    view: Arc<View>,
    /// The number of records that all nodes have deleted.
    deleted: Arc<AtomicUsize>,
    /// Whether to send the next message twice, which the gate must notice.
    pub(crate) repeats_next_message: bool,
}

/// An in-memory engine that counts its writes.
struct CountingEngine {
    memory: MemoryEngine,
    deleted: Arc<AtomicUsize>,
}

impl Cluster {
    /// Returns an empty cluster that has built its Merkle trees, which every write then updates.
    pub(crate) fn new() -> Self {
        let partitions = Partitions::new(PARTITIONS).expect("a power of two");
        let layout = Layout::form((0..NODES).map(member), partitions, Bucket::built_in());
        let view = Arc::new(View::new(Arc::new(layout.expect("a valid layout"))));
        let deleted = Arc::default();
        let mut cluster = Self { nodes: Vec::new(), view, deleted, repeats_next_message: false };
        (0..NODES).for_each(|_| cluster.start_node());
        let has_trees = |node: &Node| node.replica().trees_left() == 0;
        cluster.tick_until("building trees", |nodes| nodes.iter().all(has_trees));
        cluster
    }

    /// Passes an encoded request to a node, runs all that it causes, and returns the encoded
    /// response, which is never a refusal.
    pub(crate) fn call(&mut self, node: usize, request: &[u8]) -> Vec<u8> {
        let request = format::decode_request(request).expect("a valid request");
        let client = self.nodes[node].queue(request);
        self.run_until_idle();
        let response = self.nodes[node].take_response(client).expect("a request needs no timer");
        assert!(!matches!(response, Response::Refused(_)), "{response}");
        OPERATIONS.add(1);
        format::encode_response(&response)
    }

    /// Returns the joint view in which one more node joins, and how many of `keys` it will own.
    pub(crate) fn plan_join(&self, keys: impl Iterator<Item = Key>) -> (Arc<View>, usize) {
        let joiner = member(self.nodes.len());
        let id = joiner.id;
        let next = self.view.layout().step(&[Command::Join(joiner)], false);
        let next = Arc::new(next.expect("the node may join"));
        let moves = |key: &Key| next.owns(id, next.partitions().of(key), NODES as u8);
        let moving = keys.filter(moves).count();
        (Arc::new(self.view.joint(1, next, Change::default(), self.view.reaped())), moving)
    }

    /// Runs a planned join: the new node catches up, and then the former owners hand off and delete
    /// the `moving` records.
    pub(crate) fn join(&mut self, joint: &Arc<View>, moving: usize) {
        self.adopt(joint.clone());
        self.start_node();
        let caught_up = Report::CaughtUp(joint.id());
        self.tick_until("catch-up", |nodes| nodes[NODES].take_reports().contains(&caught_up));
        self.adopt(Arc::new(joint.finished().expect("a joint view")));
        let deleted = self.deleted.clone();
        self.tick_until("handoff", |_| deleted.load(Ordering::Relaxed) == moving);
        OPERATIONS.add(moving);
    }

    fn start_node(&mut self) {
        let engine = CountingEngine { memory: MemoryEngine::new(), deleted: self.deleted.clone() };
        let engine = EngineReader::new(Arc::new(engine));
        self.nodes.push(Node::new(id(self.nodes.len()), engine, &self.view));
    }

    fn adopt(&mut self, view: Arc<View>) {
        self.nodes.iter_mut().for_each(|node| node.adopt(&view));
        self.view = view;
    }

    fn tick_until(&mut self, work: &str, mut is_done: impl FnMut(&mut [Node]) -> bool) {
        for _ in 0..MAX_TICKS {
            self.run_until_idle();
            if is_done(&mut self.nodes) {
                return;
            }
            self.nodes.iter_mut().for_each(|node| node.advance(TICK));
        }
        panic!("{work} has not ended after {MAX_TICKS} ticks of {TICK:?}");
    }

    /// Gives the nodes turns until none of them has anything to commit or to send.
    fn run_until_idle(&mut self) {
        let mut is_busy = true;
        while is_busy {
            is_busy = false;
            for from in 0..self.nodes.len() {
                self.nodes[from].turn();
                let committed =
                    self.nodes[from].commit(|reader, batch| reader.engine.commit(batch));
                is_busy |= committed.expect("a commit in memory");
                while let Some((to, message)) = self.nodes[from].take_message() {
                    is_busy = true;
                    self.send(id(from), to, &message);
                    if std::mem::take(&mut self.repeats_next_message) {
                        self.send(id(from), to, &message);
                    }
                }
            }
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: &Message) {
        let bytes = format::encode_message(message);
        MESSAGES.add(1);
        BYTES_SENT.add(bytes.len());
        let message = format::decode_message(&bytes).expect("a valid message");
        self.nodes[(to.0 - id(0).0) as usize].deliver(from, message);
    }
}

impl Layer for CountingEngine {
    fn below(&self) -> &dyn Engine {
        &self.memory
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        BYTES_STORED.add(batch.bytes());
        let deleted = batch.iter().filter(|(_, value)| value.is_none()).count();
        self.deleted.fetch_add(deleted, Ordering::Relaxed);
        self.memory.commit(batch)
    }
}

/// Returns a node's id, which is as long as a random one in any encoding.
fn id(node: usize) -> NodeId {
    NodeId(0x9e37_79b9_7f4a_7c15 + node as u64)
}

fn member(node: usize) -> Member {
    Member {
        id: id(node),
        name: format!("n{node}").into(),
        address: format!("n{node}:7400").into(),
        zone: Zone("z1".into()),
        weight: 1,
    }
}
