//! A fixture that measures the metadata overhead of one key after many writes and restarts.

use cartwheel_protocol::{
    Config,
    context::Context,
    format,
    id::{AddId, ClusterId, NodeId, PutId},
    key::Key,
    object::Entry,
    record::Stored,
    request::{Operation, Response},
};
use cartwheel_simulator::scripted::{Replicas, Setup};

use crate::support::requests::{add_milk, cancel, key, sloppy};

const OWNERS: u64 = 3;

/// The write pattern applied to the key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Workload {
    /// Read-modify-write: each put uses the context of a preceding read.
    Register,
    /// Writes alternately add an item to a cart and remove it.
    Cart,
}

/// The size breakdown of a key's record at its first owner.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Cost {
    /// The number of version-vector entries.
    pub(crate) clock_entries: usize,
    /// Bytes of the context that a reader gets.
    pub(crate) context_bytes: usize,
    /// Bytes of the encoded record.
    pub(crate) record_bytes: usize,
    /// The payload size: values, SKUs and quantities.
    pub(crate) content_bytes: usize,
    /// Number of cancelled add_ids that are remembered.
    pub(crate) cancelled: usize,
}

/// The result of a read.
pub(crate) struct ReadResult {
    /// Number of values or additions.
    pub(crate) entries: usize,
    /// The causal context.
    pub(crate) context: Context,
}

/// A key that is written through each of its three owners.
pub(crate) struct WrittenKey {
    cluster: Replicas,
    key: Key,
    workload: Workload,
    /// The number of writes so far.
    writes: u64,
}

impl WrittenKey {
    /// Starts an empty cluster, which truncates version vectors to `clock_entries` if given.
    pub(crate) fn new(workload: Workload, clock_entries: Option<usize>) -> Self {
        let config = Config { clock_entries, ..Config::new(ClusterId(7)) };
        let cluster = Replicas::new(&Setup { nodes: OWNERS, config, ..Setup::default() });
        let bucket = match workload {
            Workload::Register => "default",
            Workload::Cart => "carts",
        };
        Self { cluster, key: key(bucket, "k"), workload, writes: 0 }
    }

    /// Restarts one node after the other, each under a new incarnation.
    pub(crate) fn rolling_restart(&mut self) {
        for id in self.cluster.ids() {
            self.restart(id);
        }
    }

    /// Restarts one node without losing unsynced writes.
    pub(crate) fn restart(&mut self, id: NodeId) {
        self.cluster.crash(id, usize::MAX);
        self.cluster.start(id);
        self.cluster.adopt(id);
    }

    /// Performs the next write, coordinated by `through`.
    pub(crate) fn write(&mut self, through: NodeId) {
        self.writes += 1;
        let id = u128::from(self.writes);
        let operation = match self.workload {
            Workload::Register => {
                let context = Some(self.read(through).context);
                let put_id = PutId(id);
                Operation::Put { context, put_id, time_us: 0, value: [7; 100].into() }
            }
            Workload::Cart if self.writes.is_multiple_of(2) => cancel(id - 1),
            Workload::Cart => add_milk(id),
        };
        let response = self.request(through, operation);
        assert!(matches!(response, Response::Written { .. }), "{response}");
    }

    /// Performs `count` writes, choosing coordinators round-robin.
    pub(crate) fn write_in_turn(&mut self, count: u64) {
        for number in 0..count {
            self.write(NodeId(1 + number % OWNERS));
        }
    }

    /// Reaps all garbage except the add ids of the newest `kept` writes.
    pub(crate) fn reap(&mut self, kept: u64) {
        let bound = AddId(self.writes.saturating_sub(kept).into());
        self.cluster.reap(NodeId(1), Some(bound));
    }

    /// Measures the record as it is now.
    pub(crate) fn cost(&mut self) -> Cost {
        let record_key = self.cluster.view.place(self.key.clone());
        let stored = self.cluster.stored(NodeId(1), &record_key);
        let Stored::Found(record) = stored else { panic!("n1 stores no record: {stored}") };
        let content = |entry: &Entry| match entry {
            Entry::Value(value) => value.bytes.len(),
            Entry::Addition(added) => added.item_bytes() + size_of_val(&added.quantity),
        };
        let entries = record.object.entries();
        Cost {
            clock_entries: record.object.seen().len(),
            context_bytes: self.read(NodeId(1)).context.encode().len(),
            record_bytes: format::encode_record(&record).len(),
            content_bytes: entries.iter().map(|(_, entry)| content(entry)).sum(),
            cancelled: record.object.cancelled().len(),
        }
    }

    /// Reads the key through this owner.
    pub(crate) fn read(&mut self, through: NodeId) -> ReadResult {
        match self.request(through, Operation::Get) {
            Response::Found { object, context, .. } => {
                ReadResult { entries: object.entries().len(), context }
            }
            other @ (Response::Held { .. } | Response::Written { .. } | Response::Refused(_)) => {
                panic!("{other}")
            }
        }
    }

    /// Sends a request and waits for its reply.
    fn request(&mut self, through: NodeId, operation: Operation) -> Response {
        let number = self.cluster.request(through, sloppy(self.key.clone(), operation));
        self.cluster.run_until_idle();
        self.cluster.replies.remove(&number).expect("all nodes are up")
    }
}
