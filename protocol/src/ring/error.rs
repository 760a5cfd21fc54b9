//! Errors of a layout change. Each names the rejected command and what is allowed.

use core::fmt;

use crate::{
    bucket::{BucketError, BucketName},
    id::{NodeId, Zone},
    ring::{command::Member, layout::Layout},
};

/// The reason why a layout change was rejected. The original layout is unchanged.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum LayoutError {
    /// No member would be left.
    NoMembers,
    /// There would be this many members, more than [`Layout::MAX_MEMBERS`].
    TooManyMembers(usize),
    /// The layout would have no buckets.
    NoBuckets,
    /// The joining node is already a member.
    AlreadyMember(NodeId),
    /// A command refers to a node that is not a member.
    NotMember(NodeId),
    /// The joining node is a former member, and node ids cannot be reused.
    WasMember(NodeId),
    /// `forget` names a node that is not draining.
    NotDraining(NodeId),
    /// A member's weight is zero or above [`Member::MAX_WEIGHT`].
    Weight(NodeId, u32),
    /// The replacement is in a different zone, so the owners could span fewer zones than before.
    ReplaceAcrossZones {
        /// The member to replace.
        old: NodeId,
        /// The old member's zone, which the replacement must be in.
        old_zone: Zone,
        /// The replacement node.
        new: NodeId,
        /// The new node's zone.
        new_zone: Zone,
    },
    /// The name of a new zone is empty, too long or has a character that is not allowed.
    ZoneName(Zone),
    /// The name of a new zone, which comes first, resembles that of another.
    SimilarZones(Zone, Zone),
    /// A bucket's settings are invalid.
    Bucket(BucketName, BucketError),
    /// A bucket with this name exists or was deleted.
    BucketExists(BucketName),
    /// A command names a bucket that does not exist.
    NoSuchBucket(BucketName),
    /// Partitions would span fewer zones than before. Allowed with `accept_loss`.
    ZonesLost {
        /// The affected replication factor.
        n: u8,
        /// The number of partitions that span too few zones.
        partitions: usize,
        /// The minimum number of zones that any partition's owners would span.
        zones: usize,
        /// The required number of zones.
        needed: usize,
    },
    /// Partitions would span fewer zones than a bucket with spread `zone` has to write to. Allowed
    /// with `accept_loss`.
    ZoneQuorum {
        /// The bucket.
        bucket: BucketName,
        /// The larger of the bucket's `w` and `strict_w`.
        w: u8,
        /// The minimum number of zones that any partition's owners would span.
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
                write!(f, "{count} members; expected 1 to {}", Layout::MAX_MEMBERS)
            }
            Self::NoBuckets => f.write_str("no bucket; a layout needs one"),
            Self::AlreadyMember(id) => write!(f, "{id} is already a member"),
            Self::NotMember(id) => write!(f, "{id} is not a member"),
            Self::WasMember(id) => {
                write!(f, "{id} is a former member; reformat its store to join as a new node")
            }
            Self::NotDraining(id) => write!(f, "{id} is not a draining former member"),
            Self::Weight(id, weight) => {
                write!(f, "weight of {id} is {weight}; expected 1 to {}", Member::MAX_WEIGHT)
            }
            Self::ReplaceAcrossZones { old, old_zone, new, new_zone } => write!(
                f,
                "{new} of zone {new_zone} cannot replace {old}; \
                 the replacement must be in zone {old_zone}"
            ),
            Self::ZoneName(Zone(name)) => write!(
                f,
                "invalid zone {name:?}: expected 1 to {} characters of A-Z, a-z, 0-9, -, _ and .",
                Zone::MAX_LEN
            ),
            Self::SimilarZones(Zone(new), Zone(other)) => write!(
                f,
                "zone {new:?} looks like zone {other:?}, but would count as another; spell them \
                 alike, or choose distinct names"
            ),
            Self::Bucket(name, error) => write!(f, "bucket {name}: {error}"),
            Self::BucketExists(name) => {
                write!(f, "bucket {name} already exists or was deleted; choose another name")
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
