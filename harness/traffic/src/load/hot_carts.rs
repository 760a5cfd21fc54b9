//! Keeps the carts of a skewed load from filling up, which the hottest would do within a second.

use std::collections::{HashMap, VecDeque};

use cartwheel_client::{AddId, new_add_id};

/// The number of a load's additions that a cart keeps. Each further one removes the oldest.
const KEPT_ADDITIONS: usize = 50;

/// The latest additions to each cart, oldest first.
#[derive(Debug, Default)]
pub(super) struct HotCarts(HashMap<u64, VecDeque<AddId>>);

/// The ids of one change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replacement {
    pub(super) added: AddId,
    pub(super) removed: Option<AddId>,
}

impl HotCarts {
    /// Returns the next change of a cart.
    pub(super) fn next(&mut self, key: u64) -> Replacement {
        let kept = self.0.entry(key).or_default();
        let removed = if kept.len() == KEPT_ADDITIONS { kept.pop_front() } else { None };
        let added = new_add_id();
        kept.push_back(added);
        Replacement { added, removed }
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
}
