//! Benchmark inputs, generated from seeds so that every run measures the same data.

use std::sync::Arc;

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    id::{AddId, Incarnation, PutId},
    object::{Addition, Entry, Object, Value},
    vector_clock::{Actor, Dot, VersionVector},
};

/// Value sizes in bytes, up to the maximum.
pub(crate) const VALUES: [usize; 4] = [100, 4_096, 65_536, 1 << 20];
/// The carts to measure. The large one leaves room for exactly one more addition.
pub(crate) const CARTS: [CartSize; 4] = [
    CartSize { name: "new", items: 1, removals: 0 },
    CartSize { name: "typical", items: 50, removals: 50 },
    CartSize { name: "old", items: 1, removals: 2_048 },
    CartSize { name: "large", items: 999, removals: 1_000 },
];
/// Number of actors that have written each object.
const ACTORS: u64 = 8;

/// The numbers of a cart's live additions and of its cancelled add_ids.
#[derive(Clone, Copy)]
pub(crate) struct CartSize {
    pub(crate) name: &'static str,
    pub(crate) items: u64,
    pub(crate) removals: u64,
}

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

    /// Returns add_ids that are older than that of any [`Seeded::addition`], as removed ones are.
    pub(crate) fn removals(&mut self, count: u64) -> Vec<AddId> {
        (0..count).map(|_| AddId(self.next_id() >> 1)).collect()
    }

    pub(crate) fn addition(&mut self) -> Addition {
        let add_id = AddId(self.next_id() | 1 << 127);
        let sku = format!("sku-{:04}", self.0.below(10_000));
        Addition::new(add_id, sku, 1)
    }
}

/// Returns the `number`th dot of the actors generated from `actor_seed`. Incarnations are 64 random
/// bits, as in a real cluster, so that encoded sizes are realistic.
pub(crate) fn dot(number: u64, actor_seed: u64) -> Dot {
    let incarnation = Incarnation(Rng::new(actor_seed ^ ((number % ACTORS) << 32)).bits());
    Dot { actor: Actor { incarnation, n: 1 }, counter: number / ACTORS + 1 }
}

/// Returns a cart that the actors generated from `actor_seed` have written.
pub(crate) fn cart(size: CartSize, actor_seed: u64) -> Object {
    let mut seeded = Seeded::new(size.items ^ actor_seed << 32);
    let removals = seeded.removals(size.removals);
    object(size.items, removals, actor_seed, || Entry::Addition(seeded.addition()))
}

/// Returns a register with `siblings` siblings of `bytes` bytes each.
pub(crate) fn register(siblings: u64, bytes: usize, actor_seed: u64) -> Object {
    let mut seeded = Seeded::new(siblings ^ actor_seed << 32 ^ (bytes as u64) << 40);
    object(siblings, Vec::new(), actor_seed, || Entry::Value(seeded.value(bytes)))
}

fn object(
    entries: u64,
    cancelled: Vec<AddId>,
    actor_seed: u64,
    mut entry: impl FnMut() -> Entry,
) -> Object {
    let entries: Vec<_> = (0..entries).map(|number| (dot(number, actor_seed), entry())).collect();
    let seen = VersionVector::from_dots(entries.iter().map(|(dot, _)| *dot));
    Object::from_parts(seen, entries, cancelled)
}
