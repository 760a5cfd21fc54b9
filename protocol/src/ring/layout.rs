//! The layout type: one numbered state of the cluster's members, buckets and owners, and its
//! validation when decoded.

use alloc::{sync::Arc, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    bucket::{Bucket, BucketError, BucketName, Conflict, Kind, RestoreId, Spread},
    id::{NodeId, Zone},
    key::{Partition, Partitions},
    ring::command::Member,
    serde_fields::fixed,
};

/// One numbered state of the cluster: its members, its buckets, and the owners of every partition.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "LayoutParts", into = "LayoutParts")]
pub struct Layout {
    pub(super) number: u64,
    pub(super) hash: LayoutHash,
    pub(super) partitions: Partitions,
    /// Sorted by id.
    pub(super) members: Arc<[Member]>,
    /// Former members that may still store the only copy of an object, sorted by id.
    pub(super) draining: Arc<[Member]>,
    /// Sorted by name.
    pub(super) buckets: Arc<[Bucket]>,
    /// The number of owners per partition: the largest `n` in use, capped at the member count.
    pub(super) width: u8,
    /// The concatenated owner lists, as `width` indexes into `members` per partition.
    pub(super) owners: Arc<[u16]>,
}

/// A layout's fingerprint: xxh3-128 over everything in it. Two nodes that computed layouts with the
/// same number and different hashes have a bug.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct LayoutHash(#[serde(with = "fixed")] pub u128);

impl Layout {
    /// The maximum number of members.
    pub const MAX_MEMBERS: usize = 1_024;

    /// The layout's number, which starts at 1 and increments with every change.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The layout's fingerprint.
    pub fn hash(&self) -> LayoutHash {
        self.hash
    }

    /// The cluster's partitions, whose count is fixed at bootstrap.
    pub fn partitions(&self) -> Partitions {
        self.partitions
    }

    /// All members, sorted by id.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member with this id.
    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.index_of(id).map(|index| &self.members[index])
    }

    /// Former members that have not yet completed handoff, sorted by id (rule H3). They own no
    /// partitions, serve no requests and count towards no quorum. Each stays listed until it has
    /// drained or is forgotten.
    pub fn draining(&self) -> &[Member] {
        &self.draining
    }

    /// Whether the node is a member or a draining former member.
    pub fn lists(&self, id: NodeId) -> bool {
        self.member(id).is_some() || self.draining.binary_search_by(|m| m.id.cmp(&id)).is_ok()
    }

    /// Returns a copy with these nodes added to the draining list.
    pub(crate) fn with_draining(&self, more: Vec<Member>) -> Self {
        let mut draining = self.draining.to_vec();
        draining.extend(more);
        draining.sort_unstable_by_key(|member| member.id);
        Self { draining: draining.into(), ..self.clone() }.with_hash()
    }

    /// Returns the layout with its hash recomputed.
    pub(super) fn with_hash(self) -> Self {
        Self { hash: fingerprint(&self), ..self }
    }

    /// All buckets, sorted by name.
    pub fn buckets(&self) -> &[Bucket] {
        &self.buckets
    }

    /// The buckets that are not deleted, sorted by name.
    pub fn live_buckets(&self) -> impl Iterator<Item = &Bucket> {
        self.buckets.iter().filter(|bucket| !bucket.is_deleted())
    }

    /// The bucket with this name.
    pub fn bucket(&self, name: &BucketName) -> Option<&Bucket> {
        let index = self.buckets.binary_search_by(|bucket| bucket.name.cmp(name)).ok()?;
        Some(&self.buckets[index])
    }

    /// The distinct replication factors in use, ascending. Those of deleted buckets are included,
    /// because they still determine the placement.
    pub fn sizes(&self) -> Vec<u8> {
        sizes_of(&self.buckets)
    }

    /// The distinct replication factors of the buckets that are not deleted, ascending. Only these
    /// have data that a layout change must preserve (L3).
    pub fn live_sizes(&self) -> Vec<u8> {
        mutant!(DeletedBucketIsAwaited, return self.sizes());
        let mut sizes = self.sizes();
        sizes.retain(|n| self.live_buckets().any(|bucket| bucket.n == *n));
        sizes
    }

    /// The smallest quorum of the buckets with this `n` that are not deleted.
    pub(crate) fn least_quorum(&self, n: u8, quorum: impl Fn(&Bucket) -> u8) -> usize {
        let buckets = self.live_buckets().filter(|bucket| bucket.n == n);
        buckets.map(quorum).min().unwrap_or(n).into()
    }

    /// The distinct zones of the members, sorted.
    pub fn zones(&self) -> Vec<&Zone> {
        let mut zones: Vec<&Zone> = self.members.iter().map(|member| &member.zone).collect();
        zones.sort_unstable();
        zones.dedup();
        zones
    }

    /// The owners of a partition in preference order: as many as the largest `n` in use, capped at
    /// the member count. A bucket uses the first `n`. Empty if the partition does not exist.
    pub fn owners(&self, partition: Partition) -> impl ExactSizeIterator<Item = NodeId> + Clone {
        self.owner_indexes(partition).iter().map(|&index| self.members[usize::from(index)].id)
    }

    /// [`Layout::owners`] as indexes into [`Layout::members`].
    pub fn owner_indexes(&self, partition: Partition) -> &[u16] {
        let width = usize::from(self.width);
        let start = partition.0 as usize * width;
        self.owners.get(start..start + width).unwrap_or(&[])
    }

    /// Whether a node is among the first `n` owners of a partition.
    pub fn owns(&self, node: NodeId, partition: Partition, n: u8) -> bool {
        self.owners(partition).take(usize::from(n)).any(|owner| owner == node)
    }

    /// The number of distinct zones that the first `n` owners of a partition span.
    pub fn zones_spanned(&self, partition: Partition, n: u8) -> usize {
        let owners = self.owner_indexes(partition);
        let owners = &owners[..owners.len().min(usize::from(n))];
        let zone = |index: u16| &self.members[usize::from(index)].zone;
        let is_new = |rank: usize| owners[..rank].iter().all(|&o| zone(o) != zone(owners[rank]));
        (0..owners.len()).filter(|&rank| is_new(rank)).count()
    }

    fn index_of(&self, id: NodeId) -> Option<usize> {
        self.members.binary_search_by(|member| member.id.cmp(&id)).ok()
    }
}

