//! The shopper's ledger: every acknowledged addition of the newest carts, and whether it was read
//! back.

use std::collections::{BTreeMap, BTreeSet};

use cartwheel_client::AddId;
use serde::Serialize;

/// The number of carts that are checked again and again. Older carts keep their last result.
const MAX_CARTS: usize = 1_000;

/// The shopper's totals. Each acknowledged addition is either verified, unverified or lost.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Tally {
    /// Additions that the cluster acknowledged.
    pub acknowledged: u64,
    /// Acknowledged additions that the latest check of their cart read back.
    pub verified: u64,
    /// Acknowledged additions that were not checked yet, or whose latest check was inconclusive.
    pub unverified: u64,
    /// Acknowledged additions that no node stored when all nodes answered.
    pub lost: u64,
    /// Additions that were refused or timed out. The cluster promises nothing about them.
    pub failed: u64,
}

/// The result of reading one cart back.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// The additions that were found.
    pub(super) found: BTreeSet<AddId>,
    /// Whether every node was read, so that an addition that was not found is lost.
    pub(super) is_complete: bool,
}

/// The acknowledged additions by the numbers of their carts, and the totals.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    carts: BTreeMap<u64, BTreeMap<AddId, State>>,
    tally: Tally,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    Unverified,
    Verified,
    Lost,
}

impl Ledger {
    /// Records an acknowledged addition, and forgets the oldest cart if there are too many.
    pub(super) fn acknowledge(&mut self, cart: u64, add_id: AddId) {
        self.carts.entry(cart).or_default().insert(add_id, State::Unverified);
        self.tally.acknowledged += 1;
        self.tally.unverified += 1;
        if self.carts.len() > MAX_CARTS {
            self.carts.pop_first();
        }
    }

    /// Records an addition that was not acknowledged.
    pub(super) fn fail(&mut self) {
        self.tally.failed += 1;
    }

    /// Records a reading of a cart. `expected` lists the additions that were acknowledged before
    /// the reading began; it says nothing about later ones.
    pub(super) fn record(&mut self, cart: u64, expected: &BTreeSet<AddId>, reading: &Reading) {
        let additions = self.carts.get_mut(&cart).into_iter().flatten();
        for (add_id, state) in additions.filter(|(add_id, _)| expected.contains(*add_id)) {
            *self.tally.count_mut(*state) -= 1;
            *state = if reading.found.contains(add_id) {
                State::Verified
            } else if reading.is_complete || *state == State::Lost {
                State::Lost
            } else {
                State::Unverified
            };
            *self.tally.count_mut(*state) += 1;
        }
    }

    pub(super) fn tally(&self) -> Tally {
        self.tally
    }

    /// Returns the acknowledged additions of a cart.
    pub(super) fn additions(&self, cart: u64) -> BTreeSet<AddId> {
        self.carts.get(&cart).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Returns the first cart after `cart`, wrapping around. With `only_unverified` it skips the
    /// carts that have no unverified addition.
    pub(super) fn next_cart(&self, cart: u64, only_unverified: bool) -> Option<u64> {
        let mut in_turn = self.carts.range(cart + 1..).chain(self.carts.range(..=cart));
        let next = in_turn.find(|(_, additions)| {
            !only_unverified || additions.values().any(|state| *state == State::Unverified)
        });
        next.map(|(cart, _)| *cart)
    }
}

impl Tally {
    fn count_mut(&mut self, state: State) -> &mut u64 {
        match state {
            State::Unverified => &mut self.unverified,
            State::Verified => &mut self.verified,
            State::Lost => &mut self.lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::new_add_id;

    use super::*;

    fn counts(ledger: &Ledger) -> (u64, u64, u64) {
        let Tally { verified, unverified, lost, .. } = ledger.tally();
        (verified, unverified, lost)
    }

    #[test]
    fn only_a_complete_reading_counts_a_loss() {
        let mut ledger = Ledger::default();
        let [milk, tea] = [new_add_id(), new_add_id()];
        ledger.acknowledge(1, milk);
        ledger.acknowledge(1, tea);
        assert_eq!(counts(&ledger), (0, 2, 0));
        let both = ledger.additions(1);
        let mut read = |found: &[AddId], is_complete| {
            let found = found.iter().copied().collect();
            ledger.record(1, &both, &Reading { found, is_complete });
            counts(&ledger)
        };
        assert_eq!(read(&[milk, tea], false), (2, 0, 0));
        assert_eq!(read(&[milk], false), (1, 1, 0), "a stale read proves nothing");
        assert_eq!(read(&[milk], true), (1, 0, 1));
        assert_eq!(read(&[milk], true), (1, 0, 1), "a loss counts once");
        assert_eq!(read(&[], false), (0, 1, 1), "an outage does not hide a loss");
    }

    #[test]
    fn an_addition_acknowledged_during_a_reading_is_not_lost() {
        let mut ledger = Ledger::default();
        ledger.acknowledge(1, new_add_id());
        let before = ledger.additions(1);
        ledger.acknowledge(1, new_add_id());
        ledger.record(1, &before, &Reading { found: before.clone(), is_complete: true });
        assert_eq!(counts(&ledger), (1, 1, 0));
    }

    #[test]
    fn old_carts_are_forgotten_and_stay_in_the_totals() {
        let mut ledger = Ledger::default();
        let last = MAX_CARTS as u64 + 2;
        (1..=last).for_each(|cart| ledger.acknowledge(cart, new_add_id()));
        assert_eq!(ledger.carts.len(), MAX_CARTS);
        assert_eq!(counts(&ledger), (0, last, 0));

        let found = ledger.additions(3);
        ledger.record(3, &found, &Reading { found: found.clone(), is_complete: false });
        assert_eq!(ledger.next_cart(last, false), Some(3));
        assert_eq!(ledger.next_cart(last, true), Some(4));
    }
}
