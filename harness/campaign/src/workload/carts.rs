//! Cart selection. Only a few carts are active at a time, so that clients contend for them. A cart
//! is retired after a fixed number of additions, so that carts and reads do not grow with the
//! length of the campaign.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::rng::Rng;

/// The number of carts left alone in each place that may still be read.
const REMEMBERED: u64 = 3;
/// The part of reads that go to a cart that was left alone.
const OLD_READ: f64 = 0.15;

/// The carts in use, shared by all clients.
#[derive(Debug)]
pub struct Carts {
    /// The number of additions begun so far in each place.
    begun: Vec<AtomicU64>,
    size: u64,
}

impl Carts {
    /// Keeps this number of carts in use at a time, each of which is left alone after `size`
    /// additions.
    pub fn new(places: usize, size: u64) -> Self {
        let begun = (0..places.max(1)).map(|_| AtomicU64::new(0)).collect();
        Self { begun, size: size.max(1) }
    }

    /// Picks a cart for an addition that begins now.
    pub fn for_addition(&self, rng: &mut Rng) -> String {
        let place = rng.below(self.begun.len() as u64);
        let begun = self.begun[place as usize].fetch_add(1, Ordering::Relaxed);
        self.name(place, begun / self.size)
    }

    /// Picks a cart in use, for a change that counts as no addition.
    pub fn in_use(&self, rng: &mut Rng) -> String {
        let place = rng.below(self.begun.len() as u64);
        self.name(place, self.generation(place))
    }

    /// Picks a cart for a read: mostly one in use, sometimes one that was left alone.
    pub fn for_read(&self, rng: &mut Rng) -> String {
        let place = rng.below(self.begun.len() as u64);
        let newest = self.generation(place);
        let old = rng.chance(OLD_READ);
        let back = if old { rng.between(1, REMEMBERED) } else { 0 };
        self.name(place, newest.saturating_sub(back))
    }

    fn generation(&self, place: u64) -> u64 {
        self.begun[place as usize].load(Ordering::Relaxed).saturating_sub(1) / self.size
    }

    fn name(&self, place: u64, generation: u64) -> String {
        format!("cart-{}", place + generation * self.begun.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::Carts;
    use crate::rng::Rng;

    #[test]
    fn no_cart_takes_more_additions_than_its_share() {
        let carts = Carts::new(3, 10);
        let mut rng = Rng::new(4);
        let mut additions = BTreeMap::<_, u32>::new();
        for _ in 0..300 {
            *additions.entry(carts.for_addition(&mut rng)).or_default() += 1;
        }
        assert!(additions.values().all(|count| *count <= 10), "{additions:?}");
        assert!(additions.len() >= 30, "{additions:?}");
        for _ in 0..300 {
            let read = carts.for_read(&mut rng);
            assert!(additions.contains_key(&read), "{read} was never added to");
        }
    }

    #[test]
    fn one_endless_cart_is_possible() {
        let carts = Carts::new(1, u64::MAX);
        let mut rng = Rng::new(4);
        let names: Vec<_> = (0..100).map(|_| carts.for_addition(&mut rng)).collect();
        assert!(names.iter().all(|name| name == "cart-0"));
        assert_eq!(carts.in_use(&mut rng), "cart-0");
    }
}
