//! Record cache: a shard's most used records, decoded.
//!
//! Every write first reads its record on each replica, and an engine lookup is slow even when the
//! block is cached. Clones of a record share their memory, so a hit neither decodes nor allocates.
//! Absent keys are cached too. Scans bypass the cache, so that they detect corruption on disk, and
//! evict a corrupt record.
//!
//! **Invariant (R4):** nothing here is stale. Only this shard writes its records, a write replaces
//! or removes every cached copy, and a prefetch that a write has overtaken is discarded.

use std::{cell::OnceCell, time::Duration};

use bytes::Bytes;
use cartwheel_protocol::{
    key::RecordKey,
    object::{Digest, Entry, Object},
    record::Record,
};
use quick_cache::{OptionsBuilder, Weighter, unsync::Cache};

use super::{
    digests::DigestTable,
    engine_key,
    rows::{self, Rows},
};
use crate::{
    Limits,
    engine::{Reader, StorageError},
};

/// The cache's memory per entry besides key and value: list links, counters and hash table slots.
const SLOT_BYTES: usize = 40;
/// A full cache admits one in this many new records. Hot records still get in quickly, while a
/// uniform workload does not pay for an eviction on every read.
const ADMIT_ONE_IN: u32 = 17;
/// The digest table gets one in this many bytes of the cache's memory.
const DIGEST_SHARE: u64 = 8;

/// The current state of some of a shard's keys.
#[derive(Clone, Debug)]
pub(super) struct RecordCache {
    entries: Cache<RecordKey, Cached, Size>,
    /// The weight of the largest entry that is admitted.
    max_weight: u64,
    /// The last state that was not admitted. A step nearly always writes the key that it has just
    /// read, and may read it twice.
    latest: Option<(RecordKey, Cached)>,
    digests: DigestTable,
    /// Whether a record has ever lacked room. Until then, the digest table is not needed.
    has_overflowed: bool,
    /// Number of admission attempts, modulo [`ADMIT_ONE_IN`].
    turn: u32,
}

/// The state of a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Cached {
    /// The record, or `None` if the key is absent.
    pub(super) record: Option<Record>,
    /// How the record is stored in the engine.
    pub(super) rows: Rows,
    /// The digest of the record's object, once a step has asked for it.
    digest: OnceCell<Digest>,
    /// Memory of the entry, which takes a pass over the record to compute.
    weight: u64,
}

/// The state of a key that was read past the cache.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub(super) cached: Cached,
    /// The duration of the reads, without decoding. Zero if they did not wait for the disk.
    pub(super) took: Duration,
}

/// Weighs an entry in bytes.
#[derive(Clone, Debug)]
struct Size;

impl Weighter<RecordKey, Cached> for Size {
    fn weight(&self, _: &RecordKey, cached: &Cached) -> u64 {
        cached.weight
    }
}

impl Cached {
    pub(super) fn new(key: &RecordKey, record: Option<Record>, rows: Rows) -> Self {
        let names = key.key.bucket.as_str().len() + allocated(&*key.key.name);
        let slot = size_of::<(RecordKey, Self)>() + SLOT_BYTES;
        let heap = record.as_ref().map_or(0, heap_bytes) + rows.heap_bytes();
        Self { record, rows, digest: OnceCell::new(), weight: (slot + names + heap) as u64 }
    }
}

impl Loaded {
    /// Reads the committed state of `key`, as a prefetch does.
    ///
    /// # Errors
    /// Fails if the engine does, if the record is corrupt, or if it is committed meanwhile.
    pub fn read(engine: &dyn Reader, key: &RecordKey) -> Result<Self, StorageError> {
        Self::from_rows(key, |row| engine.timed_read(row))
    }

    /// Loads the state of `key`. `read` returns each of its rows, and how long that has waited.
    pub(super) fn from_rows(
        key: &RecordKey,
        read: impl Fn(&[u8]) -> Result<(Option<Bytes>, Duration), StorageError>,
    ) -> Result<Self, StorageError> {
        let mut took = Duration::ZERO;
        let mut read_row = |key: &[u8]| {
            let (row, waited) = read(key)?;
            took += waited;
            Ok::<_, StorageError>(row)
        };
        let at = engine_key(key);
        let decoded = read_row(&at)?.map(|main| rows::decode(&at, &main, read_row));
        let (record, rows) = decoded.transpose()?.unzip();
        Ok(Self { cached: Cached::new(key, record, rows.unwrap_or_default()), took })
    }
}

