//! Staged changes: an operator's changes of the layout, why one is refused, and the checks of
//! names, addresses and numbers on their way into the core.

use std::sync::Arc;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId, Spread},
    id::{NodeId, Zone},
    layout::{Command, Member},
    membership,
};
use serde::{Deserialize, Serialize};

use crate::{
    ids::new_change_id,
    members::ChangePreview,
    service::{BucketEntry, Seat},
};

/// A change of the layout.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum StagedChange {
    /// A new member.
    Join(Seat),
    /// A living member leaves; done when it has drained.
    Leave(u64),
    /// A dead member is removed.
    Remove(u64),
    /// A new node of the same zone takes a member's seats.
    Replace {
        /// The member that leaves.
        old: u64,
        /// The node that takes its seats.
        new: Seat,
    },
    /// The cluster no longer waits for a former member that is draining.
    Forget(u64),
    /// A member's weight.
    Weight(u64, u32),
    /// A member's zone.
    Zone(u64, String),
    /// A member's address.
    Address(u64, String),
    /// A new bucket.
    BucketCreate(BucketEntry),
    /// The changeable defaults of a bucket.
    BucketSet {
        /// The bucket.
        name: String,
        /// The read quorum of requests that name none.
        r: u8,
        /// The write quorum of requests that name none.
        w: u8,
    },
    /// The staged change with this id is withdrawn.
    Withdraw(u128),
    /// A bucket is closed and filled by a restore, or opened again.
    BucketRestore {
        /// The bucket.
        name: String,
        /// The restore's number; 0 opens the bucket.
        restore: u32,
    },
}

/// A change under an id. The same change staged again, through whichever node, is one change.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewChange {
    /// The id: unique, and ordered by time.
    pub id: u128,
    /// The change.
    pub change: StagedChange,
    /// Whether records that only dead owners hold may be lost, and fewer zones are accepted.
    pub accept_loss: bool,
}

/// Why nothing was staged.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
pub enum StageError {
    /// The node has no view yet, so it does not know what it would change.
    #[error("the node has no view yet: it waits for its seeds")]
    NoView,
    /// The node was removed from the cluster.
    #[error("the node was removed from the cluster: ask another")]
    Removed,
    /// The change is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The layout refuses it now, or a dead owner blocks it.
    #[error("{why}")]
    Refused {
        /// The reason, as a sentence.
        why: String,
        /// The preview of the refused changes.
        preview: Box<ChangePreview>,
    },
    /// The limit of staged changes is reached.
    #[error("{0} changes are staged already, and no more are taken")]
    Full(u32),
    /// The node is shutting down, or does not answer just now.
    #[error("the node does not take it now; ask again or ask another")]
    Busy,
    /// The client's certificate is not an operator's.
    #[error("that needs a certificate for admin.cartwheel.internal")]
    Forbidden,
}

impl StageError {
    /// Whether another node may accept what this one refused.
    pub fn may_retry_elsewhere(&self) -> bool {
        match self {
            Self::NoView | Self::Removed | Self::Busy => true,
            Self::Invalid(_) | Self::Refused { .. } | Self::Full(_) | Self::Forbidden => false,
        }
    }
}

impl NewChange {
    /// Puts a change under a new id.
    pub fn new(change: StagedChange, accept_loss: bool) -> Self {
        Self { id: new_change_id(), change, accept_loss }
    }
}

impl StagedChange {
    /// The change that deletes a bucket for good. Reap rounds drop its records, and its name is
    /// never used again.
    pub fn bucket_delete(name: &str) -> Self {
        Self::BucketRestore { name: name.to_owned(), restore: RestoreId::NEVER.0.get() }
    }

    /// Converts the change to the core's type.
    ///
    /// # Errors
    /// A sentence that names the invalid field and what is allowed.
    pub fn to_core(&self, accept_loss: bool) -> Result<membership::StagedChange, String> {
        let command = match self {
            Self::Withdraw(id) => return Ok(membership::StagedChange::Withdraw(*id)),
            Self::Join(seat) => Command::Join(member(seat)?),
            Self::Leave(node) => Command::Leave(NodeId(*node)),
            Self::Remove(node) => Command::Remove(NodeId(*node)),
            Self::Replace { old, new } => Command::Replace { old: NodeId(*old), new: member(new)? },
            Self::Forget(node) => Command::Forget(NodeId(*node)),
            Self::Weight(node, weight) => Command::Weight(NodeId(*node), *weight),
            Self::Zone(node, zone) => Command::Zone(NodeId(*node), self::zone(zone)?),
            Self::Address(node, address) => {
                Command::Address(NodeId(*node), self::address(address)?)
            }
            Self::BucketCreate(entry) => Command::BucketCreate(entry.to_core()?),
            Self::BucketSet { name, r, w } => {
                Command::BucketSet { name: bucket_name(name)?, r: *r, w: *w }
            }
            Self::BucketRestore { name, restore } => {
                let name = bucket_name(name)?;
                let restore = RestoreId::new(*restore);
                Command::BucketRestore { name, restore }
            }
        };
        Ok(membership::StagedChange::Change { command, accept_loss })
    }
}

fn member(seat: &Seat) -> Result<Member, String> {
    let is_name = |name: &str| (1..=64).contains(&name.len()) && !name.contains(char::is_control);
    if !is_name(&seat.name) {
        return Err(format!("{:?} is no node's name: 1 to 64 bytes", seat.name));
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
        Some(_) | None => Err(format!("{text:?} is no address; allowed is HOST:PORT")),
    }
}

fn zone(text: &str) -> Result<Zone, String> {
    if (1..=64).contains(&text.len()) {
        Ok(Zone(text.into()))
    } else {
        Err(format!("{text:?} is no zone's name: 1 to 64 bytes"))
    }
}

fn bucket_name(name: &str) -> Result<BucketName, String> {
    BucketName::new(name)
        .ok_or_else(|| format!("{name:?} is no bucket's name: 1 to 64 of a-z, 0-9, - and _"))
}

impl BucketEntry {
    /// Converts the definition to the core's type.
    ///
    /// # Errors
    /// A sentence that names the invalid field and what is allowed.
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
