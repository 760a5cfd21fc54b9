//! Samples for the tests of this crate: buckets, keys and objects.

use cartwheel_protocol::{
    bucket::{Bucket, BucketName},
    id::{AddId, Incarnation, PutId},
    key::{Key, Partition, RecordKey},
    object::{Addition, Entry, Object, Value},
    vector_clock::{Actor, Dot, VersionVector},
};

/// The two buckets that every cluster has.
pub(crate) fn buckets() -> Vec<Bucket> {
    Bucket::built_in()
}

pub(crate) fn key(partition: u32, bucket: &str, name: &str) -> RecordKey {
    let bucket = BucketName::new(bucket).expect("a name");
    RecordKey { partition: Partition(partition), key: Key::new(bucket, name.as_bytes()) }
}

pub(crate) fn dot(incarnation: u64, counter: u64) -> Dot {
    Dot { actor: Actor { incarnation: Incarnation(incarnation), n: 1 }, counter }
}

/// A register with these values, each by its dot, that has seen these dots.
pub(crate) fn register(seen: &[Dot], values: &[(Dot, &str)]) -> Object {
    let value = |(dot, text): &(Dot, &str)| {
        let put_id = PutId(u128::from(dot.actor.incarnation.0) << 64 | u128::from(dot.counter));
        let value = Value { put_id, time_us: 0, bytes: text.as_bytes().into() };
        (*dot, Entry::Value(value))
    };
    let seen = VersionVector::from_dots(seen.iter().copied());
    Object::from_parts(seen, values.iter().map(value).collect(), Vec::new())
}

/// A cart with one addition.
pub(crate) fn cart(by: Dot, add_id: u128) -> Object {
    let addition = Addition::new(AddId(add_id), "milk", 1);
    let seen = VersionVector::from_dots([by]);
    Object::from_parts(seen, vec![(by, Entry::Addition(addition))], Vec::new())
}
