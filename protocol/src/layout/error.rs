//! Errors of a layout change. Each names the rejected command and what is allowed.

use core::fmt;

use crate::{
    bucket::{BucketError, BucketName},
    id::{NodeId, Zone},
    layout::{command::Member, layout::Layout},
};

/// The reason for which a layout was refused. Nothing has changed: a layout is a value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum LayoutError {
    /// No member would be left.
    NoMembers,
    /// There would be this many members, more than [`Layout::MAX_MEMBERS`].
    TooManyMembers(usize),
    /// There would be no bucket, so that nobody owns anything.
    NoBuckets,
    /// The node that is to join is a member already.
    AlreadyMember(NodeId),
    /// A command names a node that is no member.
    NotMember(NodeId),
    /// The node that is to join was a member before: an id never returns.
    WasMember(NodeId),
    /// `forget` names a node that is not draining.
    NotDraining(NodeId),
    /// A member's weight is zero or above [`Member::MAX_WEIGHT`].
    Weight(NodeId, u32),
    /// The replacement lies in another zone: with it, the owners would span fewer zones than
    /// before.
    ReplaceAcrossZones {
        /// The member that goes.
        old: NodeId,
        /// Its zone, the only one that is allowed.
        old_zone: Zone,
        /// The node that is to take its seats.
        new: NodeId,
        /// The new node's zone.
        new_zone: Zone,
    },
    /// A bucket's numbers do not fit together.
    Bucket(BucketName, BucketError),
    /// A bucket of this name exists already.
    BucketExists(BucketName),
    /// A command names a bucket that does not exist.
    NoSuchBucket(BucketName),
    /// Partitions would span fewer zones than before. Allowed with `accept_loss`.
    ZonesLost {
        /// The buckets' `n` for which they fall short.
        n: u8,
        /// The number of partitions that fall short.
        partitions: usize,
        /// The fewest zones that their first `n` owners span.
        zones: usize,
        /// The number of zones that they have to span.
        needed: usize,
    },
    /// Partitions would span fewer zones than a bucket with spread `zone` has to write to. Allowed
    /// with `accept_loss`.
    ZoneQuorum {
        /// The bucket.
        bucket: BucketName,
        /// The larger one of its `w` and `strict_w`.
        w: u8,
        /// The fewest zones that the owners of one of its keys span.
        zones: usize,
    },
    /// A bucket would have fewer members than one of its quorums needs. Allowed with `force`.
    BelowQuorum {
        /// The bucket.
        bucket: BucketName,
        /// The quorum that could not be reached.
        quorum: u8,
        /// The number of members that the layout would have.
        members: usize,
    },
}

impl fmt::Display for LayoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoMembers => f.write_str("no member would be left; a layout needs one"),
            Self::TooManyMembers(count) => {
                write!(f, "{count} members; allowed are 1 to {}", Layout::MAX_MEMBERS)
            }
            Self::NoBuckets => f.write_str("no bucket; a layout needs one"),
            Self::AlreadyMember(id) => write!(f, "{id} is a member already"),
            Self::NotMember(id) => write!(f, "{id} is not a member"),
            Self::WasMember(id) => {
                write!(
                    f,
                    "{id} was a member before; format its store again, so that it is a new node"
                )
            }
            Self::NotDraining(id) => write!(f, "{id} is not a former member that drains"),
            Self::Weight(id, weight) => {
                write!(f, "weight of {id} is {weight}; allowed is 1 to {}", Member::MAX_WEIGHT)
            }
            Self::ReplaceAcrossZones { old, old_zone, new, new_zone } => write!(
                f,
                "{new} of zone {new_zone} cannot replace {old}; \
                 allowed is a node of zone {old_zone}"
            ),
            Self::Bucket(name, error) => write!(f, "bucket {name}: {error}"),
            Self::BucketExists(name) => {
                write!(f, "bucket {name} exists already, or was deleted: take another name")
            }
            Self::NoSuchBucket(name) => write!(f, "there is no bucket {name}"),
            Self::ZonesLost { n, partitions, zones, needed } => write!(
                f,
                "with n={n} the owners of {partitions} partitions would span {zones} zones; \
                 {needed} are needed unless the loss is accepted"
            ),
            Self::ZoneQuorum { bucket, w, zones } => write!(
                f,
                "bucket {bucket} writes to {w} zones, but owners would span {zones}; \
                 allowed only if the loss is accepted"
            ),
            Self::BelowQuorum { bucket, quorum, members } => write!(
                f,
                "bucket {bucket} needs {quorum} members for a quorum, but the cluster would have \
                 {members}, so its requests would fail; add members first, or force the change"
            ),
        }
    }
}

impl core::error::Error for LayoutError {}
