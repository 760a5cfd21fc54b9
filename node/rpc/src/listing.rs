//! Paged listing of the keys that one node stores in a range of partitions.
//!
//! The types are encoded by position, like those in [`crate::service`].

use cartwheel_protocol::{
    key::{Partition, RecordKey},
    version::{Dot, VersionVector},
    view::ViewId,
};
use serde::{Deserialize, Serialize};

/// The maximum number of keys in a [`ListPage`].
pub const PAGE_KEYS: usize = 512;

/// A position among the keys of one bucket. Positions are ordered as the store orders records, and
/// mean the same on every node.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Position {
    /// The partition.
    pub partition: u32,
    /// The bits of the key's hash that choose its Merkle leaf.
    pub leaf: u16,
    /// The key's name.
    pub name: Vec<u8>,
}

/// A request for one page of a node's keys.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ListQuery {
    /// The bucket.
    pub bucket: String,
    /// Only keys that begin with these bytes are listed.
    pub prefix: Vec<u8>,
    /// The position at which the page begins, inclusive.
    pub from: Position,
    /// The partition at which the listing ends, exclusive.
    pub end: u32,
}

/// All matching keys that a node stores from [`ListQuery::from`] up to [`ListPage::next`],
/// tombstones and hints included. The work for a page is bounded, so even an empty page may end
/// before [`ListQuery::end`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ListPage {
    /// The node's id.
    pub node: u64,
    /// The view in which the page was read. The node's shards may differ in its bump only.
    pub view: ViewId,
    /// The keys in ascending order, each with its versions, or `None` if the record is corrupt.
    pub keys: Vec<(Position, Option<Versions>)>,
    /// The position at which the page ends, exclusive.
    pub next: Position,
}

/// The versions of one replica of a record, without its values.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Versions {
    /// The writes that the replica has seen.
    pub seen: VersionVector,
    /// Those of them that are not overwritten or removed, in ascending order.
    pub live: Vec<Dot>,
}

impl Position {
    /// Returns the position before all keys of a partition.
    pub fn start_of(partition: u32) -> Self {
        Self { partition, ..Self::default() }
    }

    /// Returns the position of a record.
    pub fn of(RecordKey { partition: Partition(partition), key }: &RecordKey) -> Self {
        Self { partition: *partition, leaf: (key.hash128() >> 48) as u16, name: key.name.to_vec() }
    }

    /// Returns the least position after this one.
    #[must_use]
    pub fn successor(mut self) -> Self {
        self.name.push(0);
        self
    }

    /// Encodes the position like [`cartwheel_protocol::format::record_key_bytes`].
    pub fn encode(&self, bucket: &str) -> Vec<u8> {
        let partition = self.partition.to_be_bytes();
        [&partition, bucket.as_bytes(), &[0], &self.leaf.to_be_bytes(), &self.name].concat()
    }

    /// Decodes the output of [`Position::encode`]. Missing bytes count as zeros, so that a scan can
    /// pass a corrupt key.
    ///
    /// # Errors
    /// Returns the key's partition if the key belongs to another bucket.
    pub fn decode(bytes: &[u8], bucket: &str) -> Result<Self, u32> {
        let (partition, rest) = split_padded(bytes);
        let partition = u32::from_be_bytes(partition);
        let rest = rest.strip_prefix(bucket.as_bytes()).and_then(|rest| rest.strip_prefix(&[0]));
        let (leaf, name) = split_padded(rest.ok_or(partition)?);
        Ok(Self { partition, leaf: u16::from_be_bytes(leaf), name: name.to_vec() })
    }
}

fn split_padded<const N: usize>(bytes: &[u8]) -> ([u8; N], &[u8]) {
    let head = std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
    (head, bytes.get(N..).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{bucket::BucketName, format, key::Key};

    use super::*;

    #[test]
    fn position_is_encoded_like_a_record_key() {
        let key = Key::new(BucketName::new("carts").expect("a valid name"), &b"ann"[..]);
        let record = RecordKey { partition: Partition(300), key };
        let bytes = format::record_key_bytes(&record);
        assert_eq!(Position::of(&record).encode("carts"), bytes);
        assert_eq!(Position::decode(&bytes, "carts"), Ok(Position::of(&record)));
        assert_eq!(Position::decode(&bytes, "cart"), Err(300));
    }
}
