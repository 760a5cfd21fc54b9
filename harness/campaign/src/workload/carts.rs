//! Cart selection. Only a few carts are active at a time, so that clients contend for them. A cart
//! is retired after a fixed number of additions, so that carts and reads do not grow with the
//! length of the campaign.

use std::sync::atomic::{AtomicU64, Ordering};

use cartwheel_environment::rng::Rng;

/// The number of retired carts per slot that may still be read.
const READABLE_GENERATIONS: u64 = 3;
/// The fraction of reads that go to a retired cart.
const RETIRED_READ: f64 = 0.15;

/// The carts in use, shared by all clients.
#[derive(Debug)]
pub struct Carts {
    /// The number of additions started in each slot. A slot holds one active cart at a time.
    begun: Vec<AtomicU64>,
    size: u64,
}

impl Carts {
    /// Keeps `slots` carts active at a time, and retires each after `size` additions.
    pub fn new(slots: usize, size: u64) -> Self {
        let begun = (0..slots.max(1)).map(|_| AtomicU64::new(0)).collect();
        Self { begun, size: size.max(1) }
    }

    /// Picks an active cart, and counts `count` additions towards its retirement.
    pub fn for_additions(&self, count: u64, rng: &mut Rng) -> String {
        let slot = rng.below(self.begun.len() as u64);
        let begun = self.begun[slot as usize].fetch_add(count, Ordering::Relaxed);
        self.name(slot, begun / self.size)
    }

    /// Picks an active cart without counting an addition.
    pub fn in_use(&self, rng: &mut Rng) -> String {
        let slot = rng.below(self.begun.len() as u64);
        self.name(slot, self.generation(slot))
    }

    /// Picks a cart for a read: usually an active one, sometimes a retired one.
    pub fn for_read(&self, rng: &mut Rng) -> String {
        let slot = rng.below(self.begun.len() as u64);
        let newest = self.generation(slot);
        let old = rng.chance(RETIRED_READ);
        let back = if old { rng.between(1, READABLE_GENERATIONS) } else { 0 };
        self.name(slot, newest.saturating_sub(back))
    }

    /// Whether a cart was retired so long ago that it will never be picked again.
    pub fn is_forgotten(&self, cart: &str) -> bool {
        let slots = self.begun.len() as u64;
        let number = cart.strip_prefix("cart-").and_then(|number| number.parse::<u64>().ok());
        number.is_some_and(|n| n / slots + READABLE_GENERATIONS < self.generation(n % slots))
    }

    fn generation(&self, slot: u64) -> u64 {
        self.begun[slot as usize].load(Ordering::Relaxed).saturating_sub(1) / self.size
    }

    fn name(&self, slot: u64, generation: u64) -> String {
        format!("cart-{}", slot + generation * self.begun.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cartwheel_environment::rng::Rng;

    use super::Carts;

    #[test]
    fn no_cart_takes_more_additions_than_its_share() {
        let carts = Carts::new(3, 10);
        let mut rng = Rng::new(4);
        let mut additions = BTreeMap::<_, u32>::new();
        for _ in 0..300 {
            *additions.entry(carts.for_additions(1, &mut rng)).or_default() += 1;
        }
        assert!(additions.values().all(|count| *count <= 10), "{additions:?}");
        assert!(additions.len() >= 30, "{additions:?}");
        for _ in 0..300 {
            let read = carts.for_read(&mut rng);
            assert!(additions.contains_key(&read), "{read} was never added to");
            assert!(!carts.is_forgotten(&read), "{read} is still read");
        }
        let remembered = additions.keys().filter(|cart| !carts.is_forgotten(cart));
        assert_eq!(remembered.count(), 3 * 4, "the active cart and three retired ones per slot");
    }

    #[test]
    fn one_endless_cart_is_possible() {
        let carts = Carts::new(1, u64::MAX);
        let mut rng = Rng::new(4);
        let names: Vec<_> = (0..100).map(|_| carts.for_additions(1, &mut rng)).collect();
        assert!(names.iter().all(|name| name == "cart-0"));
        assert_eq!(carts.in_use(&mut rng), "cart-0");
    }
}
