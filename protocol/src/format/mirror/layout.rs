//! Layouts, with their members and buckets.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::{
    bucket::{Bucket as LiveBucket, Conflict, Kind, RestoreId, Spread},
    format::{
        DecodeError,
        mirror::{
            key,
            primitive::{Each, Id128, Random64},
        },
    },
    id::{NodeId, Zone},
    key::Partitions,
    layout::{Layout as LiveLayout, LayoutHash, LayoutParts, Member as LiveMember},
};

#[derive(Deserialize, Serialize)]
pub(super) struct Member<'a> {
    id: Random64,
    name: &'a str,
    address: &'a str,
    zone: &'a str,
    weight: u32,
}

#[derive(Deserialize, Serialize)]
pub(super) struct Bucket<'a> {
    name: &'a str,
    n: u8,
    is_cart: bool,
    last_write_wins: bool,
    spreads_over_zones: bool,
    strict_r: u8,
    strict_w: u8,
    /// The bound of `cancelled`, and above its 32 bits the restore that fills a closed bucket. A
    /// varint of an open bucket is that of the bound alone; a build that knows no closed buckets
    /// refuses one.
    bound_and_restore: u64,
    r: u8,
    w: u8,
}

/// The type parameters are the lists: iterators when written, vectors when read.
#[derive(Deserialize, Serialize)]
pub(super) struct Layout<M, D, B, O> {
    number: u64,
    hash: Id128,
    partitions: u32,
    members: M,
    draining: D,
    buckets: B,
    owners: O,
}

pub(super) type DecodedLayout<'a> =
    Layout<Vec<Member<'a>>, Vec<Member<'a>>, Vec<Bucket<'a>>, Vec<u16>>;

pub(super) fn member(member: &LiveMember) -> Member<'_> {
    Member {
        id: Random64(member.id.0),
        name: &member.name,
        address: &member.address,
        zone: &member.zone.0,
        weight: member.weight,
    }
}

pub(super) fn into_member(member: &Member<'_>) -> LiveMember {
    LiveMember {
        id: NodeId(member.id.0),
        name: member.name.into(),
        address: member.address.into(),
        zone: Zone(member.zone.into()),
        weight: member.weight,
    }
}

pub(super) fn bucket(bucket: &LiveBucket) -> Bucket<'_> {
    let restore = bucket.restore.map_or(0, |restore| u64::from(restore.0.get()));
    Bucket {
        name: bucket.name.as_str(),
        n: bucket.n,
        is_cart: bucket.kind == Kind::Cart,
        last_write_wins: bucket.conflict == Conflict::LastWriteWins,
        spreads_over_zones: bucket.spread == Spread::Zone,
        strict_r: bucket.strict_r,
        strict_w: bucket.strict_w,
        bound_and_restore: restore << 32 | u64::from(bucket.cancelled_bound),
        r: bucket.r,
        w: bucket.w,
    }
}

pub(super) fn into_bucket(bucket: &Bucket<'_>) -> Result<LiveBucket, DecodeError> {
    Ok(LiveBucket {
        name: key::bucket_name(bucket.name)?,
        n: bucket.n,
        kind: if bucket.is_cart { Kind::Cart } else { Kind::Register },
        conflict: if bucket.last_write_wins { Conflict::LastWriteWins } else { Conflict::Siblings },
        spread: if bucket.spreads_over_zones { Spread::Zone } else { Spread::Node },
        strict_r: bucket.strict_r,
        strict_w: bucket.strict_w,
        cancelled_bound: bucket.bound_and_restore as u32,
        r: bucket.r,
        w: bucket.w,
        restore: RestoreId::new((bucket.bound_and_restore >> 32) as u32),
    })
}

pub(super) fn layout(layout: &LiveLayout) -> impl Serialize {
    Layout {
        number: layout.number(),
        hash: Id128(layout.hash().0),
        partitions: layout.partitions().count(),
        members: Each(layout.members().iter().map(member)),
        draining: Each(layout.draining().iter().map(member)),
        buckets: Each(layout.buckets().iter().map(bucket)),
        owners: Each(layout.all_owner_indexes().iter().copied()),
    }
}

pub(super) fn into_layout(layout: &DecodedLayout<'_>) -> Result<LiveLayout, DecodeError> {
    let partitions = Partitions::new(layout.partitions)
        .ok_or(DecodeError::Invalid("the number of partitions is not a power of two"))?;
    let parts = LayoutParts {
        number: layout.number,
        hash: LayoutHash(layout.hash.0),
        partitions,
        members: layout.members.iter().map(into_member).collect(),
        draining: layout.draining.iter().map(into_member).collect(),
        buckets: layout.buckets.iter().map(into_bucket).collect::<Result<_, _>>()?,
        owners: layout.owners.clone(),
    };
    LiveLayout::from_parts(parts).map_err(DecodeError::Invalid)
}

/// The approximate size of a layout, in bytes.
pub(super) fn size_hint(layout: &LiveLayout) -> usize {
    let members = layout.members().iter().chain(layout.draining());
    let members =
        members.map(|member| 20 + member.name.len() + member.address.len() + member.zone.0.len());
    64 + members.sum::<usize>() + 24 * layout.buckets().len() + 2 * layout.all_owner_indexes().len()
}
