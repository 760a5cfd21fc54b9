//! Layout changes as operators request them, and their validation.

use std::sync::Arc;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId, SYSTEM_BUCKET, Spread},
    id::{NodeId, Zone},
    layout::{Command, Member},
    membership,
};
use serde::{Deserialize, Serialize};

use crate::{
    ids::new_change_id,
    members::ChangePreview,
    service::{BucketEntry, MemberEntry},
};

/// A change to the cluster layout. Nodes are identified by their ids.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum StagedChange {
    /// Adds a member.
    Join(MemberEntry),
    /// Decommissions a live member, which hands off its records first.
    Leave(u64),
    /// Removes a dead member.
    Remove(u64),
    /// Replaces a member with a new node in the same zone, which inherits its partitions.
    Replace {
        /// The member to replace.
        old: u64,
        /// The replacement.
        new: MemberEntry,
    },
    /// Stops waiting for a draining former member. Records that only it holds are lost.
    Forget(u64),
    /// Sets a member's weight.
    Weight(u64, u32),
    /// Sets a member's zone.
    Zone(u64, String),
    /// Sets a member's advertised address.
    Address(u64, String),
    /// Creates a bucket.
    BucketCreate(BucketEntry),
    /// Sets a bucket's default quorums.
    BucketSet {
        /// The bucket's name.
        name: String,
        /// The default read quorum R.
        r: u8,
        /// The default write quorum W.
        w: u8,
    },
    /// Withdraws the change with this id.
    Withdraw(u128),
    /// Closes a bucket for a restore, or reopens it.
    BucketRestore {
        /// The bucket's name.
        name: String,
        /// The id of the restore, or 0 to reopen the bucket.
        restore: u32,
    },
    /// Sets whether a bucket's write quorum counts zones or nodes.
    BucketSpread {
        /// The bucket's name.
        name: String,
        /// Whether it counts zones.
        over_zones: bool,
    },
    /// Raises the cluster's wire version to this one, after which older binaries are refused.
    Upgrade(u8),
}

/// A layout change with a unique id, which makes staging it idempotent across nodes.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewChange {
    /// The unique, time-ordered id.
    pub id: u128,
    /// The change to apply.
    pub change: StagedChange,
    /// Whether to proceed even if records held only by dead owners are lost, or partitions span
    /// fewer zones.
    pub accept_loss: bool,
    /// Whether to proceed even if a bucket is left with fewer members than its quorums need.
    pub force: bool,
}

/// The reason why a node rejected changes. None of them was staged.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[non_exhaustive]
pub enum StageError {
    /// The node has not received a layout yet. Retry at another node.
    #[error("the node has no layout yet; it is waiting for its seeds")]
    NoView,
    /// The node has been removed from the cluster. Retry at another node.
    #[error("the node was removed from the cluster; use another node")]
    Removed,
    /// A change has an invalid field.
    #[error("{0}")]
    Invalid(String),
    /// A change is not valid for the current layout, or a dead owner blocks it.
    #[error("{why}")]
    Refused {
        /// A human-readable reason.
        why: String,
        /// The preview of the refused changes.
        preview: Box<ChangePreview>,
    },
    /// The limit of staged changes is reached; the value is their number.
    #[error("the limit of {0} staged changes is reached")]
    Full(u32),
    /// The node is shutting down or temporarily unresponsive. Retry later or at another node.
    #[error("the node is busy; retry or use another node")]
    Busy,
    /// The call requires an admin certificate.
    #[error("this requires a certificate for admin.cartwheel.internal")]
    Forbidden,
    /// A change needs a wire version that not every node is known to support. The message names
    /// those nodes.
    #[error("{0}")]
    NeedsUpgrade(String),
    /// The changes were not sent, because the contacted nodes could not decode them.
    #[error("the change needs wire version {needed} on every node; upgrade {}", nodes.join(", "))]
    Unsupported {
        /// The wire version that the changes need.
        needed: u8,
        /// The names of the contacted nodes.
        nodes: Vec<String>,
    },
}

impl StageError {
    /// Returns whether the error is specific to the node, so that another node may accept the
    /// changes.
    pub fn may_retry_elsewhere(&self) -> bool {
        match self {
            Self::NoView | Self::Removed | Self::Busy | Self::Unsupported { .. } => true,
            Self::Invalid(_)
            | Self::Refused { .. }
            | Self::Full(_)
            | Self::Forbidden
            | Self::NeedsUpgrade(_) => false,
        }
    }
}

impl NewChange {
    /// Wraps `change` with a newly generated id. It is not forced.
    pub fn new(change: StagedChange, accept_loss: bool) -> Self {
        Self { id: new_change_id(), change, accept_loss, force: false }
    }
}

impl StagedChange {
    /// Returns the change that permanently deletes a bucket. Reaping frees its records, and its
    /// name cannot be reused.
    pub fn bucket_delete(name: &str) -> Self {
        Self::BucketRestore { name: name.to_owned(), restore: RestoreId::NEVER.0.get() }
    }

