//! Unflushed keys: a Bloom filter over fjall's memtables, which have none.
//!
//! **Invariant:** a key is in the filter from before it is written until its memtable is a table.

use std::sync::atomic::{AtomicU64, Ordering};

use fjall::{AbstractTree, AnyTree};

use super::locator::hash_of;

/// Size of the filter. A full memtable of small records sets about a sixth of its bits.
const WORDS: usize = 1 << 16;
/// Bits of a word that are the present memtable's. The others are of those sealed before it.
const HALF: u32 = u64::BITS / 2;

/// The filters of the present memtable and of the sealed ones, side by side in each word. One
/// thread at a time writes.
pub(super) struct Unflushed(Box<[AtomicU64]>);

/// The memtables that may hold a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Holders {
    None,
    Sealed,
    /// Also the sealed ones: the filter hears of a seal after the tree.
    Any,
}

impl Unflushed {
    /// A filter of the keys that a tree has recovered from its journals.
    pub(super) fn of(tree: &AnyTree) -> Self {
        let present = tree.active_memtable();
        // fjall does not show the keys of a sealed memtable.
        let sealed = if tree.sealed_memtable_count() > 0 { u64::MAX << HALF } else { 0 };
        let unflushed = Self((0..WORDS).map(|_| sealed.into()).collect());
        present.iter().for_each(|entry| unflushed.add(&entry.key.user_key));
        unflushed
    }

    /// Adds a key that is about to be written or removed.
    pub(super) fn add(&self, key: &[u8]) {
        let (word, bits) = place(hash_of(key));
        self.0[word].fetch_or(bits, Ordering::Release);
    }

    /// Notes that the present memtable was sealed, and that all before it were flushed by then.
    pub(super) fn seal(&self) {
        for word in &self.0 {
            word.store(word.load(Ordering::Relaxed) << HALF, Ordering::Release);
        }
    }

    /// Tells which memtables may hold the key with this hash.
    pub(super) fn holders(&self, hash: u64) -> Holders {
        let (word, bits) = place(hash);
        match self.0[word].load(Ordering::Acquire) {
            word if word & bits == bits => Holders::Any,
            word if word >> HALF & bits == bits => Holders::Sealed,
            _ => Holders::None,
        }
    }
}

/// The word of a hash, and its three bits in the lower half of that word.
fn place(hash: u64) -> (usize, u64) {
    let bit = |shift: u32| 1 << ((hash >> shift) as u32 % HALF);
    ((hash >> 32) as usize % WORDS, bit(0) | bit(6) | bit(12))
}

#[cfg(test)]
mod tests {
    use fjall::{Database, KeyspaceCreateOptions};

    use super::*;

    #[test]
    fn a_key_stays_until_the_second_seal_and_recovered_memtables_count() {
        let folder = tempfile::tempdir().expect("a folder");
        let db = Database::builder(folder.path()).open().expect("a store");
        let records = db.keyspace("records", KeyspaceCreateOptions::default).expect("a keyspace");
        records.insert("recovered", "").expect("it is written");
        let unflushed = Unflushed::of(&records.tree);
        let held = || [&b"recovered"[..], b"added"].map(|key| unflushed.holders(hash_of(key)));
        assert_eq!(held(), [Holders::Any, Holders::None]);
        unflushed.seal();
        unflushed.add(b"added");
        assert_eq!(held(), [Holders::Sealed, Holders::Any]);
        unflushed.seal();
        assert_eq!(held(), [Holders::None, Holders::Sealed]);
        // The tree's own call: nobody flushes this one.
        records.tree.rotate_memtable().expect("it is sealed");
        assert_eq!(Unflushed::of(&records.tree).holders(hash_of(b"recovered")), Holders::Sealed);
    }
}
