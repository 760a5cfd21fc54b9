//! Record cache: a shard's most used records, as they are stored.
//!
//! Every write reads its record first, at each owner, and a search in the engine takes five times
//! as long as one here even where the engine has the record in memory. Only this shard writes its
//! records, and every write passes here, so no entry is ever stale. Scans pass by: they find what
//! the disk has damaged.

use quick_cache::{Weighter, unsync::Cache};

/// Size of the largest record that is kept, in bytes. A search is a small part of a larger one's
/// cost.
const MOST_BYTES: usize = 4 << 10;
/// Memory that an entry takes beside its bytes: its slots, and what the allocator rounds up.
const ENTRY_BYTES: u64 = 160;

/// Sealed records by their keys in the engine.
pub(super) struct RecordCache(Cache<Box<[u8]>, Box<[u8]>, Size>);

/// Weighs an entry in bytes.
#[derive(Clone)]
struct Size;

impl Weighter<Box<[u8]>, Box<[u8]>> for Size {
    fn weight(&self, key: &Box<[u8]>, sealed: &Box<[u8]>) -> u64 {
        (key.len() + sealed.len()) as u64 + ENTRY_BYTES
    }
}

impl RecordCache {
    /// A cache that takes about so many bytes at most.
    pub(super) fn within(bytes: u64) -> Self {
        Self(Cache::with_weighter((bytes / MOST_BYTES as u64) as usize, bytes, Size))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.0.get(key).map(AsRef::as_ref)
    }

    /// Notes what is stored under a key now.
    pub(super) fn set(&mut self, key: &[u8], sealed: Option<&[u8]>) {
        match sealed.filter(|sealed| sealed.len() <= MOST_BYTES) {
            Some(sealed) => self.0.insert(key.into(), sealed.into()),
            None => drop(self.0.remove(key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn an_entry_is_the_last_write_of_its_key_and_all_keep_to_their_memory() {
        for bytes in [0, 1_000, 20_000] {
            let (mut cache, mut stored) = (RecordCache::within(bytes), BTreeMap::new());
            for turn in 0..3_000_usize {
                let key = [(turn * turn % 41) as u8];
                let sealed = (turn % 5 > 0).then(|| vec![turn as u8; turn * 613 % 5_000]);
                cache.set(&key, sealed.as_deref());
                stored.insert(key, sealed);
                for (key, sealed) in &stored {
                    assert!(cache.get(key).is_none_or(|kept| Some(kept) == sealed.as_deref()));
                }
                assert!(cache.0.weight() <= bytes, "{} of {bytes} bytes", cache.0.weight());
            }
        }
    }
}
