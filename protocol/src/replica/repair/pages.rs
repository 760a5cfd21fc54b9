//! Paging of background work: bounds the data read per step and sets the pause between steps (paper
//! §6.5).
//!
//! A page is limited in records, and also in bytes because objects may be large. Foreground
//! requests run between pages. The pause grows with the size of the page, which limits the transfer
//! rate. A driver may lengthen the pauses while foreground latency is high: see
//! [`crate::Effect::SetTimer`].

use alloc::{sync::Arc, vec::Vec};

use crate::{
    bucket::BucketName,
    config::Config,
    key::{Key, Partition, RecordKey},
    merkle::{Branch, TreeId},
    record::{Storage, Stored},
    replica::{env::Env, step::Timer},
    versions::object::{Digest, Object},
};

/// The initial and maximum number of records per storage scan. Scans start small so that large
/// records do not overshoot the page's byte limit by much: a single record may take all of a node's
/// spare memory.
pub(super) const MIN_READ: usize = 1;
pub(super) const MAX_READ: usize = 16;

/// The limits of a page, which ends at the first one that it reaches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageLimit {
    /// The maximum number of records to read.
    pub(crate) records: usize,
    /// The approximate maximum size of the objects read.
    pub(crate) bytes: usize,
}

impl PageLimit {
    /// Returns a limit of `records` records and the configured page size in bytes.
    pub(crate) fn new(config: &Config, records: usize) -> Self {
        Self { records, bytes: config.page_bytes }
    }

    /// Deducts one record of this size.
    pub(crate) fn deduct(&mut self, bytes: usize) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Returns whether deductions have used the limit up.
    pub(crate) fn is_reached(self) -> bool {
        self.records == 0 || self.bytes == 0
    }
}

/// The backoff of a transfer: each timeout doubles the next one, and halves the data in flight.
/// Only several responses undo that, or else every other page on a slow link would time out.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Backoff {
    /// The number of responses until the backoff is over.
    penalty: u8,
}

impl Backoff {
    const RESPONSES_PER_DOUBLING: u8 = 8;

    /// Records a timeout.
    pub(crate) fn raise(&mut self, max_doublings: u8) {
        let max = max_doublings.saturating_mul(Self::RESPONSES_PER_DOUBLING);
        self.penalty = self.penalty.saturating_add(Self::RESPONSES_PER_DOUBLING).min(max);
    }

    /// Records a response.
    pub(crate) fn relax(&mut self) {
        self.penalty = self.penalty.saturating_sub(1);
    }

    pub(crate) fn stretch(self, timeout_ms: u32) -> u32 {
        timeout_ms.saturating_mul(1 << self.doublings())
    }

    /// Returns how much of `in_flight` is allowed, and at least 1.
    pub(crate) fn shrink(self, in_flight: usize) -> usize {
        (in_flight >> self.doublings()).max(1)
    }

    fn doublings(self) -> u8 {
        self.penalty.div_ceil(Self::RESPONSES_PER_DOUBLING)
    }
}

/// A page of stored records.
pub(crate) struct Page {
    pub(crate) records: Vec<(RecordKey, Stored)>,
    /// The key with which the page ends; `None` at the end of the scanned range.
    pub(crate) last: Option<RecordKey>,
}

/// A page of one partition.
pub(crate) struct PartitionPage {
    pub(crate) records: Vec<(Key, Stored)>,
    /// The key with which the page ends; `None` at the end of the partition.
    pub(crate) last: Option<Key>,
}

/// A page of the anti-entropy initiator's keys and digests under some Merkle leaves, in key order.
pub(crate) struct KeyPage {
    pub(crate) id: TreeId,
    pub(crate) leaves: Arc<[Branch]>,
    /// The key after which the page begins.
    pub(crate) after: Option<Key>,
    /// The last key that the page covers; `None` if it extends to the end of the partition.
    pub(crate) until: Option<Key>,
    pub(crate) keys: Arc<[(Key, Digest)]>,
}

