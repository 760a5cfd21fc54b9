//! Range reads of the records under selected Merkle leaves (paper §4.7).
//!
//! Within a bucket, the keys of a leaf are contiguous. A scan reads sequentially inside a selected
//! leaf, and otherwise seeks to the next one. Every seek either reads a record, which counts
//! towards the page limit, or reaches the end of the partition. So the limit also bounds the seeks,
//! and a page ends with a stored key, which can be sent as a cursor.

use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::{
    bucket::Bucket,
    key::{Key, Partition, RecordKey},
    merkle::Branch,
    record::Storage,
    replica::repair::pages::{self, MAX_READ, MIN_READ, PageLimit, PartitionPage},
};

/// The keys under some branches of a tree.
pub(super) struct Leaves<'a> {
    /// All buckets, sorted by name.
    buckets: &'a [Bucket],
    /// The `n` of the buckets that the tree covers.
    n: u8,
    /// The keys' leaf bits: sorted and disjoint.
    ranges: Vec<RangeInclusive<u16>>,
}

/// How a scan continues from a key.
enum Next {
    /// The key is under the leaves.
    Here,
    /// The key is outside the leaves, and the next range starts at this bound.
    Seek(Key),
    /// The key is past the last range.
    End,
}

impl<'a> Leaves<'a> {
    /// Selects the keys under `branches`, which may have any depths and any order.
    pub(super) fn new(buckets: &'a [Bucket], n: u8, branches: &[Branch]) -> Self {
        let mut ranges: Vec<_> = branches.iter().map(|branch| branch.leaf_bits()).collect();
        // Two branches are either disjoint or nested. Sort the wider one first and keep only it.
        ranges.sort_unstable_by_key(|range| (*range.start(), u16::MAX - range.end()));
        ranges.dedup_by(|later, earlier| later.end() <= earlier.end());
        Self { buckets, n, ranges }
    }

    /// Reads a page after a key, and keeps the records under the leaves.
    pub(super) fn read(
        &self,
        storage: &dyn Storage,
        partition: Partition,
        after: Option<&Key>,
        limit: PageLimit,
    ) -> PartitionPage {
        let mut last = after.cloned().unwrap_or_else(|| RecordKey::start_of(partition).key);
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut left = limit.records;
        let mut since_seek = 0;

        loop {
            let from = match self.next(&last) {
                Next::End => return PartitionPage { records, last: None },
                Next::Here => RecordKey { partition, key: last.clone() }.successor(),
                Next::Seek(key) => {
                    since_seek = 0;
                    RecordKey { partition, key }
                }
            };

            let count = left.min(since_seek).clamp(MIN_READ, MAX_READ);
            let read = storage.scan(&from, Some(Partition(partition.0 + 1)), count);
            let may_have_more = read.len() == count;
            (left, since_seek) = (left.saturating_sub(count), since_seek + count);

            for (place, stored) in read {
                bytes += pages::size_of(&stored);
                last = place.key;
                match self.next(&last) {
                    Next::End => return PartitionPage { records, last: None },
                    Next::Here => records.push((last.clone(), stored)),
                    Next::Seek(_) => {}
                }
                if bytes >= limit.bytes {
                    return PartitionPage { records, last: Some(last) };
                }
            }

            if left == 0 || !may_have_more {
                return PartitionPage { records, last: may_have_more.then_some(last) };
            }
        }
    }

    fn next(&self, key: &Key) -> Next {
        let first = self.buckets.partition_point(|bucket| bucket.name < key.bucket);
        for bucket in self.buckets[first..].iter().filter(|bucket| bucket.n == self.n) {
            let is_same = bucket.name == key.bucket;
            let bits = if is_same { key.leaf_bits() } else { 0 };
            match self.ranges.get(self.ranges.partition_point(|range| *range.end() < bits)) {
                Some(range) if is_same && range.contains(&bits) => return Next::Here,
                Some(range) => {
                    return Next::Seek(Key::start_of(bucket.name.clone(), *range.start()));
                }
                None => {}
            }
        }
        Next::End
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;
    use core::cell::Cell;

    use proptest::{collection::vec, prelude::*};

    use super::*;
    use crate::{
        bucket::BucketName,
        merkle::MAX_DEPTH,
        record::{Record, Stored},
    };

    /// A storage that counts the records requested by scans, at least one per seek.
    struct Counting(BTreeMap<RecordKey, Record>, Cell<usize>);

    impl Storage for Counting {
        fn read(&self, _: &RecordKey) -> Stored {
            unreachable!("leaves are scanned")
        }

        fn write(&mut self, _: RecordKey, _: Option<Record>) {
            unreachable!("leaves are scanned")
        }

        fn scan(
            &self,
            from: &RecordKey,
            until: Option<Partition>,
            limit: usize,
        ) -> Vec<(RecordKey, Stored)> {
            self.1.set(self.1.get() + limit.max(1));
            self.0.scan(from, until, limit)
        }
    }

    fn name(bucket: &str) -> BucketName {
        BucketName::new(bucket).expect("a valid name")
    }

    fn any_key() -> impl Strategy<Value = Key> {
        (0..5_usize, any::<[u8; 1]>())
            .prop_map(|(at, key)| Key::new(name(["a", "b", "c", "d", "e"][at]), key))
    }

    proptest! {
        #[test]
        fn bounded_pages_hold_exactly_the_keys_under_the_leaves(
            keys in vec((0..3_u32, any_key()), 0..900),
            branches in vec((any_key(), prop_oneof![1 => Just(0), 40 => 1..=MAX_DEPTH]), 0..30),
            mut after in proptest::option::of(any_key()),
            records in 1..40_usize,
            bytes in 1..4_000_usize,
        ) {
            let like = Bucket::built_in()[0].clone();
            let buckets = [("a", 3), ("b", 2), ("d", 3)]
                .map(|(bucket, n)| Bucket { name: name(bucket), n, ..like.clone() });
            let branches: Vec<_> = branches.iter().map(|(key, at)| Branch::of(key, *at)).collect();
            let keys = keys.into_iter().map(|(q, key)| RecordKey { partition: Partition(q), key });
            let storage = Counting(keys.map(|at| (at, Record::default())).collect(), 0.into());
            let expected: Vec<Key> = storage.0.keys()
                .filter(|place| place.partition == Partition(1))
                .map(|place| place.key.clone())
                .filter(|key| Some(key) > after.as_ref())
                .filter(|key| ["a", "d"].contains(&key.bucket.as_str()))
                .filter(|key| branches.iter().any(|it| Branch::of(key, it.depth) == *it))
                .collect();
            let leaves = Leaves::new(&buckets, 3, &branches);
            let limit = PageLimit { records, bytes };
            let mut found = Vec::new();
            loop {
                let page = leaves.read(&storage, Partition(1), after.as_ref(), limit);
                prop_assert!(storage.1.take() <= records);
                found.extend(page.records.into_iter().map(|(key, _)| key));
                // Rebuild the cursor as a receiver would, which recomputes its hash.
                let Some(last) = page.last.map(|key| Key::new(key.bucket, key.name)) else { break };
                prop_assert!(Some(&last) > after.as_ref());
                after = Some(last);
            }
            prop_assert_eq!(found, expected);
        }
    }
}
