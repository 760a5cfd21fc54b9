//! The encoded form of a layout, and its validation.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    bucket::{Bucket, BucketError},
    key::Partitions,
    layout::{
        command::Member,
        layout::{Layout, LayoutHash, sizes_of},
    },
};

/// The fields of a layout as they are encoded, not yet validated.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct LayoutParts {
    /// The layout's number, from 1.
    number: u64,
    /// The layout's fingerprint, which must fit the rest.
    hash: LayoutHash,
    /// The cluster's partitions.
    partitions: Partitions,
    /// Sorted by id.
    members: Vec<Member>,
    /// Sorted by id. None of them is a member.
    draining: Vec<Member>,
    /// Sorted by name.
    buckets: Vec<Bucket>,
    /// Indexes into `members`, partition by partition. Each partition has as many distinct ones as
    /// the largest `n` in use, or as there are members if they are fewer.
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
            return Err("a layout's number is zero or leaves no room for the next");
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
        if layout.hash == hash {
            Ok(layout)
        } else {
            Err("a layout's hash does not fit what it says")
        }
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
        return Err("a member of a layout drains");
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
    if buckets.iter().all(fits) { Ok(()) } else { Err("a bucket's numbers do not fit together") }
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
        Layout::form((1..=4).map(member), partitions, Bucket::built_in()).expect("it forms")
    }

    #[test]
    fn a_layout_is_put_together_from_its_parts() {
        assert_eq!(Layout::try_from(LayoutParts::from(layout())), Ok(layout()));
    }

    #[test]
    fn parts_that_are_no_layout_are_refused_and_named() {
        let refused = |spoil: fn(&mut LayoutParts)| {
            let mut parts = LayoutParts::from(layout());
            spoil(&mut parts);
            Layout::try_from(parts).expect_err("the parts are spoilt")
        };
        assert!(refused(|parts| parts.number = 0).contains("number"));
        assert!(refused(|parts| parts.number = 9).contains("hash"));
        assert!(refused(|parts| parts.hash.0 ^= 1).contains("hash"));
        assert!(refused(|parts| parts.members.clear()).contains("no member"));
        assert!(refused(|parts| parts.members.swap(0, 1)).contains("ascending"));
        assert!(refused(|parts| parts.members[0].weight = 0).contains("weight"));
        assert!(refused(|parts| parts.draining = parts.members.clone()).contains("drains"));
        assert!(refused(|parts| parts.buckets.clear()).contains("no bucket"));
        assert!(refused(|parts| parts.buckets.swap(0, 1)).contains("ascending"));
        assert!(refused(|parts| parts.buckets[0].kind = Kind::Register).contains("hash"));
        assert!(refused(|parts| parts.buckets[0].w = 0).contains("do not fit"));
        assert!(refused(|parts| parts.owners.truncate(23)).contains("too few"));
        assert!(refused(|parts| parts.owners[0] = 4).contains("not a member"));
        assert!(refused(|parts| parts.owners[0] = parts.owners[1]).contains("twice"));
    }
}
