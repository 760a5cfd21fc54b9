//! The two tarpc services that a node offers on its one address, and their values.
//!
//! Messages, requests and responses travel as the bytes that [`cartwheel_protocol::format`] makes
//! of them: what tarpc sees of them never changes. Methods and values are encoded by position:
//! those of a format stay as they are and in their order; new methods are added at the end.

use std::{fmt, pin::Pin};

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, Spread},
    id::{ClusterId, NodeId},
    key::{Key, Partition, Partitions},
    layout::Layout,
    request::{Request, Response},
};
use serde::{Deserialize, Serialize};

use crate::{
    codec::{Answer, Bytes},
    copies::{CopyError, CopyPage, CopyQuery},
    members::{ChangePreview, Members, NewChange, StageError},
    reaping::{ReapError, ReapSeen},
};

/// The service for peers. A call returns when the batch is queued, not when it is handled: messages
/// between replicas go one way, and their answers are messages too.
#[tarpc::service]
pub trait Peer {
    /// Queues a batch of messages, in order. The handshake told who sends them.
    async fn deliver(batch: Vec<Piece>) -> Result<(), DeliverError>;
    /// Queues the next piece of gossip between memberships. It has an order of its own, so that
    /// gossip does not wait behind data.
    async fn gossip(piece: Piece) -> Result<(), DeliverError>;
}

/// The service for clients.
#[tarpc::service]
pub trait ClientApi {
    /// Carries out one encoded [`cartwheel_protocol::request::Request`] and returns an encoded
    /// [`cartwheel_protocol::request::Response`].
    async fn request(request: Bytes) -> Result<Answer, RequestError>;
    /// Returns the layout: which nodes own which partitions.
    async fn directory() -> Option<Directory>;
    /// Returns the node's state and counters.
    async fn status() -> Status;
    /// Returns the cluster's state as the node knows it.
    async fn members() -> Members;
    /// Stages changes, all or none of them, and returns what they do to the layout together with
    /// those that are staged already. With `only_plan` nothing is staged.
    async fn stage(changes: Vec<NewChange>, only_plan: bool) -> Result<ChangePreview, StageError>;
    /// Begins a run of reap rounds over all partitions of which the node is the first owner.
    /// Cancelled add_ids up to `up_to` may go; without it none.
    async fn reap(up_to: Option<u128>) -> Result<(), ReapError>;
    /// Returns how far the node's runs of reap rounds are.
    async fn reaping() -> ReapSeen;
    /// Returns a page of what the node itself holds of a partition, hints included.
    async fn copies(query: CopyQuery) -> Result<CopyPage, CopyError>;
}

/// The result of a request to a [`LocalNode`].
pub type LocalAnswer = Pin<Box<dyn Future<Output = Result<Response, RequestError>> + Send>>;

/// A node in its client's own process: it takes requests without a connection, and with all rights.
pub trait LocalNode: fmt::Debug + Send + Sync {
    /// The node's id, while it serves.
    fn id(&self) -> Option<NodeId>;

    /// Carries out one request. A write goes on when the future is dropped.
    fn request(&self, request: Request) -> LocalAnswer;
}

/// A message, or a part of one that is too long for a batch. The parts of one message follow each
/// other on one connection, with no part of another message in between.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Piece {
    /// A whole message.
    Whole(Bytes),
    /// A part that others follow.
    Part {
        /// The part's number, from zero.
        number: u32,
        /// The part's bytes.
        bytes: Bytes,
    },
    /// The last part: the message is put together and handled whole.
    Last {
        /// The part's number, from zero.
        number: u32,
        /// The part's bytes.
        bytes: Bytes,
    },
}

impl Piece {
    /// The number of message bytes in this piece.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Whole(bytes) | Self::Part { bytes, .. } | Self::Last { bytes, .. } => {
                bytes.0.len()
            }
        }
    }
}

/// The beginning of keys that only operators and nodes read and write: access keys are there.
pub const RESERVED: &[u8] = b"\0cartwheel/";

/// Why a batch was dropped.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum DeliverError {
    /// The node's queue is full.
    #[error("overloaded: the batch is dropped")]
    Overloaded,
    /// The bytes decode to no message; the connection is closed.
    #[error("undecodable: {0}")]
    Undecodable(String),
}

/// Why a request never reached the replica: nothing was started.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum RequestError {
    /// The node has as many requests in flight as it admits.
    #[error("overloaded: nothing was started; try again later")]
    Overloaded,
    /// The node is shutting down and admits no more requests.
    #[error("the node is shutting down: nothing was started")]
    ShuttingDown,
    /// The context in the request is damaged.
    #[error("the context is damaged; read the key again and use the context of that read")]
    DamagedContext,
    /// The bytes decode to no request.
    #[error("undecodable request: {0}")]
    Undecodable(String),
    /// The node was removed from the cluster.
    #[error("the node was removed from the cluster: nothing was started")]
    Removed,
    /// The client's certificate does not allow the operation, or does not allow it on that key.
    #[error("that needs a certificate for admin.cartwheel.internal: nothing was started")]
    Forbidden,
}

/// A layout as clients need it: enough to find a key's owners.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Directory {
    /// The cluster's id.
    pub cluster: u64,
    /// The layout's number.
    pub layout: u64,
    /// The layout's hash.
    pub hash: u128,
    /// The number of partitions.
    pub partitions: u32,
    /// The members, by id.
    pub members: Vec<Seat>,
    /// The buckets, by name.
    pub buckets: Vec<BucketEntry>,
    /// The number of owners listed for each partition.
    pub width: u8,
    /// For each partition in order, `width` indexes into `members`.
    pub owners: Vec<u16>,
}

