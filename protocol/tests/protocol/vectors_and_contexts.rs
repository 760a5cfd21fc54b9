//! Property tests of version vectors (against a plain map), context encoding (V7) and digests.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    context::{Binding, Context, CorruptContext},
    id::{AddId, ClusterId, Incarnation, PutId},
    key::Key,
    object::{Entry, Object, Value},
    vector_clock::{Actor, Dot, VersionVector},
};
use proptest::{collection::vec, prelude::*};
use xxhash_rust::xxh3::xxh3_128;

use crate::support::{
    history::{Shape, World},
    requests::key,
};

/// A version vector as a plain map.
type Reference = BTreeMap<Actor, u64>;

fn dot() -> impl Strategy<Value = Dot> {
    (0..4_u64, 0..3_u64, 1..6_u64).prop_map(|(run, n, counter)| Dot {
        actor: Actor { incarnation: Incarnation(run), n },
        counter,
    })
}

fn reference(dots: &[Dot]) -> Reference {
    let mut counters = Reference::new();
    for dot in dots {
        let counter = counters.entry(dot.actor).or_default();
        *counter = dot.counter.max(*counter);
    }
    counters
}

fn as_reference(vector: &VersionVector) -> Reference {
    vector.dots().iter().map(|dot| (dot.actor, dot.counter)).collect()
}

fn context(cluster: u64, key: &Key, dots: &[Dot]) -> Context {
    let seen = VersionVector::from_dots(dots.iter().copied());
    Context::new(Binding::new(ClusterId(cluster), key), seen)
}

fn settings() -> ProptestConfig {
    ProptestConfig { cases: 500, failure_persistence: None, ..Default::default() }
}

proptest! {
    #![proptest_config(settings())]

    #[test]
    fn a_vector_is_a_map_of_counters(
        a in vec(dot(), 0..12),
        b in vec(dot(), 0..12),
        extra in dot(),
    ) {
        let left = reference(&a);
        let right = reference(&b);
        let va = VersionVector::from_dots(a);
        let vb = VersionVector::from_dots(b);
        prop_assert_eq!(as_reference(&va), left.clone());
        prop_assert_eq!((va.len(), va.is_empty()), (left.len(), left.is_empty()));
        prop_assert!(va.dots().is_sorted());

        let mut joined = left.clone();
        for (actor, counter) in &right {
            let here = joined.entry(*actor).or_default();
            *here = (*here).max(*counter);
        }
        prop_assert_eq!(as_reference(&va.join(&vb)), joined);

        let counter = left.get(&extra.actor).copied().unwrap_or(0);
        prop_assert_eq!(va.counter(extra.actor), counter);
        prop_assert_eq!(va.covers(extra), extra.counter <= counter);
        let mut with = left.clone();
        with.insert(extra.actor, counter.max(extra.counter));
        prop_assert_eq!(as_reference(&va.with(extra)), with);

        let includes = right.iter().all(|(actor, counter)| left.get(actor) >= Some(counter));
        prop_assert_eq!(va.includes(&vb), includes);
    }

    #[test]
    fn joining_is_a_least_upper_bound(
        a in vec(dot(), 0..12),
        b in vec(dot(), 0..12),
        c in vec(dot(), 0..12),
    ) {
        let [a, b, c] = [a, b, c].map(VersionVector::from_dots);
        let joined = a.join(&b);
        prop_assert_eq!(&joined, &b.join(&a));
        prop_assert_eq!(joined.join(&c), a.join(&b.join(&c)));
        prop_assert_eq!(&a.join(&a), &a);
        prop_assert!(joined.includes(&a) && joined.includes(&b));
        prop_assert!(!(c.includes(&a) && c.includes(&b)) || c.includes(&joined));
        prop_assert_eq!(a.includes(&b) && b.includes(&a), a == b);
    }

    #[test]
    fn context_round_trips(dots in vec(dot(), 0..12), name in vec(any::<u8>(), 1..9)) {
        let given = context(7, &key("default", &name), &dots);
        prop_assert_eq!(Context::decode(&given.encode()), Ok(given.clone()));
        prop_assert_eq!(as_reference(given.seen()), reference(&dots));
    }

    #[test]
    fn corrupt_context_is_refused(dots in vec(dot(), 0..5), cut in any::<prop::sample::Index>()) {
        let bytes = context(7, &key("default", "k"), &dots).encode();
        for bit in 0..8 * bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(Context::decode(&corrupt), Err(CorruptContext), "bit {}", bit);
        }
        let short = &bytes[..cut.index(bytes.len())];
        prop_assert_eq!(Context::decode(short), Err(CorruptContext));
        let long = [&bytes[..], &[0]].concat();
        prop_assert_eq!(Context::decode(&long), Err(CorruptContext));
    }

    #[test]
    fn random_bytes_are_not_a_context(bytes in vec(any::<u8>(), 0..64)) {
        prop_assert_eq!(Context::decode(&bytes), Err(CorruptContext));
    }

    #[test]
    fn a_context_belongs_to_one_key_of_one_cluster(
        names in vec(vec(any::<u8>(), 1..5), 2..6),
        clusters in vec(any::<u64>(), 1..3),
    ) {
        let mut keys: Vec<(u64, Key)> = Vec::new();
        for cluster in &clusters {
            for name in &names {
                keys.push((*cluster, key("default", name)));
                keys.push((*cluster, key("carts", name)));
            }
        }
        for (cluster, one) in &keys {
            let given = context(*cluster, one, &[]);
            for (other_cluster, other) in &keys {
                let same = (cluster, one) == (other_cluster, other);
                let binding = Binding::new(ClusterId(*other_cluster), other);
                prop_assert_eq!(given.is_bound_to(binding), same, "{} and {}", one, other);
            }
        }
    }

    #[test]
    fn digests_are_equal_iff_objects_are(
        register in Shape::Register.histories(true),
        cart in Shape::Cart.histories(true),
    ) {
        let here = key("default", "k");
        for (shape, history) in [(Shape::Register, register), (Shape::Cart, cart)] {
            let world = World::after(shape, &history);
            for a in &world.states {
                prop_assert_ne!(a.digest(&here), a.digest(&key("default", "k2")));
                for b in &world.states {
                    let equal = a.digest(&here) == b.digest(&here);
                    prop_assert_eq!(equal, a == b, "{} and {}", a, b);
                }
            }
        }
    }
}

