//! Batches: the writes of one commit of an engine.

use std::{
    collections::{BTreeMap, btree_map},
    iter,
};

use bytes::Bytes;

/// What a writer knows about the value that its write replaces. Unless both values are known to be
/// small, a disk engine looks the key up during the commit, to find the old value's chunks.
///
/// The order is from the strongest claim to the weakest.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Replaced {
    /// After all earlier writes, the key is absent or has an intact value of at most this many
    /// bytes. That value must not begin with the byte 0xff, or fjall may have chunked it despite
    /// its size. A false claim can leak chunks, but cannot corrupt a value.
    AtMost(usize),
    /// Nothing is known, or the value is corrupt.
    Unknown,
}

/// Writes of one commit: for each key a value, or `None` to remove the key. A later write of a key
/// replaces an earlier one.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Batch {
    pub(super) writes: BTreeMap<Bytes, (Option<Bytes>, Replaced)>,
    bytes: usize,
    dead_bytes: u64,
}

impl Batch {
    /// Creates an empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Writes `value` to `key`, or removes `key`.
    pub fn write(&mut self, key: Bytes, value: Option<Bytes>) {
        self.replace(key, value, Replaced::Unknown);
    }

    /// Like [`Self::write`], for a writer that may know what it replaces. Several writes of a key
    /// keep their weakest claim, because only the first one describes the engine's value.
    pub fn replace(&mut self, key: Bytes, value: Option<Bytes>, replaced: Replaced) {
        self.bytes += value.as_ref().map_or(0, Bytes::len);
        match self.writes.entry(key) {
            btree_map::Entry::Vacant(entry) => {
                self.bytes += entry.key().len();
                entry.insert((value, replaced));
            }
            btree_map::Entry::Occupied(mut entry) => {
                let (earlier_value, earlier_claim) = entry.get();
                self.bytes -= earlier_value.as_ref().map_or(0, Bytes::len);
                let weakest = replaced.max(*earlier_claim);
                entry.insert((value, weakest));
            }
        }
    }

    /// Adds to the [dead bytes](Self::dead_bytes).
    pub fn add_dead_bytes(&mut self, bytes: u64) {
        self.dead_bytes += bytes;
    }

    /// The *dead bytes*: by how much the writes shrink the stored keys and values. The writer
    /// counts them, because the engine would have to look up every key during the commit.
    #[must_use]
    pub fn dead_bytes(&self) -> u64 {
        self.dead_bytes
    }

    /// Whether the batch is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Size of all keys and values, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Iterates over the writes in key order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Bytes, Option<&Bytes>)> {
        self.writes.iter().map(|(key, (value, _))| (key, value.as_ref()))
    }
}

impl IntoIterator for Batch {
    type Item = (Bytes, Option<Bytes>);
    type IntoIter = iter::Map<
        btree_map::IntoIter<Bytes, (Option<Bytes>, Replaced)>,
        fn((Bytes, (Option<Bytes>, Replaced))) -> Self::Item,
    >;

    fn into_iter(self) -> Self::IntoIter {
        self.writes.into_iter().map(|(key, (value, _))| (key, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_has_the_last_write_of_each_key_in_key_order() {
        let mut batch = Batch::new();
        batch.write("b".into(), Some("first".into()));
        batch.write("a".into(), Some("removed".into()));
        batch.write("b".into(), Some("last".into()));
        batch.write("a".into(), None);

        let expected = [("a".into(), None), ("b".into(), Some("last".into()))];
        assert_eq!(batch.bytes(), "ablast".len());
        assert!(batch.iter().eq(expected.iter().map(|(key, value)| (key, value.as_ref()))));
        assert!(batch.into_iter().eq(expected));
    }
}
