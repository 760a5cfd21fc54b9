//! Keys and the fixed partitions that they hash into (paper §4.2 and §6.2, strategy 3).

use alloc::sync::Arc;
use core::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::{bucket::BucketName, serde_fields::bytes};

/// One of the `Q` equal parts of the hash space, counted from zero. `Q` is fixed for a cluster's
/// life.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Partition(pub u32);

/// How many partitions a cluster has: a power of two from 1 to 65,536.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "u32")]
pub struct Partitions(u32);

/// A key's full name: the bucket is part of it, of its hash and of its contexts.
///
/// Keys are ordered by bucket, then by the bits of their hash that choose a Merkle leaf, then by
/// name: a bucket is one range of a partition, and a leaf is one range of a bucket. [`Key::new`]
/// computes these bits, so another bucket or name needs a new key.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(from = "KeyParts")]
pub struct Key {
    /// The namespace.
    pub bucket: BucketName,
    /// The first bits of the hash's lower half.
    #[serde(skip)]
    leaf_bits: u16,
    /// 1 to 1,024 opaque bytes.
    #[serde(with = "bytes")]
    pub name: Arc<[u8]>,
    /// The first bits of the hash's upper half.
    #[serde(skip)]
    partition_bits: u16,
}

/// A key as it is encoded. The hash bits are recomputed, so a peer cannot forge them.
#[derive(Deserialize)]
struct KeyParts {
    bucket: BucketName,
    #[serde(with = "bytes")]
    name: Arc<[u8]>,
}

/// A record's key in the ordered store. The partition comes first, so that it forms one contiguous
/// range for scans, handoff and Merkle trees.
#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct RecordKey {
    /// The partition that the key hashes into.
    pub partition: Partition,
    /// The key.
    pub key: Key,
}

/// The partitions that one replica serves: those with `partition % count == index`.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Shard {
    pub(crate) index: u16,
    pub(crate) count: u16,
}

impl Shard {
    pub(crate) fn holds(self, partition: Partition) -> bool {
        shard_of(partition, self.count) == self.index
    }
}

/// The index of the shard that holds a partition, at a node with `count` shards.
pub fn shard_of(partition: Partition, count: u16) -> u16 {
    (partition.0 % u32::from(count)) as u16
}

impl Partitions {
    /// The maximum number of partitions.
    pub const MAX: u32 = 1 << 16;
    /// The default, 1,024.
    pub const DEFAULT: Self = Self(1024);

    /// Validates a partition count. Returns `None` unless it is a power of two from 1 to
    /// [`Partitions::MAX`].
    pub const fn new(count: u32) -> Option<Self> {
        if count.is_power_of_two() && count <= Self::MAX { Some(Self(count)) } else { None }
    }

    /// The number of partitions.
    pub const fn count(self) -> u32 {
        self.0
    }

    /// All partitions in order.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = Partition> {
        (0..self.0).map(Partition)
    }

    /// The partition of a key: the top bits of its hash.
    pub fn of(self, key: &Key) -> Partition {
        Partition((u32::from(key.partition_bits) * self.0) >> u16::BITS)
    }
}

impl Key {
    /// Creates a key and computes its hash bits.
    pub fn new(bucket: impl Into<BucketName>, name: impl Into<Arc<[u8]>>) -> Self {
        let key = Self::bound(bucket.into(), 0, name.into());
        let hash = key.hash128();
        Self { leaf_bits: (hash >> 48) as u16, partition_bits: (hash >> 112) as u16, ..key }
    }

    /// Returns a lower bound for scanning the bucket's keys from `leaf_bits` upwards.
    pub fn start_of(bucket: BucketName, leaf_bits: u16) -> Self {
        Self::bound(bucket, leaf_bits, Arc::from([]))
    }

    /// Creates a scan bound whose leaf bits need not match its name. It must not be stored or sent,
    /// because decoding would recompute the bits and change its position.
    fn bound(bucket: BucketName, leaf_bits: u16, name: Arc<[u8]>) -> Self {
        Self { bucket, leaf_bits, name, partition_bits: 0 }
    }

    /// The bits of the hash that choose the key's Merkle leaf, in trees of any depth.
    pub(crate) fn leaf_bits(&self) -> u16 {
        self.leaf_bits
    }

    /// The key's place in the 128-bit hash space: xxh3-128 over the bucket's length (one byte), the
    /// bucket and the name.
    pub fn hash128(&self) -> u128 {
        let bucket = self.bucket.as_str().as_bytes();
        // A hasher takes longer to set up than a short key takes to hash.
        if let Some(bytes) = [0; 96].get_mut(..1 + bucket.len() + self.name.len()) {
            bytes[0] = bucket.len() as u8;
            bytes[1..=bucket.len()].copy_from_slice(bucket);
            bytes[1 + bucket.len()..].copy_from_slice(&self.name);
            return xxh3_128(bytes);
        }

        let mut hasher = Xxh3::new();
        hasher.update(&[bucket.len() as u8]);
        hasher.update(bucket);
        hasher.update(&self.name);
        hasher.digest128()
    }
}

impl RecordKey {
    /// Returns a lower bound for scanning a partition.
    pub fn start_of(partition: Partition) -> Self {
        Self { partition, key: Key::start_of(BucketName::least(), 0) }
    }

    /// Returns the bound at which a scan resumes to skip the rest of this key's bucket.
    pub fn after_bucket(&self) -> Self {
        Self { partition: self.partition, key: Key::start_of(self.key.bucket.successor(), 0) }
    }

    /// Returns the smallest bound above this key, for resuming a scan. It must not be sent to
    /// peers.
    pub(crate) fn successor(self) -> Self {
        let mut name = self.key.name.to_vec();
        name.push(0);
        let key = Key::bound(self.key.bucket, self.key.leaf_bits, name.into());
        Self { partition: self.partition, key }
    }
}

impl TryFrom<u32> for Partitions {
    type Error = &'static str;

    fn try_from(count: u32) -> Result<Self, Self::Error> {
        Self::new(count).ok_or("the number of partitions is not a power of two")
    }
}

impl FromStr for Partitions {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().ok().and_then(Self::new).ok_or("expected a power of two from 1 to 65536")
    }
}

impl From<KeyParts> for Key {
    fn from(KeyParts { bucket, name }: KeyParts) -> Self {
        Self::new(bucket, name)
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "q{}", self.0)
    }
}

impl fmt::Display for Key {
    /// `bucket/name`; bytes that are not printable ASCII are escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.name.escape_ascii())
    }
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_keys_are_hashed_alike() {
        for name in (0..200).map(|length| alloc::vec![7; length]) {
            let key = Key::new(BucketName::new("carts").expect("a valid name"), &name[..]);
            assert_eq!(key.hash128(), xxh3_128(&[b"\x05carts", &name[..]].concat()));
        }
    }

    #[test]
    fn partition_and_leaf_are_the_first_bits_of_the_halves_of_the_hash() {
        for name in 0..=u8::MAX {
            let key = Key::new(BucketName::new("carts").expect("a valid name"), [name]);
            assert_eq!(u64::from(key.leaf_bits()), key.hash128() as u64 >> 48);
            for bits in 0..=Partitions::MAX.ilog2() {
                let partition = Partitions(1 << bits).of(&key);
                assert_eq!(u128::from(partition.0), key.hash128() >> 64 >> (64 - bits));
            }
        }
    }
}
