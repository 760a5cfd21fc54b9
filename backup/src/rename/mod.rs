//! Fresh dots for restored writes: no version vector entry of a backup is restored as it was (rule
//! I5).
//!
//! A dot is (actor, counter), and an actor is a node's incarnation plus a number counted per shard.
//! Shards can count independently because a key never changes its shard during an incarnation. In a
//! bucket of another name, however, the same key hashes to another partition and shard. That shard
//! could reuse a restored actor for the next write to the key. The restored version vector would
//! already cover the new dot, and the next merge would drop an acknowledged write.
//!
//! Each live entry therefore gets its own actor, with an incarnation that no node ever had: the
//! restore's id. The id is derived from the backup and the bucket, so a restarted restore produces
//! the same dots and is idempotent. The target bucket was empty, so the version vector need not
//! cover older writes. For the same reason, a large object can be split into pieces that each fit
//! into a request.

use cartwheel_protocol::{
    bucket::RestoreId,
    id::{AddId, Incarnation},
    object::{Entry, Object},
    version::{Actor, Dot, VersionVector},
};
use xxhash_rust::xxh3::xxh3_128;

/// The number under which a backup comes into a bucket of a cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Name {
    /// It marks the closed bucket.
    pub(crate) restore: RestoreId,
    incarnation: Incarnation,
}

/// A piece ends when its entries take about this many bytes. A request takes 16 MiB, and one entry
/// about 1 MiB at most.
const PIECE_BYTES: usize = 4 << 20;

impl Name {
    /// The same for the same backup, cluster and bucket.
    pub(crate) fn new(backup: &str, cluster: u64, bucket: &str) -> Self {
        let hash = xxh3_128(format!("{backup} {cluster:016x} {bucket}").as_bytes());
        let number = ((hash >> 64) as u32).clamp(1, RestoreId::NEVER.0.get() - 1);
        let restore = RestoreId::new(number).expect("it is at least 1");
        Self { restore, incarnation: Incarnation(hash as u64) }
    }

    /// The object under new names, in pieces that together are the whole. There is none if nothing
    /// is left of it but what it has seen.
    pub(crate) fn pieces(self, object: &Object) -> Vec<Object> {
        let mut pieces = Vec::new();
        let mut cancelled = object.cancelled().to_vec();
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (number, (_, entry)) in (1..).zip(object.entries()) {
            let actor = Actor { incarnation: self.incarnation, n: number };
            entries.push((Dot { actor, counter: 1 }, entry.clone()));
            bytes += size_of(entry);
            if bytes >= PIECE_BYTES {
                pieces.push(piece(std::mem::take(&mut entries), std::mem::take(&mut cancelled)));
                bytes = 0;
            }
        }
        if !entries.is_empty() || !cancelled.is_empty() {
            pieces.push(piece(entries, cancelled));
        }
        pieces
    }
}

fn piece(entries: Vec<(Dot, Entry)>, cancelled: Vec<AddId>) -> Object {
    let seen = VersionVector::from_dots(entries.iter().map(|(dot, _)| *dot));
    Object::from_parts(seen, entries, cancelled)
}

/// About how many bytes an object takes.
pub(crate) fn size(object: &Object) -> usize {
    let entries = object.entries().iter().map(|(_, entry)| size_of(entry));
    entries.sum::<usize>() + 16 * object.cancelled().len()
}

fn size_of(entry: &Entry) -> usize {
    match entry {
        Entry::Value(value) => 48 + value.bytes.len(),
        Entry::Addition(added) => 48 + added.sku.len(),
    }
}

#[cfg(test)]
mod tests;