/// The distinct replication factors of `buckets`, ascending.
pub(super) fn sizes_of(buckets: &[Bucket]) -> Vec<u8> {
    let mut sizes: Vec<u8> = buckets.iter().map(|bucket| bucket.n).collect();
    sizes.sort_unstable();
    sizes.dedup();
    sizes
}

/// Hashes all fields in order with xxh3-128. Integers are little-endian; strings and lists have an
/// eight-byte length prefix.
fn fingerprint(layout: &Layout) -> LayoutHash {
    let Layout { number, hash: _, partitions, members, draining, buckets, width, owners } = layout;
    let mut hasher = Xxh3::new();
    hasher.update(&number.to_le_bytes());
    hasher.update(&partitions.count().to_le_bytes());

    for list in [members, draining] {
        hasher.update(&(list.len() as u64).to_le_bytes());
        for member in list.iter() {
            hasher.update(&member.id.0.to_le_bytes());
            for text in [&member.name, &member.address, &member.zone.0] {
                update_text(&mut hasher, text);
            }
            hasher.update(&member.weight.to_le_bytes());
        }
    }

    hasher.update(&(buckets.len() as u64).to_le_bytes());
    for bucket in buckets.iter() {
        update_text(&mut hasher, bucket.name.as_str());
        let kind = match bucket.kind {
            Kind::Register => 0,
            Kind::Cart => 1,
        };
        let conflict = match bucket.conflict {
            Conflict::Siblings => 0,
            Conflict::LastWriteWins => 1,
        };
        let spread = match bucket.spread {
            Spread::Node => 0,
            Spread::Zone => 1,
        };
        let quorums = [bucket.strict_r, bucket.strict_w, bucket.r, bucket.w];
        hasher.update(&[bucket.n, kind, conflict, spread]);
        hasher.update(&quorums);
        hasher.update(&bucket.cancelled_bound.to_le_bytes());
        hasher.update(&[bucket.is_atomic.into()]);
        hasher.update(&bucket.expire_after_s.map_or(0, u32::from).to_le_bytes());
        let restore = bucket.restore.map_or(0, |RestoreId(restore)| restore.get());
        hasher.update(&restore.to_le_bytes());
    }

    hasher.update(&[*width]);
    for owner in owners.iter() {
        hasher.update(&owner.to_le_bytes());
    }
    LayoutHash(hasher.digest128())
}

fn update_text(hasher: &mut Xxh3, text: &str) {
    hasher.update(&(text.len() as u64).to_le_bytes());
    hasher.update(text.as_bytes());
}

impl fmt::Display for Layout {
    /// `layout 3 (5 members, 1024 partitions)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members = self.members.len();
        let partitions = self.partitions.count();
        write!(f, "layout {} ({members} members, {partitions} partitions)", self.number)
    }
}

impl fmt::Display for LayoutHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The fields of a layout as they are encoded, not yet validated.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
struct LayoutParts {
    /// The layout's number, from 1.
    number: u64,
    /// The layout's fingerprint, which must match the other fields.
    hash: LayoutHash,
    /// The cluster's partitions.
    partitions: Partitions,
    /// Sorted by id.
    members: Vec<Member>,
    /// Sorted by id. None of them is a member.
    draining: Vec<Member>,
    /// Sorted by name.
    buckets: Vec<Bucket>,
    /// The concatenated owner lists, as indexes into `members`. Each partition has as many distinct
    /// owners as the largest `n` in use, capped at the member count.
    owners: Vec<u16>,
}

impl From<Layout> for LayoutParts {
    fn from(layout: Layout) -> Self {
        let Layout { number, hash, partitions, members, draining, buckets, width: _, owners } =
            layout;
        Self {
            number,
            hash,
            partitions,
            members: members.to_vec(),
            draining: draining.to_vec(),
            buckets: buckets.to_vec(),
            owners: owners.to_vec(),
        }
    }
}