/// A member of a [`Directory`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Seat {
    /// The node's id.
    pub node: u64,
    /// The name.
    pub name: String,
    /// The address under which it is reached.
    pub address: String,
    /// The zone.
    pub zone: String,
    /// The weight.
    pub weight: u32,
}

/// A bucket of a [`Directory`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BucketEntry {
    /// The name.
    pub name: String,
    /// The number of owners of each key.
    pub n: u8,
    /// Whether its keys hold carts, not registers.
    pub is_cart: bool,
    /// Whether the last of concurrent puts wins.
    pub is_last_write_wins: bool,
    /// Whether copies are spread over zones.
    pub is_spread_over_zones: bool,
    /// The least `r` of a strict request.
    pub strict_r: u8,
    /// The least `w` of a strict request.
    pub strict_w: u8,
    /// The number of cancelled add_ids that a cart remembers.
    pub cancelled_bound: u32,
    /// The default of `r`; 0 while the bucket is closed, because a restore fills it.
    pub r: u8,
    /// The default of `w`; 0 while the bucket is closed.
    pub w: u8,
}

/// The state and counters of one node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Status {
    /// The node's id.
    pub node: u64,
    /// The name.
    pub name: String,
    /// Its cluster's id.
    pub cluster: u64,
    /// The incarnation: this run of the process.
    pub incarnation: u64,
    /// The program's version; a build with mutants says so in it.
    pub version: String,
    /// The node's view, as text.
    pub view: String,
    /// The storage engine.
    pub engine: String,
    /// Whether the node admits no more requests because it is shutting down.
    pub is_draining: bool,
    /// The active mutant, in a build that has them.
    pub mutant: Option<String>,
    /// The peers that it suspects, sorted.
    pub suspected: Vec<u64>,
    /// The peers that it is connected to, sorted.
    pub connected: Vec<u64>,
    /// Counters by name. New ones may be added.
    pub counts: Vec<(String, u64)>,
}

impl Status {
    /// The name of the counter of the store's bytes on disk.
    pub const STORE_BYTES: &str = "store-bytes";

    /// The value of a counter, if the node has it.
    pub fn count(&self, name: &str) -> Option<u64> {
        self.counts.iter().find(|(known, _)| known == name).map(|(_, count)| *count)
    }
}

/// An inconsistent [`Directory`], with the reason.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the layout that the node sent is inconsistent: {0}")]
pub struct BadDirectory(&'static str);

impl Directory {
    /// Describes `layout` for the clients of `cluster`.
    pub fn new(cluster: ClusterId, layout: &Layout) -> Self {
        let members = layout.members().iter().map(|member| Seat {
            node: member.id.0,
            name: member.name.to_string(),
            address: member.address.to_string(),
            zone: member.zone.to_string(),
            weight: member.weight,
        });
        let partitions = layout.partitions();
        let owners = partitions.iter().flat_map(|partition| layout.owner_indexes(partition));
        let owners: Vec<u16> = owners.copied().collect();
        Self {
            cluster: cluster.0,
            layout: layout.number(),
            hash: layout.hash().0,
            partitions: partitions.count(),
            members: members.collect(),
            buckets: layout
                .buckets()
                .iter()
                .filter(|of| !of.is_deleted())
                .map(BucketEntry::new)
                .collect(),
            width: (owners.len() / partitions.count() as usize) as u8,
            owners,
        }
    }

    /// Checks that the fields are consistent. A client does so once, when it receives the
    /// directory.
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
        Ok(())
    }

    /// The bucket with this name.
    pub fn bucket(&self, name: &str) -> Option<&BucketEntry> {
        self.buckets.iter().find(|bucket| bucket.name == name)
    }

    /// The member with this id.
    pub fn member(&self, node: NodeId) -> Option<&Seat> {
        self.members.iter().find(|seat| seat.node == node.0)
    }

    /// The partition of a key; `None` only where [`Directory::check`] failed.
    pub fn partition(&self, key: &Key) -> Option<Partition> {
        Partitions::new(self.partitions).map(|partitions| partitions.of(key))
    }

    /// The owners of the key with this name in this bucket; `None` if there is no such bucket.
    pub fn owners_of(&self, bucket: &str, key: &[u8]) -> Option<Vec<&Seat>> {
        let bucket = self.bucket(bucket)?.bucket_name()?;
        Some(self.owners(&Key::new(bucket, key)))
    }

    /// The owners of a key: the first `n` of its bucket, in order. Empty for an unknown bucket.
    pub fn owners(&self, key: &Key) -> Vec<&Seat> {
        let partition = self.partition(key);
        partition.map_or_else(Vec::new, |partition| self.owners_in(key.bucket.as_str(), partition))
    }

    /// The owners of a bucket's keys in a partition, in order. Empty for an unknown bucket.
    pub fn owners_in(&self, bucket: &str, partition: Partition) -> Vec<&Seat> {
        let Some(bucket) = self.bucket(bucket) else { return Vec::new() };
        let width = usize::from(self.width);
        let listed = self.owners.iter().skip(partition.0 as usize * width).take(width);
        let owners = listed.take(usize::from(bucket.n));
        owners.filter_map(|index| self.members.get(usize::from(*index))).collect()
    }
}

impl BucketEntry {
    fn new(bucket: &Bucket) -> Self {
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

    /// Whether the bucket takes no requests, because a restore fills it.
    pub fn is_closed(&self) -> bool {
        self.r == 0
    }

    /// The name, if it is valid.
    pub fn bucket_name(&self) -> Option<BucketName> {
        BucketName::new(&self.name)
    }
}

impl fmt::Display for Seat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ({})", self.name, NodeId(self.node), self.address)
    }
}
