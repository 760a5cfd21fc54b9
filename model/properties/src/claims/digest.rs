//! Digests: anti-entropy, hinted handoff and reaping take equal digests for equal objects.
//!
//! Two replicas rarely differ in just the part that a faulty digest omits, so this check makes the
//! second object itself.

use cartwheel_protocol::{
    id::{AddId, Incarnation, PutId},
    key::Key,
    object::{Addition, Digest, Entry, Object, Value},
    vector_clock::{Actor, Dot, VersionVector},
};

use super::require;
use crate::{Property, Violation};

/// Checks that an object's digest changes with each field of the first, middle and last element of
/// its vector clock, its entries and its cancelled ids.
///
/// # Errors
/// Names the part that the digest ignores.
pub fn check_digest(
    key: &Key,
    object: &Object,
    digest: impl Fn(&Object, &Key) -> Digest,
) -> Result<(), Violation> {
    let original = digest(object, key);
    let check = |part: &str, dots: &[Dot], entries: &[(Dot, Entry)], cancelled: &[AddId]| {
        let seen = VersionVector::from_dots(dots.iter().copied());
        let other = Object::from_parts(seen, entries.to_vec(), cancelled.to_vec());
        require(digest(&other, key) != original, Property::EqualTreesMeanEqualCopies, || {
            format!("two objects of {key} that differ in {part} have the same digest {original}")
        })
    };
    let dots = object.seen().dots();
    let entries = object.entries();
    let cancelled = object.cancelled();
    for dots in variations(dots, other_dots) {
        check("their vector clocks", &dots, entries, cancelled)?;
    }
    for entries in variations(entries, other_entries) {
        check("an entry", dots, &entries, cancelled)?;
    }
    for cancelled in variations(cancelled, |add_id| vec![AddId(add_id.0 ^ 1)]) {
        check("a cancelled id", dots, entries, &cancelled)?;
    }
    Ok(())
}

/// Returns copies of a list in which the first, middle or last element is replaced.
fn variations<T: Clone>(list: &[T], others: impl Fn(&T) -> Vec<T>) -> Vec<Vec<T>> {
    let mut lists = Vec::new();
    for at in (0..list.len()).filter(|at| [0, list.len() / 2, list.len() - 1].contains(at)) {
        for other in others(&list[at]) {
            let mut varied = list.to_vec();
            varied[at] = other;
            lists.push(varied);
        }
    }
    lists
}

fn other_dots(dot: &Dot) -> Vec<Dot> {
    let Dot { actor, counter } = *dot;
    let Actor { incarnation, n } = actor;
    vec![
        Dot { actor, counter: counter + 1 },
        Dot { actor: Actor { incarnation, n: n + 1 }, counter },
        Dot { actor: Actor { incarnation: Incarnation(incarnation.0 ^ 1), n }, counter },
    ]
}

fn other_entries((dot, entry): &(Dot, Entry)) -> Vec<(Dot, Entry)> {
    let others = match entry {
        Entry::Value(value) => {
            let mut bytes = value.bytes.to_vec();
            let last = bytes.pop().unwrap_or(0);
            bytes.push(last ^ 1);
            vec![
                Entry::Value(Value { put_id: PutId(value.put_id.0 ^ 1), ..value.clone() }),
                Entry::Value(Value { time_us: value.time_us ^ 1, ..value.clone() }),
                Entry::Value(Value { bytes: bytes.into(), ..value.clone() }),
            ]
        }
        Entry::Addition(added) => {
            let mut sku = added.sku.to_string();
            let last = sku.pop();
            sku.push(if last == Some('a') { 'b' } else { 'a' });
            let attributes = added.attributes.is_none().then(|| "0".into());
            vec![
                Entry::Addition(Addition { attributes, ..added.clone() }),
                Entry::Addition(Addition { is_setting: !added.is_setting, ..added.clone() }),
                Entry::Addition(Addition { add_id: AddId(added.add_id.0 ^ 1), ..added.clone() }),
                Entry::Addition(Addition { quantity: added.quantity ^ 1, ..added.clone() }),
                Entry::Addition(Addition { sku: sku.into(), ..added.clone() }),
            ]
        }
    };
    let moved = other_dots(dot).into_iter().map(|dot| (dot, entry.clone()));
    moved.chain(others.into_iter().map(|entry| (*dot, entry))).collect()
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::bucket::BucketName;

    use super::*;

    #[test]
    fn a_digest_of_the_first_4_kib_is_rejected() {
        let key = Key::new(BucketName::new("b").expect("a valid name"), *b"k");
        let cart = |ids: Vec<AddId>| Object::from_parts(VersionVector::default(), Vec::new(), ids);
        let of_prefix = |object: &Object, key: &Key| {
            cart(object.cancelled().iter().copied().take(256).collect()).digest(key)
        };
        for (count, is_covered) in [(256, true), (257, false)] {
            let object = cart((0..count).map(AddId).collect());
            assert_eq!(check_digest(&key, &object, Object::digest), Ok(()));
            assert_eq!(check_digest(&key, &object, of_prefix).is_ok(), is_covered);
        }
    }
}