impl TryFrom<LayoutParts> for Layout {
    type Error = &'static str;

    fn try_from(parts: LayoutParts) -> Result<Self, Self::Error> {
        let LayoutParts { number, hash, partitions, members, draining, buckets, owners } = parts;
        if !(1..u64::MAX).contains(&number) {
            return Err("layout number is out of range");
        }
        check_members(&members, &draining)?;
        check_buckets(&buckets)?;

        let largest = sizes_of(&buckets).last().copied().unwrap_or(0);
        let width = usize::from(largest).min(members.len());
        if owners.len() != width * partitions.count() as usize {
            return Err("a layout has too few or too many owners");
        }
        for row in owners.chunks_exact(width) {
            let is_repeated = |at: usize| row[..at].contains(&row[at]);
            if row.iter().any(|owner| usize::from(*owner) >= members.len()) {
                return Err("an owner is not a member of the layout");
            }
            if (0..width).any(is_repeated) {
                return Err("a partition has an owner twice");
            }
        }

        // The decoded hash is not trusted, but computed again from the content.
        let layout = Self {
            number,
            hash,
            partitions,
            members: members.into(),
            draining: draining.into(),
            buckets: buckets.into(),
            width: width as u8,
            owners: owners.into(),
        };
        let layout = layout.with_hash();
        if layout.hash == hash { Ok(layout) } else { Err("layout hash mismatch") }
    }
}

fn check_members(members: &[Member], draining: &[Member]) -> Result<(), &'static str> {
    if members.is_empty() || members.len() > Layout::MAX_MEMBERS {
        return Err("a layout has no member or too many");
    }
    if !members.is_sorted_by(|a, b| a.id < b.id) || !draining.is_sorted_by(|a, b| a.id < b.id) {
        return Err("the members of a layout are not in ascending order");
    }
    let is_member = |id| members.binary_search_by(|member| member.id.cmp(&id)).is_ok();
    if draining.iter().any(|member| is_member(member.id)) {
        return Err("a node is both a member and draining");
    }

    let allowed = 1..=Member::MAX_WEIGHT;
    if members.iter().chain(draining).any(|member| !allowed.contains(&member.weight)) {
        return Err("a member's weight is zero or too large");
    }
    Ok(())
}

fn check_buckets(buckets: &[Bucket]) -> Result<(), &'static str> {
    if buckets.is_empty() || !buckets.is_sorted_by(|a, b| a.name < b.name) {
        return Err("a layout has no bucket, or they are not in ascending order");
    }
    let fits =
        |bucket: &Bucket| matches!(bucket.check(), Ok(()) | Err(BucketError::CancelledBound(_)));
    if buckets.iter().all(fits) { Ok(()) } else { Err("invalid bucket settings") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        bucket::Kind,
        id::{NodeId, Zone},
    };

    fn layout() -> Layout {
        let member = |id: u64| Member {
            id: NodeId(id),
            name: "n".into(),
            address: "host:1".into(),
            zone: Zone("z".into()),
            weight: 1,
        };
        let partitions = Partitions::new(8).expect("a power of two");
        Layout::form((1..=4).map(member), partitions, Bucket::built_in()).expect("a valid layout")
    }

    #[test]
    fn layout_round_trips_through_its_parts() {
        assert_eq!(Layout::try_from(LayoutParts::from(layout())), Ok(layout()));
    }

    #[test]
    fn invalid_layout_parts_are_rejected_with_a_reason() {
        let refused = |corrupt: fn(&mut LayoutParts)| {
            let mut parts = LayoutParts::from(layout());
            corrupt(&mut parts);
            Layout::try_from(parts).expect_err("the parts are invalid")
        };
        assert!(refused(|parts| parts.number = 0).contains("number"));
        assert!(refused(|parts| parts.number = 9).contains("hash"));
        assert!(refused(|parts| parts.hash.0 ^= 1).contains("hash"));
        assert!(refused(|parts| parts.members.clear()).contains("no member"));
        assert!(refused(|parts| parts.members.swap(0, 1)).contains("ascending"));
        assert!(refused(|parts| parts.members[0].weight = 0).contains("weight"));
        assert!(refused(|parts| parts.draining = parts.members.clone()).contains("draining"));
        assert!(refused(|parts| parts.buckets.clear()).contains("no bucket"));
        assert!(refused(|parts| parts.buckets.swap(0, 1)).contains("ascending"));
        assert!(refused(|parts| parts.buckets[0].kind = Kind::Register).contains("hash"));
        assert!(refused(|parts| parts.buckets[0].w = 0).contains("invalid bucket"));
        assert!(refused(|parts| parts.owners.truncate(23)).contains("too few"));
        assert!(refused(|parts| parts.owners[0] = 4).contains("not a member"));
        assert!(refused(|parts| parts.owners[0] = parts.owners[1]).contains("twice"));
    }
}
