//! Benchmark inputs, generated from seeds so that every run measures the same data.

use std::sync::Arc;

use cartwheel_protocol::{
    id::{AddId, Incarnation, PutId},
    object::{Addition, Entry, Object, Value},
    version::{Actor, Dot, VersionVector},
};
use cartwheel_simulator::Rng;

/// Value sizes in bytes, up to the maximum.
pub(crate) const VALUES: [usize; 4] = [100, 4_096, 65_536, 1 << 20];
/// Number of actors that have written each object.
const ACTORS: u64 = 8;

/// Generates ids, values and additions from a seed.
pub(crate) struct Seeded(Rng);

impl Seeded {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Rng::new(seed))
    }

    fn next_id(&mut self) -> u128 {
        u128::from(self.0.bits()) << 64 | u128::from(self.0.bits())
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Arc<[u8]> {
        let mut bytes: Vec<u8> = Vec::with_capacity(count + 8);
        while bytes.len() < count {
            bytes.extend(self.0.bits().to_le_bytes());
        }
        bytes.truncate(count);
        bytes.into()
    }

    pub(crate) fn value(&mut self, bytes: usize) -> Value {
        let put_id = PutId(self.next_id());
        Value { put_id, time_us: 1_700_000_000_000_000, bytes: self.bytes(bytes) }
    }

    pub(crate) fn addition(&mut self) -> Addition {
        let add_id = AddId(self.next_id());
        let sku = format!("sku-{:04}", self.0.below(10_000)).into();
        Addition { add_id, sku, quantity: 1 }
    }
}

/// The dot with this number in one run of a cluster.
/// Its incarnation is 64 random bits, as in a real cluster, so that it is encoded in as many bytes.
pub(crate) fn dot(number: u64, run: u64) -> Dot {
    let incarnation = Incarnation(Rng::new(run ^ ((number % ACTORS) << 32)).bits());
    Dot { actor: Actor { incarnation, n: 1 }, counter: number / ACTORS + 1 }
}

/// A cart with this number of live additions, made by the actors of one run.
pub(crate) fn cart(additions: u64, run: u64) -> Object {
    let mut seeded = Seeded::new(additions ^ run << 32);
    object(additions, run, || Entry::Addition(seeded.addition()))
}

/// A register with this number of siblings, each of this size.
pub(crate) fn register(siblings: u64, bytes: usize, run: u64) -> Object {
    let mut seeded = Seeded::new(siblings ^ run << 32 ^ (bytes as u64) << 40);
    object(siblings, run, || Entry::Value(seeded.value(bytes)))
}

fn object(entries: u64, run: u64, mut entry: impl FnMut() -> Entry) -> Object {
    let entries: Vec<_> = (0..entries).map(|number| (dot(number, run), entry())).collect();
    let seen = VersionVector::from_dots(entries.iter().map(|(dot, _)| *dot));
    Object::from_parts(seen, entries, Vec::new())
}
