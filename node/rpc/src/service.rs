//! The two tarpc services of a node, and the types that they exchange.
//!
//! Protocol messages, requests and responses are opaque bytes here, encoded by
//! [`cartwheel_protocol::format`]. Methods, fields and variants are encoded by position, so their
//! order is part of the wire format; add new methods at the end, and call them only on a
//! connection whose handshake chose a wire version that has them (rule U1).

use std::{fmt, iter, pin::Pin, time::Duration};

use cartwheel_protocol::{
    BarrierStatus, PassScope,
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId, Spread},
    id::{ClusterId, NodeId},
    key::{Key, Partition, Partitions},
    layout::Layout,
    request::{Request, Response},
    view::{Epoch, View},
};
use serde::{Deserialize, Serialize};

use crate::{
    codec::{Bytes, EncodedResponse},
    copies::{CopyError, CopyPage, CopyQuery},
    listing::{ListPage, ListQuery},
    members::{ChangePreview, Members, NewChange, StageError},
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
    /// already staged. With `only_plan` this is a dry run.
    async fn stage(changes: Vec<NewChange>, only_plan: bool) -> Result<ChangePreview, StageError>;
    /// Starts reaping (garbage collection of tombstones) in the partitions of which the node is the
    /// first owner. Cancelled add_ids up to `up_to`, if given, are collected too.
    async fn reap(up_to: Option<u128>) -> Result<(), ReapError>;
    /// Returns the progress of reaping on the node.
    async fn reaping() -> ReapSeen;
    /// Returns one page of the records that the node stores for a partition, hints included.
    async fn copies(query: CopyQuery) -> Result<CopyPage, CopyError>;
    /// Returns one page of the keys that the node stores in a range of partitions.
    async fn list(query: ListQuery) -> Result<ListPage, CopyError>;
    /// Returns the node's wall clock, as the time since the Unix epoch.
    async fn clock() -> Duration;
    /// Requests a barrier pass of every shard, if a scope is given, and then returns the status of
    /// each; none if the node is not serving. Requires wire version 2.
    async fn barrier(request: Option<PassScope>) -> Vec<BarrierStatus>;
}

/// The future returned by [`LocalNode::request`].
pub type LocalResponse = Pin<Box<dyn Future<Output = Result<Response, RequestError>> + Send>>;

/// A node in the same process as its client. Requests bypass the network and authorization.
pub trait LocalNode: fmt::Debug + Send + Sync {
    /// Returns the node's id, or `None` while it is not serving.
    fn id(&self) -> Option<NodeId>;

    /// Returns the node's wall clock, as the time since the Unix epoch.
    fn clock(&self) -> Duration;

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
    /// Why the file on disk is not the one in use, as one of [`Status::problems`].
    pub problem: Option<String>,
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

/// The client's view of a layout: members, buckets, and the owners (primary replicas) of each
/// partition.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Directory {
    /// The cluster's id.
    pub cluster: u64,
    /// The layout's version number, which increases with every change.
    pub layout: u64,
    /// The number of the decree that began the layout change in progress, or 0 if there is none.
    pub decree: u64,
    /// The layout's hash.
    pub hash: u128,
    /// The number of partitions.
    pub partitions: u32,
    /// The members, sorted by id.
    pub members: Vec<MemberEntry>,
    /// The buckets, sorted by name.
    pub buckets: Vec<BucketEntry>,
    /// The names of the closed buckets, each with the restore for which it is closed.
    pub restores: Vec<(String, RestoreId)>,
    /// The number of owners listed per partition. A bucket uses the first N of them.
    pub width: u8,
    /// The owners of all partitions in partition order, as `width` indexes into `members` each.
    pub owners: Vec<u16>,
    /// The layout that the cluster is changing to, if a change is in progress.
    pub next: Option<Box<Self>>,
}

/// A member of the cluster, as listed in a [`Directory`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct MemberEntry {
    /// The node's id.
    pub node: u64,
    /// The node's name, a label that need not be unique over time.
    pub name: String,
    /// The node's advertised address, as `host:port`.
    pub address: String,
    /// The node's zone (its failure domain).
    pub zone: String,
    /// The node's weight. Its share of the partitions is proportional to it.
    pub weight: u32,
}

/// The definition of a bucket: a namespace of keys with its own replication settings.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BucketEntry {
    /// The bucket's name.
    pub name: String,
    /// The replication factor N.
    pub n: u8,
    /// Whether its keys hold carts, not registers.
    pub is_cart: bool,
    /// Whether concurrent puts are resolved by timestamp instead of being kept as siblings.
    pub is_last_write_wins: bool,
    /// Whether the write quorum counts distinct zones instead of nodes.
    pub is_spread_over_zones: bool,
    /// The minimum R of a strict read.
    pub strict_r: u8,
    /// The minimum W of a strict write.
    pub strict_w: u8,
    /// The maximum number of cancelled add_ids that a cart remembers.
    pub cancelled_bound: u32,
    /// The default read quorum R, or 0 while the bucket is closed for a restore.
    pub r: u8,
    /// The default write quorum W, or 0 while the bucket is closed for a restore.
    pub w: u8,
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

    /// Returns the counter `name`, or `None` if the node does not report it.
    pub fn count(&self, name: &str) -> Option<u64> {
        self.counts.iter().find(|(known, _)| known == name).map(|(_, count)| *count)
    }
}

