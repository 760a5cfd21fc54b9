//! Digest table: the digests of records that do not fit into the [cache](super::cache).
//!
//! Most queries of a read only ask whether this replica has the coordinator's digest. The table
//! answers those without the engine, with 16 bytes per key instead of a record's kilobytes.
//!
//! It stores no keys. A digest covers its key, so it matches no other key that shares its slot.
//!
//! **Invariant (R4):** a key's slot never has the digest of an earlier state of the key.

use cartwheel_protocol::{key::RecordKey, object::Digest};

/// The content of a slot without a digest.
const EMPTY: u128 = 0;

/// A table with one slot for each hash of a key. It takes no memory until it is first used.
#[derive(Clone, Debug)]
pub(super) struct DigestTable {
    slots: Vec<u128>,
    capacity: usize,
}

impl DigestTable {
    pub(super) fn within(bytes: u64) -> Self {
        Self { slots: Vec::new(), capacity: bytes as usize / size_of::<u128>() }
    }

    /// Returns whether `digest` is known to be that of the key's current object.
    pub(super) fn has(&self, key: &RecordKey, digest: Digest) -> bool {
        digest.0 != EMPTY && self.slot(key).is_some_and(|at| self.slots[at] == digest.0)
    }

    /// Remembers the digest of the key's current object, in place of that of any other key.
    pub(super) fn insert(&mut self, key: &RecordKey, digest: Digest) {
        if self.slots.is_empty() {
            self.slots = vec![EMPTY; self.capacity];
        }
        if let Some(at) = self.slot(key) {
            self.slots[at] = digest.0;
        }
    }

    /// Forgets the digest of a key that has changed.
    pub(super) fn remove(&mut self, key: &RecordKey) {
        if let Some(at) = self.slot(key) {
            self.slots[at] = EMPTY;
        }
    }

    fn slot(&self, key: &RecordKey) -> Option<usize> {
        (key.key.hash128() as usize).checked_rem(self.slots.len())
    }
}
