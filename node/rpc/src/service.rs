//! The two tarpc services of a node, and the types that they exchange.
//!
//! Protocol messages, requests and responses are opaque bytes here, encoded by
//! [`cartwheel_protocol::format`]. Methods, fields and variants are encoded by position, so their
//! order is part of the wire format. Once that is released, add new methods at the end, and call
//! them only on a connection whose handshake chose a wire version that has them (rule U1).

use std::{fmt, pin::Pin, time::Duration};

pub use cartwheel_protocol::membership::ClusterTime;
use cartwheel_protocol::{
    BarrierStatus, PassScope,
    id::NodeId,
    request::{Request, Response},
};
use serde::{Deserialize, Serialize};

pub use crate::directory::Directory;
use crate::{
    codec::{Bytes, EncodedResponse},
    copies::{CopyError, CopyPage, CopyQuery},
    members::{ChangePreview, Changes, DiskError, DiskReport, Members, StageError},
    reaping::{ReapError, ReapSeen},
};

/// The service that nodes call on each other. Messages are one-way: a call returns once its batch
/// is queued, and replies arrive as separate messages.
#[tarpc::service]
pub trait Peer {
    /// Queues a batch of messages, in order. The sender is known from the handshake.
    async fn deliver(batch: Vec<Chunk>) -> Result<(), DeliverError>;
    /// Queues a chunk of a gossip message. Gossip has its own queue, so that it is not delayed by
    /// data.
    async fn gossip(chunk: Chunk) -> Result<(), DeliverError>;
}

/// The service that clients call.
#[tarpc::service]
pub trait ClientApi {
    /// Executes an encoded [`Request`] and returns an encoded [`Response`].
    async fn request(request: Bytes) -> Result<EncodedResponse, RequestError>;
    /// Returns the node's current layout, or `None` if it does not have one yet.
    async fn directory() -> Option<Directory>;
    /// Returns the node's status and counters.
    async fn status() -> Status;
    /// Returns the cluster state as the node sees it.
    async fn members() -> Members;
    /// Stages layout changes, all or none, and previews their effect together with the changes
    /// already staged. With `only_plan` this is a dry run. Both need an admin certificate.
    async fn stage(changes: Changes, only_plan: bool) -> Result<ChangePreview, StageError>;
    /// Starts reaping (garbage collection of tombstones) in the partitions of which the node is the
    /// first owner. Cancelled add_ids up to `up_to`, if given, are collected too.
    async fn reap(up_to: Option<u128>) -> Result<(), ReapError>;
    /// Returns the progress of reaping on the node.
    async fn reaping() -> ReapSeen;
    /// Returns one page of the records that the node stores for a partition, hints included.
    async fn copies(query: CopyQuery) -> Result<CopyPage, CopyError>;
    /// Returns the node's wall clock and the cluster's time. Clients also use it as a ping.
    async fn clock() -> Clocks;
    /// Requests a barrier pass of every shard, if a scope is given, and then returns the status of
    /// each; none if the node is not serving.
    async fn barrier(request: Option<PassScope>) -> Vec<BarrierStatus>;
    /// Measures the node's free space and live data, or returns why it cannot.
    async fn disk() -> Result<DiskReport, DiskError>;
    /// Receives the part at `offset` of an encoded [`Request`] that is longer than a frame, and
    /// discards what this connection has uploaded beyond that offset. It needs wire version 6 and
    /// an admin certificate.
    async fn upload(offset: u32, part: Bytes) -> Result<(), RequestError>;
    /// Executes the request that this connection has uploaded, like `request`.
    async fn request_uploaded() -> Result<EncodedResponse, RequestError>;
}

/// A node's clocks, as times since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Clocks {
    /// The node's own wall clock.
    pub wall: Duration,
    /// The cluster's time, if it is agreed (rule K1).
    pub cluster: Option<Duration>,
}

/// The future returned by [`LocalNode::request`].
pub type LocalResponse = Pin<Box<dyn Future<Output = Result<Response, RequestError>> + Send>>;

/// A node in the same process as its client. Requests bypass the network and authorization.
pub trait LocalNode: fmt::Debug + Send + Sync {
    /// Returns the node's id, or `None` while it is not serving.
    fn id(&self) -> Option<NodeId>;

    /// Returns the cluster's time (rule K1).
    fn cluster_time(&self) -> ClusterTime;

