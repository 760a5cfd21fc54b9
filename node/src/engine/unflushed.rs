//! Unflushed keys: a Bloom filter over fjall's memtables, which have none.
//!
//! **Invariant:** a key is in the filter from before it is written until its memtable is a table.

use std::sync::{
    PoisonError, RwLock,
    atomic::{AtomicU64, Ordering},
};

use fjall::{AbstractTree, AnyTree};

use super::locator::hash_of;

/// Size of a filter. A full memtable of small records sets about a sixth of its bits.
const WORDS: usize = 1 << 15;

/// The filters of the present memtable and of those sealed before it, word by word.
pub(super) struct Unflushed(RwLock<Box<[Words]>>);

struct Words {
    present: AtomicU64,
    sealed: u64,
}

impl Unflushed {
    /// A filter of the keys that a tree has recovered from its journals.
    pub(super) fn of(tree: &AnyTree) -> Self {
        let present = tree.active_memtable();
        // fjall does not show the keys of a sealed memtable.
        let sealed = if tree.sealed_memtable_count() > 0 { u64::MAX } else { 0 };
        let words = (0..WORDS).map(|_| Words { present: AtomicU64::new(0), sealed });
        let unflushed = Self(RwLock::new(words.collect()));
        present.iter().for_each(|entry| unflushed.add(&entry.key.user_key));
        unflushed
    }

    /// Adds a key that is about to be written or removed.
    pub(super) fn add(&self, key: &[u8]) {
        let (word, bits) = place(hash_of(key));
        let words = self.0.read().unwrap_or_else(PoisonError::into_inner);
        // Whoever learns of the write learns of this by the same way.
        words[word].present.fetch_or(bits, Ordering::Relaxed);
    }

    /// Notes that the present memtable was sealed, and that all before it were flushed by then.
    pub(super) fn seal(&self) {
        for words in self.0.write().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            words.sealed = std::mem::take(words.present.get_mut());
        }
    }

    /// Whether a memtable may have the key with this hash.
    pub(super) fn may_hold(&self, hash: u64) -> bool {
        let (word, bits) = place(hash);
        let words = &self.0.read().unwrap_or_else(PoisonError::into_inner)[word];
        words.sealed & bits == bits || words.present.load(Ordering::Relaxed) & bits == bits
    }
}

/// The word of a hash, and its three bits in that word.
fn place(hash: u64) -> (usize, u64) {
    let bit = |shift: u32| 1 << (hash >> shift & 63);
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
        let held = || [&b"recovered"[..], b"added"].map(|key| unflushed.may_hold(hash_of(key)));
        assert_eq!(held(), [true, false]);
        unflushed.seal();
        unflushed.add(b"added");
        assert_eq!(held(), [true, true]);
        unflushed.seal();
        assert_eq!(held(), [false, true]);
        // The tree's own call: nobody flushes this one.
        records.tree.rotate_memtable().expect("it is sealed");
        assert!(Unflushed::of(&records.tree).may_hold(hash_of(b"recovered")));
    }
}