/// The anti-entropy partner's response to a [`KeyPage`].
pub(crate) struct KeyPageReply {
    pub(crate) id: TreeId,
    pub(crate) after: Option<Key>,
    /// The key after which the next page begins; `None` if this was the last one.
    pub(crate) next: Option<Key>,
    /// The partner's objects that the initiator lacks or stores with a different digest.
    pub(crate) objects: Arc<[(Key, Object)]>,
    /// The initiator's keys that the partner lacks or stores with a different digest.
    pub(crate) wanted: Arc<[Key]>,
}

/// Reads a page, beginning with the key `from`.
pub(crate) fn read(storage: &dyn Storage, from: RecordKey, limit: PageLimit) -> Page {
    read_filtered(storage, from, None, limit, |_| false, |_| true)
}

/// Reads a page of a partition, starting after the key `after` if given, and returns the records
/// that `keep` accepts.
pub(crate) fn read_partition(
    storage: &dyn Storage,
    partition: Partition,
    after: Option<&Key>,
    limit: PageLimit,
    keep: impl Fn(&Key) -> bool,
) -> PartitionPage {
    let from = match after {
        Some(key) => RecordKey { partition, key: key.clone() }.successor(),
        None => RecordKey::start_of(partition),
    };
    let until = Some(Partition(partition.0 + 1));
    read_filtered(storage, from, until, limit, |_| false, |place| keep(&place.key)).into()
}

/// Reads a page of one bucket in a partition, or of all buckets, starting after the key `after` if
/// given. The page ends with the bucket, so a small bucket is cheap beside a large one.
pub(crate) fn read_buckets(
    storage: &dyn Storage,
    partition: Partition,
    only: Option<&BucketName>,
    after: Option<&Key>,
    limit: PageLimit,
) -> PartitionPage {
    let Some(bucket) = only else {
        return read_partition(storage, partition, after, limit, |_| true);
    };
    let start = Key::start_of(bucket.clone(), 0);
    let from = RecordKey { partition, key: after.map_or(&start, |key| key.max(&start)).clone() };
    let until = Some(Partition(partition.0 + 1));
    let is_beyond = |place: &RecordKey| place.key.bucket != *bucket;
    read_filtered(storage, from.successor(), until, limit, is_beyond, |_| true).into()
}

impl From<Page> for PartitionPage {
    fn from(page: Page) -> Self {
        let records = page.records.into_iter().map(|(place, stored)| (place.key, stored));
        Self { records: records.collect(), last: page.last.map(|place| place.key) }
    }
}

/// Reads records up to the limit or the first one that `is_beyond` the range, and returns those
/// that `keep` accepts.
fn read_filtered(
    storage: &dyn Storage,
    from: RecordKey,
    until: Option<Partition>,
    limit: PageLimit,
    is_beyond: impl Fn(&RecordKey) -> bool,
    keep: impl Fn(&RecordKey) -> bool,
) -> Page {
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut left = limit.records;
    let mut from = from;

    loop {
        let count = left.min((limit.records - left).clamp(MIN_READ, MAX_READ));
        left -= count;
        let read = storage.scan(&from, until, count);
        let may_have_more = read.len() == count;

        let mut last = None;
        for (place, stored) in read {
            if is_beyond(&place) {
                return Page { records, last: None };
            }
            bytes += size_of(&stored);
            last = Some(place.clone());
            if keep(&place) {
                records.push((place, stored));
            }
            if bytes >= limit.bytes {
                return Page { records, last };
            }
        }

        match last.filter(|_| may_have_more) {
            Some(last) if left > 0 => from = last.successor(),
            last => return Page { records, last },
        }
    }
}

/// Returns the approximate size of a record's object in bytes.
pub(crate) fn size_of(stored: &Stored) -> usize {
    match stored {
        Stored::Found(record) => record.object.size_hint(),
        Stored::Absent | Stored::Corrupt => 0,
    }
}