    /// Waits until the cluster's time is agreed, but only in the first seconds after a start.
    fn await_cluster_time(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;

    /// Executes one request. Dropping the future does not cancel a write.
    fn request(&self, request: Request) -> LocalResponse;

    /// Counts the memory of an HTTP body against the node's budget, until the result is
    /// dropped. Returns `None` while the node is not serving.
    fn count_body(&self, bytes: usize) -> Option<Box<dyn Send + Sync>>;

    /// Reports that an HTTP body has found no memory, so that the node disconnects slow readers.
    fn report_memory_shortage(&self);
}

/// The state of the token file on a node's HTTP port.
#[derive(Clone, Debug)]
pub struct TokenReport {
    /// The value for [`Status::tokens`].
    pub in_use: String,
    /// The part of [`Status::problems`] that concerns the file and its tokens.
    pub problems: Vec<String>,
    /// When the next valid token expires, in seconds since the Unix epoch.
    pub next_expiry_s: Option<u64>,
}

impl TokenReport {
    /// Returns a report without problems and without a token that expires.
    pub fn new(in_use: String) -> Self {
        Self { in_use, problems: Vec::new(), next_expiry_s: None }
    }
}

/// A message, or a fragment of one that is too large for a batch. The fragments of a message are
/// sent consecutively on one connection.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Chunk {
    /// An unfragmented message.
    Whole(Bytes),
    /// A fragment other than the last.
    Part {
        /// The fragment's index, from 0.
        number: u32,
        /// The fragment's payload.
        bytes: Bytes,
    },
    /// The last fragment, which completes the message.
    Last {
        /// The fragment's index, from 0.
        number: u32,
        /// The fragment's payload.
        bytes: Bytes,
    },
}

impl Chunk {
    /// Returns the size of the payload in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Whole(bytes) | Self::Part { bytes, .. } | Self::Last { bytes, .. } => {
                bytes.0.len()
            }
        }
    }
}

/// The reason why a node dropped a batch of peer messages.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum DeliverError {
    /// The node's queue is full.
    #[error("overloaded: the batch is dropped")]
    Overloaded,
    /// A message could not be decoded. The connection is closed.
    #[error("undecodable: {0}")]
    Undecodable(String),
}

/// The reason why a node rejected a request before processing it. The request had no effect.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum RequestError {
    /// The node's limit of requests in flight is reached. Retry later or at another node.
    #[error("overloaded: the request had no effect; try again later")]
    Overloaded,
    /// The node is shutting down. Retry at another node.
    #[error("the node is shutting down: the request had no effect")]
    ShuttingDown,
    /// The request's causal context is corrupt.
    #[error("the causal context is corrupt; read the key again to get a valid one")]
    CorruptContext,
    /// The request could not be decoded.
    #[error("undecodable request: {0}")]
    Undecodable(String),
    /// The node has been removed from the cluster. Retry at another node.
    #[error("the node was removed from the cluster: the request had no effect")]
    Removed,
    /// The client's certificate does not authorize this operation or this key.
    #[error("this requires a certificate for admin.cartwheel.internal")]
    Forbidden,
}

/// The status and counters of one node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Status {
    /// The node's id.
    pub node: u64,
    /// The node's name.
    pub name: String,
    /// The id of the node's cluster.
    pub cluster: u64,
    /// A random id that changes with every start of the process.
    pub incarnation: u64,
    /// The incarnations that this node can attribute, each with its node's id: its own recent ones,
    /// and the latest of each peer.
    pub known_incarnations: Vec<(u64, u64)>,
    /// The version of the binary, which also marks a build with mutants.
    pub version: String,
    /// The node's current view, formatted like [`ViewSeen::id`](crate::members::ViewSeen::id).
    pub view: String,
    /// The name of the storage engine.
    pub engine: String,
    /// Whether the node is shutting down and rejects new requests.
    pub is_draining: bool,
    /// The active mutant (a deliberately broken protocol rule), in test builds that have them.
    pub mutant: Option<String>,
    /// The ids of the suspected peers that are disconnected or have been silent for 5 s, sorted.
    pub suspected: Vec<u64>,
    /// The ids of the connected peers, sorted.
    pub connected: Vec<u64>,
    /// Counters by name. Later versions may add more.
    pub counts: Vec<(String, u64)>,
    /// The addresses of the seeds that the node was started with.
    pub seeds: Vec<String>,
    /// The access tokens that the node's HTTP port accepts: the fingerprint of their file, `none`,
    /// or `not required`. It is `None` without an HTTP port.
    pub tokens: Option<String>,
    /// What needs an operator on this node: one sentence each, without the node's name or a final
    /// period. Any problem makes the cluster `not healthy`.
    pub problems: Vec<String>,
}

impl Status {
    /// The name of the counter that holds the store's size on disk, in bytes.
    pub const STORE_BYTES: &str = "store-bytes";
    /// The name of the counter that holds how much of that waits to be freed, in bytes.
    pub const RECLAIMABLE_BYTES: &str = "store-reclaimable-bytes";
    /// The name of the counter that is 1 while the disk is too full even for replication.
    pub const REFUSES_REPLICATION: &str = "refuses-replication";

    /// Returns the counter `name`, or `None` if the node does not report it.
    pub fn count(&self, name: &str) -> Option<u64> {
        self.counts.iter().find(|(known, _)| known == name).map(|(_, count)| *count)
    }
}
