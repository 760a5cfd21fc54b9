//! Members, and the operator commands that change a layout.

use alloc::sync::Arc;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    bucket::{Bucket, BucketName, RestoreId},
    id::{NodeId, Zone},
};

/// A node as a layout lists it.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Member {
    /// The node.
    pub id: NodeId,
    /// Its name for people (`n1`). Nothing depends on it.
    pub name: Arc<str>,
    /// Its address as `host:port`. No ownership depends on it.
    pub address: Arc<str>,
    /// Its failure domain.
    pub zone: Zone,
    /// Its capacity in units of the operator's choice, 1 to [`Member::MAX_WEIGHT`]: its share of
    /// the slots is in proportion. There is no zero: a node that is to own nothing leaves.
    pub weight: u32,
}

/// One change of a layout.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Command {
    /// A new member; it takes slots from the relatively most loaded.
    Join(Member),
    /// A living member leaves: its slots go to the relatively least loaded, and it drains.
    Leave(NodeId),
    /// A dead member is removed: the layout is the same as after `Leave`. If it comes back, it
    /// drains.
    Remove(NodeId),
    /// A new node of the same zone takes a member's seats.
    Replace {
        /// The member that is replaced.
        old: NodeId,
        /// The node that takes its seats.
        new: Member,
    },
    /// A former member is drained, or its disk is lost for good: nobody waits for it any more, and
    /// its objects are refused from now on.
    Forget(NodeId),
    /// A member gets another weight.
    Weight(NodeId, u32),
    /// A member is listed in another zone.
    Zone(NodeId, Zone),
    /// A member gets another address.
    Address(NodeId, Arc<str>),
    /// A bucket is created.
    BucketCreate(Bucket),
    /// A bucket gets other default quorums.
    BucketSet {
        /// The bucket.
        name: BucketName,
        /// The read quorum of requests that name none.
        r: u8,
        /// The write quorum of requests that name none.
        w: u8,
    },
    /// A bucket is closed and filled by a restore, or opened again (I5).
    BucketRestore {
        /// The bucket.
        name: BucketName,
        /// The restore; `None` opens the bucket.
        restore: Option<RestoreId>,
    },
}

impl Member {
    /// The greatest weight.
    pub const MAX_WEIGHT: u32 = 1_000_000;
}

impl Command {
    /// The dead node that the command takes out of the layout, if it does that.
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
            | Self::BucketSet { .. }
            | Self::BucketRestore { .. } => None,
        }
    }

    /// The nodes that the command is about, at most two.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> + use<> {
        let nodes = match self {
            Self::Join(member) => [Some(member.id), None],
            Self::Replace { old, new } => [Some(*old), Some(new.id)],
            Self::Leave(id)
            | Self::Remove(id)
            | Self::Forget(id)
            | Self::Weight(id, _)
            | Self::Zone(id, _)
            | Self::Address(id, _) => [Some(*id), None],
            Self::BucketCreate(_) | Self::BucketSet { .. } | Self::BucketRestore { .. } => {
                [None; 2]
            }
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
            Self::Forget(id) => write!(f, "forget {id}"),
            Self::Weight(id, weight) => write!(f, "weight {id} {weight}"),
            Self::Zone(id, zone) => write!(f, "zone {id} {zone}"),
            Self::Address(id, address) => write!(f, "address {id} {address}"),
            Self::BucketCreate(bucket) => {
                let name = &bucket.name;
                let kind = bucket.kind;
                write!(f, "bucket {name} {kind} n={} r={} w={}", bucket.n, bucket.r, bucket.w)
            }
            Self::BucketSet { name, r, w } => write!(f, "bucket {name} r={r} w={w}"),
            Self::BucketRestore { name, restore: Some(RestoreId::NEVER) } => {
                write!(f, "bucket {name} deleted")
            }
            Self::BucketRestore { name, restore: Some(restore) } => {
                write!(f, "bucket {name} closed for {restore}")
            }
            Self::BucketRestore { name, restore: None } => write!(f, "bucket {name} opened"),
        }
    }
}
