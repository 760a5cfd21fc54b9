//! Record cache: a shard's most used records, in their stored encoding.
//!
//! Every write first reads its record on each replica, and an engine lookup is slow even when the
//! block is cached. Only this shard writes its records and the cache is write-through, so entries
//! are never stale. Scans bypass the cache, so that they detect corruption on disk.

use quick_cache::{Weighter, unsync::Cache};

/// Size of the largest cached record, in bytes. For larger records the engine lookup is only a
/// small part of the cost.
const MAX_BYTES: usize = 4 << 10;
/// Memory overhead per entry: hash table slots and allocator padding.
const ENTRY_BYTES: u64 = 160;
/// A full cache admits one in this many new records. Hot records still get in quickly, while a
/// uniform workload does not pay for an eviction on every read.
const ADMIT_ONE_IN: u32 = 17;

/// Encoded, checksummed records, indexed by engine key.
pub(super) struct RecordCache {
    entries: Cache<Box<[u8]>, Box<[u8]>, Size>,
    /// Number of admission attempts, modulo [`ADMIT_ONE_IN`].
    turn: u32,
}

/// Weighs an entry in bytes.
#[derive(Clone)]
struct Size;

impl Weighter<Box<[u8]>, Box<[u8]>> for Size {
    fn weight(&self, key: &Box<[u8]>, sealed: &Box<[u8]>) -> u64 {
        (key.len() + sealed.len()) as u64 + ENTRY_BYTES
    }
}

impl RecordCache {
    /// Creates a cache that uses at most about `bytes` of memory.
    pub(super) fn with_capacity(bytes: u64) -> Self {
        Self {
            entries: Cache::with_weighter((bytes / MAX_BYTES as u64) as usize, bytes, Size),
            turn: 0,
        }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.entries.get(key).map(AsRef::as_ref)
    }

    /// Updates the cache with the current value of `key`; `None` means that it was deleted.
    pub(super) fn set(&mut self, key: &[u8], sealed: Option<&[u8]>) {
        match sealed.filter(|sealed| sealed.len() <= MAX_BYTES) {
            Some(sealed) if self.admits() || self.entries.contains_key(key) => {
                self.entries.insert(key.into(), sealed.into());
            }
            Some(_) => {}
            None => drop(self.entries.remove(key)),
        }
    }

    fn admits(&mut self) -> bool {
        self.turn = (self.turn + 1) % ADMIT_ONE_IN;
        self.turn == 0 || self.entries.weight() + 2 * MAX_BYTES as u64 <= self.entries.capacity()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn cache_is_never_stale_and_stays_within_its_size() {
        for bytes in [0, 1_000, 20_000] {
            let mut cache = RecordCache::with_capacity(bytes);
            let mut stored = BTreeMap::new();
            for turn in 0..3_000_usize {
                let key = [(turn * turn % 41) as u8];
                let sealed = (turn % 5 > 0).then(|| vec![turn as u8; turn * 613 % 5_000]);
                cache.set(&key, sealed.as_deref());
                stored.insert(key, sealed);
                for (key, sealed) in &stored {
                    assert!(cache.get(key).is_none_or(|kept| Some(kept) == sealed.as_deref()));
                }
                assert!(cache.entries.weight() <= bytes, "more than {bytes} bytes");
            }
        }
    }

    #[test]
    fn full_cache_admits_hot_records_and_few_cold_ones() {
        let mut cache = RecordCache::with_capacity(100_000);
        let mut is_admitted = |key: u32| {
            cache.set(&key.to_be_bytes(), Some(&[7; 100]));
            cache.get(&key.to_be_bytes()).is_some()
        };
        assert!((0..300).all(&mut is_admitted), "there is room");
        let admitted = (300..10_000).filter(|key| is_admitted(*key)).count();
        assert!(admitted < 1_000, "{admitted}");
        assert!((0..ADMIT_ONE_IN).any(|_| is_admitted(u32::MAX)));
    }
}