/// The error of [`Directory::check`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the layout that the node sent is inconsistent: {0}")]
pub struct BadDirectory(&'static str);

impl Directory {
    /// Builds the directory for a layout. Deleted buckets are omitted.
    pub fn new(cluster: ClusterId, layout: &Layout) -> Self {
        let members = layout.members().iter().map(|member| MemberEntry {
            node: member.id.0,
            name: member.name.to_string(),
            address: member.address.to_string(),
            zone: member.zone.to_string(),
            weight: member.weight,
        });
        let partitions = layout.partitions();
        let owners = partitions.iter().flat_map(|partition| layout.owner_indexes(partition));
        let owners: Vec<u16> = owners.copied().collect();
        let buckets = || layout.buckets().iter().filter(|bucket| !bucket.is_deleted());
        let restores = buckets().filter_map(|of| Some((of.name.to_string(), of.restore?)));
        Self {
            cluster: cluster.0,
            layout: layout.number(),
            decree: 0,
            hash: layout.hash().0,
            partitions: partitions.count(),
            members: members.collect(),
            buckets: buckets().map(BucketEntry::new).collect(),
            restores: restores.collect(),
            width: (owners.len() / partitions.count() as usize) as u8,
            owners,
            next: None,
        }
    }

    /// Builds the directory for a view, with both layouts if it is a joint view.
    pub fn of_view(cluster: ClusterId, view: &View) -> Self {
        let next = view.next().map(|next| Box::new(Self::new(cluster, next)));
        Self { decree: view.id().decree, next, ..Self::new(cluster, view.layout()) }
    }

    /// Returns the epoch of the view. Directories of one epoch have the same layouts.
    pub fn epoch(&self) -> Epoch {
        Epoch { layout: self.layout, decree: self.decree }
    }

    /// Returns this layout, and then the next one if a change is in progress.
    pub fn layouts(&self) -> impl Iterator<Item = &Self> {
        iter::once(self).chain(self.next.as_deref())
    }

    /// Validates a directory received from a node.
    ///
    /// # Errors
    /// Returns [`BadDirectory`] if the partition count or the table of owners is inconsistent.
    pub fn check(&self) -> Result<(), BadDirectory> {
        if Partitions::new(self.partitions).is_none() {
            return Err(BadDirectory("the number of partitions is no power of two"));
        }
        if self.owners.len() != self.partitions as usize * usize::from(self.width) {
            return Err(BadDirectory("the owners are too many or too few"));
        }
        if self.owners.iter().any(|owner| usize::from(*owner) >= self.members.len()) {
            return Err(BadDirectory("an owner is no member"));
        }
        self.next.as_deref().map_or(Ok(()), Self::check)
    }

    /// Returns the bucket `name`, if it exists.
    pub fn bucket(&self, name: &str) -> Option<&BucketEntry> {
        self.buckets.iter().find(|bucket| bucket.name == name)
    }

    /// Returns the restore for which the bucket `name` is closed, if it is.
    pub fn restore_of(&self, name: &str) -> Option<RestoreId> {
        self.restores.iter().find(|(bucket, _)| bucket == name).map(|(_, restore)| *restore)
    }

    /// Returns the member with the id `node`, if there is one.
    pub fn member(&self, node: NodeId) -> Option<&MemberEntry> {
        self.members.iter().find(|member| member.node == node.0)
    }

    /// Returns the partition of a key. It is `None` only if [`Directory::check`] fails.
    pub fn partition(&self, key: &Key) -> Option<Partition> {
        Partitions::new(self.partitions).map(|partitions| partitions.of(key))
    }

    /// Returns the owners of `key` in `bucket`, or `None` if the bucket does not exist.
    pub fn owners_of(&self, bucket: &str, key: &[u8]) -> Option<Vec<&MemberEntry>> {
        let bucket = self.bucket(bucket)?.bucket_name()?;
        Some(self.owners(&Key::new(bucket, key)))
    }

    /// Returns the N owners of a key in preference order, or none if its bucket does not exist.
    pub fn owners(&self, key: &Key) -> Vec<&MemberEntry> {
        let partition = self.partition(key);
        partition.map_or_else(Vec::new, |partition| self.owners_in(key.bucket.as_str(), partition))
    }

    /// Returns the N owners of a bucket's partition in preference order, or none if the bucket does
    /// not exist.
    pub fn owners_in(&self, bucket: &str, partition: Partition) -> Vec<&MemberEntry> {
        let Some(bucket) = self.bucket(bucket) else { return Vec::new() };
        let width = usize::from(self.width);
        let listed = self.owners.iter().skip(partition.0 as usize * width).take(width);
        let owners = listed.take(usize::from(bucket.n));
        owners.filter_map(|index| self.members.get(usize::from(*index))).collect()
    }
}

impl BucketEntry {
    /// Converts the protocol's bucket to its wire form.
    pub fn new(bucket: &Bucket) -> Self {
        let (r, w) = if bucket.restore.is_some() { (0, 0) } else { (bucket.r, bucket.w) };
        Self {
            name: bucket.name.to_string(),
            n: bucket.n,
            is_cart: bucket.kind == Kind::Cart,
            is_last_write_wins: bucket.conflict == Conflict::LastWriteWins,
            is_spread_over_zones: bucket.spread == Spread::Zone,
            strict_r: bucket.strict_r,
            strict_w: bucket.strict_w,
            cancelled_bound: bucket.cancelled_bound,
            r,
            w,
        }
    }

    /// Returns whether the bucket is being restored, and therefore refuses other requests.
    pub fn is_closed(&self) -> bool {
        self.r == 0
    }

    /// Returns the parsed name, or `None` if it is invalid.
    pub fn bucket_name(&self) -> Option<BucketName> {
        BucketName::new(&self.name)
    }
}

impl fmt::Display for MemberEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ({})", self.name, NodeId(self.node), self.address)
    }
}
