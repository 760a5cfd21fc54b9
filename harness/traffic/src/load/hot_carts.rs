//! Keeps the carts of a skewed load from filling up with items, which the hottest would do within a
//! second, or with removals.

use std::collections::{HashMap, VecDeque};

use cartwheel_client::{AddId, new_add_id};

/// The number of a load's additions that a cart keeps. Each further one removes the oldest.
const KEPT_ADDITIONS: usize = 50;
/// The number of removals after which a key moves on to a new cart. Runs on one cluster share a
/// key's first cart, whose removals must not reach their limit before the kept additions do.
const MAX_REMOVALS: usize = 3_072;

/// The carts of the keys that were changed.
#[derive(Debug, Default)]
pub(super) struct HotCarts(HashMap<u64, HotCart>);

#[derive(Debug)]
struct HotCart {
    /// The number in the cart's name. A key's first cart has that of the key.
    number: u64,
    /// The number of the cart that is read, which is an earlier one until this one has items.
    readable: u64,
    /// The latest additions, oldest first.
    kept: VecDeque<AddId>,
    removals: usize,
}

/// One change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replacement {
    /// The number in the cart's name.
    pub(super) cart: u64,
    pub(super) added: AddId,
    pub(super) removed: Option<AddId>,
}

impl HotCarts {
    /// Returns the next change of a key's cart.
    pub(super) fn next(&mut self, key: u64) -> Replacement {
        let empty = |number, readable| HotCart { number, readable, kept: [].into(), removals: 0 };
        let cart = self.0.entry(key).or_insert_with(|| empty(key, key));
        if cart.removals == MAX_REMOVALS {
            // A random number also avoids the carts of earlier runs on the same cluster.
            *cart = empty(rand::random(), cart.readable);
        }
        let removed = if cart.kept.len() == KEPT_ADDITIONS { cart.kept.pop_front() } else { None };
        cart.removals += usize::from(removed.is_some());
        let added = new_add_id();
        cart.kept.push_back(added);
        Replacement { cart: cart.number, added, removed }
    }

    /// Notes that a change of this key has succeeded.
    pub(super) fn acknowledge(&mut self, key: u64, change: Replacement) {
        if let Some(cart) = self.0.get_mut(&key).filter(|_| change.removed.is_some()) {
            cart.readable = change.cart;
        }
    }

    /// Returns the number of the cart that a read of this key asks for.
    pub(super) fn readable(&self, key: u64) -> u64 {
        self.0.get(&key).map_or(key, |cart| cart.readable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_cart_loses_its_oldest_addition() {
        let mut carts = HotCarts::default();
        let changes: Vec<_> = (0..2 * KEPT_ADDITIONS).map(|_| carts.next(1)).collect();
        let (filling, replacing) = changes.split_at(KEPT_ADDITIONS);
        assert!(filling.iter().all(|change| change.removed.is_none()));
        assert!(filling.iter().zip(replacing).all(|(old, new)| new.removed == Some(old.added)));
        assert_eq!(carts.next(2).removed, None);
    }

    #[test]
    fn key_moves_to_a_new_cart_which_is_read_once_it_has_items() {
        let mut carts = HotCarts::default();
        assert!((0..KEPT_ADDITIONS + MAX_REMOVALS).all(|_| carts.next(1).cart == 1));
        for _ in 0..=KEPT_ADDITIONS {
            assert_eq!(carts.readable(1), 1);
            let change = carts.next(1);
            carts.acknowledge(1, change);
        }
        assert_ne!(carts.readable(1), 1);
    }
}