/// Schedules the next page after transferring `bytes`. The pause enforces the rate limit and lasts
/// at least `min_ms`.
pub(crate) fn pause(env: &mut Env<'_>, timer: Timer, min_ms: u32, bytes: usize) {
    let rate = u64::from(env.config.move_bytes_per_s.max(1));
    let took_ms = bytes as u64 * 1_000 / rate;
    env.pause(timer, min_ms.max(u32::try_from(took_ms).unwrap_or(u32::MAX)));
}

#[cfg(test)]
mod tests {
    use alloc::{collections::BTreeMap, format, vec};

    use super::*;
    use crate::{
        bucket::{Bucket, Kind},
        id::{Incarnation, PutId},
        record::Record,
        versions::{
            object::{MergePolicy, Object, Value},
            vector_clock::{Actor, Dot, VersionVector},
        },
    };

    const KEYS: usize = 40;
    const PAGE_BYTES: usize = 256 << 10;

    /// Returns records with `bytes`-byte values: the last in partition 1, the rest in partition 0.
    fn stored(bytes: usize) -> BTreeMap<RecordKey, Record> {
        let built_in = Bucket::built_in();
        let bucket = built_in.iter().find(|bucket| bucket.kind == Kind::Register);
        let bucket = bucket.expect("a built-in register bucket exists");
        let record = |number: usize| {
            let dot = Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter: 1 };
            let value = Value { put_id: PutId(1), time_us: 0, bytes: vec![7; bytes].into() };
            let policy = MergePolicy::of(bucket);
            let object = Object::new().put(policy, &VersionVector::default(), dot, value);
            let key = Key::new(bucket.name.clone(), format!("k{number:02}").as_bytes());
            let partition = Partition(u32::from(number + 1 == KEYS));
            (RecordKey { partition, key }, Record { object, ..Record::default() })
        };
        (0..KEYS).map(record).collect()
    }

    /// Pages through partition 0, and returns the page lengths and all keys.
    fn pages(
        storage: &BTreeMap<RecordKey, Record>,
        limit: usize,
        keep: impl Fn(&Key) -> bool,
    ) -> (Vec<usize>, Vec<Key>) {
        let limit = PageLimit { records: limit, bytes: PAGE_BYTES };
        let mut sizes = Vec::new();
        let mut keys = Vec::new();
        let mut after = None;
        loop {
            let page = read_partition(storage, Partition(0), after.as_ref(), limit, &keep);
            let PartitionPage { records: found, last } = page;
            sizes.push(found.len());
            keys.extend(found.into_iter().map(|(key, _)| key));
            match &last {
                Some(last) => assert!(Some(last) > after.as_ref(), "the cursor advances"),
                None => return (sizes, keys),
            }
            after = last;
        }
    }

    #[test]
    fn every_key_is_in_one_page_whatever_its_size() {
        for bytes in [10, 100 << 10, PAGE_BYTES] {
            let storage = stored(bytes);
            let all: Vec<Key> =
                storage.keys().take(KEYS - 1).map(|place| place.key.clone()).collect();
            for limit in [1, 3, 4, 5, 16, KEYS - 2, KEYS - 1, KEYS, KEYS + 1, 256] {
                let (sizes, keys) = pages(&storage, limit, |_| true);
                assert_eq!(keys, all, "{bytes} bytes, {limit} per page");
                let fit = PAGE_BYTES.div_ceil(bytes).min(limit);
                assert!(sizes.iter().all(|size| *size <= fit), "{bytes} bytes: {sizes:?}");
            }
        }
    }

    #[test]
    fn page_of_a_bucket_ends_with_that_bucket() {
        let storage = stored(100 << 10);
        let limit = PageLimit { records: 256, bytes: PAGE_BYTES };
        let empty = BucketName::new("carts");
        let page = read_buckets(&storage, Partition(0), empty.as_ref(), None, limit);
        assert!(page.records.is_empty() && page.last.is_none(), "it reads on in the next bucket");
    }

    #[test]
    fn filtered_records_count_towards_the_limit() {
        let storage = stored(100 << 10);
        let (sizes, keys) = pages(&storage, 256, |_| false);
        assert!(keys.is_empty());
        assert_eq!(sizes.len(), (KEYS - 1) / 3 + 1, "three records fill a page");
    }
}
