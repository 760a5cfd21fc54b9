//! Members, and the operator commands that change a layout.

use alloc::sync::Arc;
use core::{fmt, num::NonZeroU32};

use serde::{Deserialize, Serialize};

use crate::{
    bucket::{Bucket, BucketName, RestoreId, Spread},
    id::{NodeId, Zone},
    wire_version::BASE_VERSION,
};

/// A node's entry in a layout.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Member {
    /// The node.
    pub id: NodeId,
    /// The human-readable name, such as `n1`. It does not affect placement.
    pub name: Arc<str>,
    /// The address, as `host:port`. It does not affect placement.
    pub address: Arc<str>,
    /// The node's failure domain.
    pub zone: Zone,
    /// The node's relative capacity, from 1 to [`Member::MAX_WEIGHT`]. Its share of the replicas is
    /// proportional to it. Zero is not allowed: a node that should own nothing must leave.
    pub weight: u32,
}

/// A command that changes a layout.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Command {
    /// Adds a member, which takes replicas from the nodes with the highest relative load.
    Join(Member),
    /// Decommissions a live member. Its replicas go to the least loaded nodes, and it drains.
    Leave(NodeId),
    /// Removes a dead member, with the same resulting layout as `Leave`. The node drains if it
    /// comes back.
    Remove(NodeId),
    /// Reassigns all of a member's replicas to a new node in the same zone.
    Replace {
        /// The member that is replaced.
        old: NodeId,
        /// The replacement node.
        new: Member,
    },
    /// Drops a former member that has drained or permanently lost its disk. The cluster stops
    /// waiting for it and refuses any objects that it sends.
    Forget(NodeId),
    /// Changes a member's weight.
    Weight(NodeId, u32),
    /// Moves a member to another zone.
    Zone(NodeId, Zone),
    /// Changes a member's address.
    Address(NodeId, Arc<str>),
    /// Creates a bucket.
    BucketCreate(Bucket),
    /// Changes a bucket's default quorums.
    BucketSet {
        /// The bucket.
        name: BucketName,
        /// The default read quorum.
        r: u8,
        /// The default write quorum.
        w: u8,
    },
    /// Closes a bucket for a restore, or reopens it (I5).
    BucketRestore {
        /// The bucket.
        name: BucketName,
        /// The id of the restore; `None` reopens the bucket.
        restore: Option<RestoreId>,
    },
    /// Changes what a bucket's write quorum counts (Q3). No replica moves.
    BucketSpread {
        /// The bucket.
        name: BucketName,
        /// The new spread.
        spread: Spread,
    },
    /// Raises the cluster's wire version to this one, and changes nothing else (U1).
    Upgrade(u8),
    /// Changes the period after which a bucket's keys expire (E1).
    BucketExpiry {
        /// The bucket.
        name: BucketName,
        /// The new period, in seconds; `None` turns expiry off.
        after_s: Option<NonZeroU32>,
    },
}

impl Member {
    /// The maximum weight.
    pub const MAX_WEIGHT: u32 = 1_000_000;
}

impl Command {
    /// The wire version that every node must support before the command is proposed (U1).
    pub fn wire_version(&self) -> u8 {
        match self {
            Self::Join(_)
            | Self::Leave(_)
            | Self::Remove(_)
            | Self::Replace { .. }
            | Self::Forget(_)
            | Self::Weight(..)
            | Self::Zone(..)
            | Self::Address(..)
            | Self::BucketCreate(_)
            | Self::BucketSet { .. }
            | Self::BucketRestore { .. }
            | Self::BucketExpiry { .. }
            | Self::BucketSpread { .. } => BASE_VERSION,
            Self::Upgrade(version) => (*version).max(BASE_VERSION),
        }
    }

    /// The node that a `Join` or `Replace` command adds.
    pub(crate) fn joiner(&self) -> Option<&Member> {
        if let Self::Join(new) | Self::Replace { new, .. } = self { Some(new) } else { None }
    }

    /// The node that a `Remove` or `Replace` command removes.
    pub(crate) fn dead_node(&self) -> Option<NodeId> {
        match self {
            Self::Remove(old) | Self::Replace { old, .. } => Some(*old),
            Self::Join(_)
            | Self::Leave(_)
            | Self::Forget(_)
            | Self::Weight(..)
            | Self::Zone(..)
            | Self::Address(..)
            | Self::BucketCreate(_)
            | Self::Upgrade(_)
            | Self::BucketSet { .. }
            | Self::BucketRestore { .. }
            | Self::BucketExpiry { .. }
            | Self::BucketSpread { .. } => None,
        }
    }

    /// The nodes that the command refers to, at most two.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let nodes = match self {
            Self::Join(member) => [Some(member.id), None],
            Self::Replace { old, new } => [Some(*old), Some(new.id)],
            Self::Leave(id)
            | Self::Remove(id)
            | Self::Forget(id)
            | Self::Weight(id, _)
            | Self::Zone(id, _)
            | Self::Address(id, _) => [Some(*id), None],
            Self::Upgrade(_) => [None; 2],
            Self::BucketCreate(_)
            | Self::BucketSet { .. }
            | Self::BucketRestore { .. }
            | Self::BucketExpiry { .. }
            | Self::BucketSpread { .. } => [None; 2],
        };
        nodes.into_iter().flatten()
    }
}

impl fmt::Display for Member {
    /// `n5 n3fa (host:7400, zone a, weight 1)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.id;
        let address = &self.address;
        let zone = &self.zone;
        write!(f, "{} {id} ({address}, zone {zone}, weight {})", self.name, self.weight)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(member) => write!(f, "join {member}"),
            Self::Leave(id) => write!(f, "leave {id}"),
            Self::Remove(id) => write!(f, "remove {id}"),
            Self::Replace { old, new } => write!(f, "replace {old} by {new}"),
            Self::Upgrade(version) => write!(f, "upgrade to wire version {version}"),
            Self::Forget(id) => write!(f, "forget {id}"),
            Self::Weight(id, weight) => write!(f, "weight {id} {weight}"),
            Self::Zone(id, zone) => write!(f, "zone {id} {zone}"),
            Self::Address(id, address) => write!(f, "address {id} {address}"),
            Self::BucketCreate(bucket) => write!(f, "bucket {bucket}"),
            Self::BucketSet { name, r, w } => write!(f, "bucket {name} r={r} w={w}"),
            Self::BucketRestore { name, restore: Some(RestoreId::NEVER) } => {
                write!(f, "bucket {name} deleted")
            }
            Self::BucketRestore { name, restore: Some(restore) } => {
                write!(f, "bucket {name} closed for {restore}")
            }
            Self::BucketRestore { name, restore: None } => write!(f, "bucket {name} opened"),
            Self::BucketExpiry { name, after_s: Some(after_s) } => {
                write!(f, "bucket {name} expires after {after_s} s")
            }
            Self::BucketExpiry { name, after_s: None } => write!(f, "bucket {name} never expires"),
            Self::BucketSpread { name, spread } => write!(f, "bucket {name} spread={spread}"),
        }
    }
}
