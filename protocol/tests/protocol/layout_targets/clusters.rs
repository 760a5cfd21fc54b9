//! Fixtures: members, buckets and layouts.

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Kind},
    id::{NodeId, Zone},
    key::Partitions,
    ring::{Layout, Member},
};

/// Creates a member with a pseudo-random id.
pub(crate) fn member(number: u64, zone: u64, weight: u32) -> Member {
    let id = NodeId(number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let zone = Zone(format!("z{zone}").into());
    let address = format!("127.0.0.1:{}", 7_400 + number).into();
    Member { id, name: format!("n{number}").into(), address, zone, weight }
}

/// Creates one register bucket with majority quorums for each replication factor.
pub(crate) fn buckets(sizes: &[u8]) -> Vec<Bucket> {
    let name = |n: &u8| BucketName::new(&format!("size-{n}")).expect("a valid name");
    sizes.iter().map(|n| Bucket::new(name(n), Kind::Register, *n)).collect()
}

/// Bootstraps a layout with these members.
pub(crate) fn form(
    members: impl IntoIterator<Item = Member>,
    partitions: u32,
    sizes: &[u8],
) -> Layout {
    let partitions = Partitions::new(partitions).expect("a power of two");
    Layout::form(members, partitions, buckets(sizes)).expect("a layout")
}