/// The digest's input is buffered. These sizes move every later field across the buffer's end.
#[test]
fn digest_is_the_hash_of_all_fields_at_any_size() {
    let key = key("default", "k");
    let dot = Dot { actor: Actor { incarnation: Incarnation(1), n: 2 }, counter: 3 };
    let one_dot = [1, 1, 2, 3].map(u64::to_le_bytes).concat();
    for size in (0..2_100).chain([5_000]) {
        let bytes: Vec<u8> = (0..size).map(|at| at as u8).collect();
        let cancelled: Vec<AddId> = (0..size % 3 * 150).map(|id| AddId(id.into())).collect();
        let mut input = [&key.hash128().to_le_bytes()[..], &one_dot, &one_dot].concat();
        input.extend(4_u128.to_le_bytes());
        input.extend([5, size].map(u64::to_le_bytes).concat());
        input.extend(&bytes);
        input.extend(cancelled.iter().flat_map(|add_id| add_id.0.to_le_bytes()));
        let value = Entry::Value(Value { put_id: PutId(4), time_us: 5, bytes: bytes.into() });
        let seen = VersionVector::from_dots([dot]);
        let object = Object::from_parts(seen, vec![(dot, value)], cancelled);
        assert_eq!(object.digest(&key).0, xxh3_128(&input), "a value of {size} bytes");
    }
}

/// The hash of a key depends on where the bucket's name ends and the key's begins.
#[test]
fn bucket_and_name_are_kept_apart() {
    let one = key("ab", "c");
    let other = key("a", "bc");
    assert_ne!(one.hash128(), other.hash128());
    assert!(!context(7, &one, &[]).is_bound_to(Binding::new(ClusterId(7), &other)));
}