impl RecordCache {
    pub(super) fn new(limits: &Limits) -> Self {
        let digest_bytes = limits.cache_bytes / DIGEST_SHARE;
        let bytes = limits.cache_bytes - digest_bytes;
        // Ghost entries, which remember evicted keys, are placed by a random hash. With them, the
        // simulator could not repeat a run.
        let options = OptionsBuilder::new().weight_capacity(bytes).ghost_allocation(0.0).build();
        let options = options.expect("the capacity is set");
        let entries = Cache::with_options(options, Size, Default::default(), Default::default());
        let max_weight = limits.cache_bytes / limits.min_cached_records;
        Self {
            entries,
            max_weight: max_weight.min(bytes),
            latest: None,
            digests: DigestTable::within(digest_bytes),
            has_overflowed: false,
            turn: 0,
        }
    }

    pub(super) fn get(&self, key: &RecordKey) -> Option<&Cached> {
        match &self.latest {
            Some((latest, cached)) if latest == key => Some(cached),
            Some(_) | None => self.entries.get(key),
        }
    }

    /// Like [`Self::get`], but does not count as a use.
    pub(super) fn peek(&self, key: &RecordKey) -> Option<&Cached> {
        match &self.latest {
            Some((latest, cached)) if latest == key => Some(cached),
            Some(_) | None => self.entries.peek(key),
        }
    }

    /// Returns the digest of `object`, and remembers it if that is the key's current object.
    pub(super) fn digest(&mut self, key: &RecordKey, object: &Object) -> Digest {
        let compute = || object.digest(&key.key);
        let Some(Cached { record: Some(record), digest, .. }) = self.peek(key) else {
            return compute();
        };
        if record.object != *object {
            return compute();
        }

        let digest = *digest.get_or_init(compute);
        if record.corrupt.is_none() && self.has_overflowed {
            self.digests.insert(key, digest);
        }
        digest
    }

    /// Returns whether the key is known to have an unmarked record with this digest.
    pub(super) fn has_digest(&self, key: &RecordKey, digest: Digest) -> bool {
        self.digests.has(key, digest)
    }

    /// Adds the state of a key that is not cached. An absent key is admitted only if `is_costly`,
    /// which says that reading it again would cost more than an eviction.
    pub(super) fn insert(&mut self, key: RecordKey, cached: Cached, is_costly: bool) {
        self.has_overflowed |= !self.fits(&cached) || !self.has_room(&cached);
        if self.fits(&cached) && (is_costly || cached.record.is_some() && self.admits(&cached)) {
            self.entries.insert(key, cached);
        } else {
            self.latest = Some((key, cached));
        }
    }

    /// Records a write.
    pub(super) fn write(&mut self, key: RecordKey, cached: Cached) {
        self.forget_digest(&key);
        self.latest.take_if(|(latest, _)| *latest == key);
        if self.entries.peek(&key).is_none() {
            self.insert(key, cached, false);
        } else if cached.record.is_some() && self.fits(&cached) {
            self.entries.insert(key, cached);
        } else {
            self.entries.remove(&key);
        }
    }

    /// Forgets a key, so that its next read goes to the engine.
    pub(super) fn remove(&mut self, key: &RecordKey) {
        self.forget_digest(key);
        self.latest.take_if(|(latest, _)| latest == key);
        self.entries.remove(key);
    }

    /// Drops the state that was not admitted, which may be large and does not count against the
    /// capacity.
    pub(super) fn forget_latest(&mut self) {
        self.latest = None;
    }

    fn forget_digest(&mut self, key: &RecordKey) {
        mutant!(StaleDigestKept, return);
        self.digests.remove(key);
    }

    fn fits(&self, cached: &Cached) -> bool {
        cached.weight <= self.max_weight
    }

    fn admits(&mut self, cached: &Cached) -> bool {
        self.turn = (self.turn + 1) % ADMIT_ONE_IN;
        self.turn == 0 || self.has_room(cached)
    }

    fn has_room(&self, cached: &Cached) -> bool {
        self.entries.weight() + cached.weight <= self.entries.capacity()
    }
}

