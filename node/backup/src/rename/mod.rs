//! Fresh dots for restored writes: no version vector entry of a backup is restored as it was (rule
//! I5).
//!
//! A dot is (actor, counter), and an actor is a node's incarnation plus a number counted per shard.
//! Shards can count independently because a key never changes its shard during an incarnation. In a
//! bucket of another name, however, the same key hashes to another partition and shard. That shard
//! could reuse a restored actor for the next write to the key. The restored version vector would
//! already cover the new dot, and the next merge would drop an acknowledged write.
//!
//! The live entries therefore get new dots, with an incarnation that no node ever had. The version
//! vector covers nothing else, so it replaces no entry that the key already has.
//!
//! The incarnation follows from the restore's id, which the layout stores. A resumed restore thus
//! produces the same dots, and an abort can tell which dots to remove. A restore that begins after
//! an abort has another id, because the abort's tombstones cover the old dots.

use cartwheel_protocol::{
    bucket::RestoreId,
    id::{AddId, Incarnation},
    object::{Addition, Entry, Object},
    vector_clock::{Actor, Dot, VersionVector},
};
use xxhash_rust::xxh3::xxh3_64;

/// The bits of an add_id that follow the timestamp, version and variant of a UUID.
const TAIL_MASK: u128 = (1 << 62) - 1;
/// The distance from an add_id to its substitute. It is odd, so the steps visit every tail.
const SUBSTITUTE_STEP: u128 = 0x278d_de6e_5fd2_9f05;

/// Returns the id of a restore of the backup `backup` that begins in the layout with this number.
/// It is even; the next number is the id of its abort.
pub(crate) fn restore_id(backup: &str, layout: u64) -> RestoreId {
    let hash = xxh3_64(format!("{backup} {layout}").as_bytes()) as u32;
    RestoreId::new(hash.clamp(2, RestoreId::NEVER.0.get() - 2) & !1).expect("it is at least 2")
}

/// Returns the id for which a bucket is closed while `restore` is aborted.
pub(crate) fn abort_id(restore: RestoreId) -> RestoreId {
    RestoreId(restore.0 | 1)
}

/// Returns the incarnation of the dots that a restore writes, given its id or that of its abort.
pub(crate) fn incarnation(restore: RestoreId) -> Incarnation {
    Incarnation(xxh3_64(&abort_id(restore).0.get().to_le_bytes()))
}

/// Returns the object with new dots, all of one actor.
pub(crate) fn renamed(object: &Object, incarnation: Incarnation) -> Object {
    let actor = Actor { incarnation, n: 1 };
    let dots = (1..).map(|counter| Dot { actor, counter });
    let entries: Vec<_> =
        dots.zip(object.entries().iter().map(|(_, entry)| entry.clone())).collect();
    let seen = VersionVector::from_dots(entries.last().map(|(dot, _)| *dot));
    Object::from_parts(seen, entries, object.cancelled().to_vec())
}

/// Returns the object whose merge removes from `stored` what was written under `incarnation`, or
/// `None` if nothing was.
pub(crate) fn tombstone(stored: &Object, incarnation: Incarnation) -> Option<Object> {
    let dots = stored.seen().dots().iter().filter(|dot| dot.actor.incarnation == incarnation);
    let seen = VersionVector::from_dots(dots.copied());
    (!seen.is_empty()).then(|| Object::from_parts(seen, Vec::new(), Vec::new()))
}

/// Returns the object with other ids for those additions that the target key has `cancelled`
/// (sorted). An aborted restore of a later backup leaves such cancellations, and a merge would drop
/// the additions. Every restore picks the same substitutes, so a second one doubles nothing.
pub(crate) fn avoiding(object: &Object, cancelled: &[AddId]) -> Object {
    let is_cancelled = |add_id: AddId| {
        [cancelled, object.cancelled()].iter().any(|ids| ids.binary_search(&add_id).is_ok())
    };
    let mut entries = object.entries().to_vec();
    for (_, entry) in &mut entries {
        let Entry::Addition(Addition { add_id, .. }) = entry else { continue };
        while is_cancelled(*add_id) {
            let tail = add_id.0.wrapping_add(SUBSTITUTE_STEP) & TAIL_MASK;
            *add_id = AddId((add_id.0 & !TAIL_MASK) | tail);
        }
    }
    Object::from_parts(object.seen().clone(), entries, object.cancelled().to_vec())
}

#[cfg(test)]
mod tests;