    /// Returns the wire version that a node must support to decode the change.
    ///
    /// # Errors
    /// Fails like [`StagedChange::to_core`].
    pub fn wire_version(&self) -> Result<u8, String> {
        Ok(match self.to_core(false, false)? {
            membership::StagedChange::Change { command, .. } => command.wire_version(),
            membership::StagedChange::Withdraw(_) => 1,
        })
    }

    /// Converts the change to the protocol's type.
    ///
    /// # Errors
    /// Returns a message that names the invalid field and the allowed values.
    pub fn to_core(
        &self,
        accept_loss: bool,
        force: bool,
    ) -> Result<membership::StagedChange, String> {
        let command = match self {
            Self::Withdraw(id) => return Ok(membership::StagedChange::Withdraw(*id)),
            Self::Join(seat) => Command::Join(member(seat)?),
            Self::Leave(node) => Command::Leave(NodeId(*node)),
            Self::Remove(node) => Command::Remove(NodeId(*node)),
            Self::Replace { old, new } => Command::Replace { old: NodeId(*old), new: member(new)? },
            Self::Upgrade(version) => Command::Upgrade(*version),
            Self::Forget(node) => Command::Forget(NodeId(*node)),
            Self::Weight(node, weight) => Command::Weight(NodeId(*node), *weight),
            Self::Zone(node, zone) => Command::Zone(NodeId(*node), self::zone(zone)?),
            Self::Address(node, address) => {
                Command::Address(NodeId(*node), self::address(address)?)
            }
            Self::BucketCreate(entry) => {
                check_not_reserved(&entry.name)?;
                Command::BucketCreate(entry.to_core()?)
            }
            Self::BucketSet { name, r, w } => {
                check_not_reserved(name)?;
                Command::BucketSet { name: bucket_name(name)?, r: *r, w: *w }
            }
            Self::BucketRestore { name, restore } => {
                let restore = RestoreId::new(*restore);
                check_not_reserved(name)?;
                Command::BucketRestore { name: bucket_name(name)?, restore }
            }
            Self::BucketSpread { name, over_zones } => {
                let spread = if *over_zones { Spread::Zone } else { Spread::Node };
                Command::BucketSpread { name: bucket_name(name)?, spread }
            }
        };
        Ok(membership::StagedChange::Change { command, accept_loss, force })
    }
}

fn member(seat: &MemberEntry) -> Result<Member, String> {
    let is_name = |name: &str| (1..=64).contains(&name.len()) && !name.contains(char::is_control);
    if !is_name(&seat.name) {
        return Err(format!("invalid node name {:?}: expected 1 to 64 bytes", seat.name));
    }
    Ok(Member {
        id: NodeId(seat.node),
        name: seat.name.as_str().into(),
        address: address(&seat.address)?,
        zone: zone(&seat.zone)?,
        weight: seat.weight,
    })
}

fn address(text: &str) -> Result<Arc<str>, String> {
    let port = text.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    match port {
        Some(_) if text.len() <= 255 => Ok(text.into()),
        Some(_) | None => Err(format!("invalid address {text:?}: expected HOST:PORT")),
    }
}

fn zone(text: &str) -> Result<Zone, String> {
    if (1..=64).contains(&text.len()) {
        Ok(Zone(text.into()))
    } else {
        Err(format!("invalid zone {text:?}: expected 1 to 64 bytes"))
    }
}

fn check_not_reserved(bucket: &str) -> Result<(), String> {
    if bucket != SYSTEM_BUCKET {
        return Ok(());
    }
    Err(format!(
        "bucket {bucket} is reserved for the cluster's own records; it cannot be created or \
         deleted, and only its spread can be changed"
    ))
}

fn bucket_name(name: &str) -> Result<BucketName, String> {
    BucketName::new(name).ok_or_else(|| {
        format!("invalid bucket name {name:?}: expected 1 to 64 of a-z, 0-9, - and _")
    })
}

impl BucketEntry {
    /// Converts the definition to the protocol's type.
    ///
    /// # Errors
    /// Returns a message that names the invalid field and the allowed values.
    pub fn to_core(&self) -> Result<Bucket, String> {
        let lasts = self.is_last_write_wins;
        let bucket = Bucket {
            name: bucket_name(&self.name)?,
            n: self.n,
            kind: if self.is_cart { Kind::Cart } else { Kind::Register },
            conflict: if lasts { Conflict::LastWriteWins } else { Conflict::Siblings },
            spread: if self.is_spread_over_zones { Spread::Zone } else { Spread::Node },
            strict_r: self.strict_r,
            strict_w: self.strict_w,
            cancelled_bound: self.cancelled_bound,
            r: self.r,
            w: self.w,
            restore: None,
        };
        bucket.check().map_err(|error| format!("bucket {}: {error}", self.name))?;
        Ok(bucket)
    }
}