/// Returns the memory of all allocations of a record, including those that it shares.
fn heap_bytes(Record { object, hint_targets, .. }: &Record) -> usize {
    let contents = object.entries().iter().map(|(_, entry)| match entry {
        Entry::Value(value) => allocated(&*value.bytes),
        Entry::Addition(added) => {
            let sku = if added.sku.is_heap_allocated() { allocated(&*added.sku) } else { 0 };
            sku + added.attributes.as_deref().map_or(0, allocated)
        }
    });
    contents.sum::<usize>()
        + allocated(object.seen().dots())
        + allocated(object.entries())
        + allocated(object.cancelled())
        + hint_targets.as_ref().map_or(0, |targets| allocated(&*targets.owners))
}

/// Returns the memory of a value in an `Arc`. The allocator has four sizes per power of two.
fn allocated<T: ?Sized>(value: &T) -> usize {
    let bytes = 2 * size_of::<usize>() + size_of_val(value);
    let rounding = (bytes.next_power_of_two() / 8).max(16) - 1;
    (bytes + rounding) & !rounding
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cartwheel_protocol::{
        bucket::BucketName,
        id::AddId,
        key::{Key, Partition},
        object::Object,
        vector_clock::VersionVector,
    };

    use super::*;

    fn key(number: u32) -> RecordKey {
        let bucket = BucketName::new("carts").expect("a name");
        RecordKey { partition: Partition(0), key: Key::new(bucket, number.to_be_bytes()) }
    }

    fn cart(removals: usize) -> Option<Record> {
        let cancelled = (0..removals as u128).map(AddId).collect();
        let object = Object::from_parts(VersionVector::default(), Vec::new(), cancelled);
        Some(Record { object, ..Record::default() })
    }

    #[test]
    fn cache_is_never_stale_and_stays_within_its_size() {
        for bytes in [0, 50_000, 200_000] {
            let mut cache = RecordCache::new(&Limits { cache_bytes: bytes, ..Limits::default() });
            let mut stored = BTreeMap::<RecordKey, Cached>::new();
            for turn in 1..2_000_usize {
                let key = key((turn * turn % 251) as u32);
                if turn % 3 > 0 {
                    let record = cart(turn % 199).filter(|_| turn % 5 > 0);
                    let cached = Cached::new(&key, record, Rows::default());
                    cache.write(key.clone(), cached.clone());
                    stored.insert(key, cached);
                } else if let (None, Some(cached)) = (cache.get(&key), stored.get(&key)) {
                    cache.insert(key, cached.clone(), turn % 2 == 0);
                }
                for (key, cached) in &stored {
                    assert!(cache.get(key).is_none_or(|kept| kept == cached), "turn {turn}");
                }
                let records = cache.entries.iter().filter_map(|(_, cached)| cached.record.as_ref());
                let held: usize = records.map(heap_bytes).sum();
                assert!(held as u64 <= bytes, "{held} of {bytes} bytes in turn {turn}");
            }
        }
    }

    /// The simulator repeats a run from its seed, so evictions must not depend on the hash keys.
    #[test]
    fn caches_with_the_same_requests_have_the_same_hits() {
        let hits = || -> Vec<bool> {
            let limits = Limits { cache_bytes: 200_000, ..Limits::default() };
            let mut cache = RecordCache::new(&limits);
            let is_hit = |turn: u32| {
                let key = key(turn * turn % 10_007 % 1_000);
                let is_hit = cache.get(&key).is_some();
                if !is_hit {
                    cache.insert(key.clone(), Cached::new(&key, None, Rows::default()), true);
                }
                is_hit
            };
            (0..20_000).map(is_hit).collect()
        };
        let first = hits();
        assert!(first.contains(&true) && first[10_000..].contains(&false));
        assert!(first == hits(), "the caches evicted different keys");
    }

    #[test]
    fn full_cache_admits_hot_records_and_few_cold_ones() {
        let mut cache = RecordCache::new(&Limits { cache_bytes: 200_000, ..Limits::default() });
        let mut is_admitted = |number: u32| {
            cache.write(key(number), Cached::new(&key(number), cart(5), Rows::default()));
            cache.forget_latest();
            cache.get(&key(number)).is_some()
        };
        assert!((0..300).all(&mut is_admitted), "there is room");
        let admitted = (300..10_000).filter(|key| is_admitted(*key)).count();
        assert!(admitted < 1_000, "{admitted}");
        assert!((0..ADMIT_ONE_IN).any(|_| is_admitted(u32::MAX)));
    }
}
