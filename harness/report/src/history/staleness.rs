//! Counts of cart reads, and of those that were stale, from one pass over a history.

use std::collections::{BTreeMap, HashMap, HashSet};

use cartwheel_checker::EventType;
use xxhash_rust::xxh3::xxh3_64;

use super::Operation;

/// Counts of the cart reads before the final phase.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reads {
    pub(crate) ok: u64,
    /// The successful reads that missed an addition or a removal that was acknowledged before they
    /// began. A read may miss an addition once a removal of it has been invoked.
    pub(crate) stale: u64,
    /// `None` if no read says whether it was degraded.
    pub(crate) degraded: Option<u64>,
}

/// Follows the writes of a history, to tell which of its reads are stale.
#[derive(Debug, Default)]
pub(crate) struct Staleness {
    pub(crate) reads: Reads,
    carts: HashMap<String, Cart>,
    /// The additions that were lost. As in the checker, missing one of them is not staleness.
    lost: HashSet<u64>,
}

/// The additions of a cart. Their keys are hashes of the add_ids, because a collision could only
/// miscount a read.
#[derive(Debug, Default)]
struct Cart {
    /// The additions that cannot have been removed, with the index of their acknowledgement.
    live: BTreeMap<u64, u64>,
    /// The others, with the index of their removal's acknowledgement if there is one.
    removed: BTreeMap<u64, Option<u64>>,
}

impl Staleness {
    pub(crate) fn new(lost: &[String]) -> Self {
        Self { lost: lost.iter().map(|add_id| hash(add_id)).collect(), ..Self::default() }
    }

    /// Takes the next completed operation. `open` are those that are in flight.
    pub(super) fn observe<'a>(
        &mut self,
        operation: &Operation,
        open: impl Iterator<Item = &'a Operation>,
    ) {
        if operation.is_read() && !operation.is_final {
            self.reads.ok += u64::from(operation.is_ok());
            self.reads.stale += u64::from(operation.is_ok() && self.is_stale(operation, open));
            if let Some(shown) = &operation.shown {
                *self.reads.degraded.get_or_insert(0) += u64::from(shown.is_degraded);
            }
        }
        if operation.outcome == EventType::Fail {
            return;
        }
        let acknowledged = operation.is_ok().then_some(operation.completed.index);
        for id in operation.removed().iter().map(|add_id| hash(add_id)) {
            let cart = self.carts.entry(operation.cart().to_owned()).or_default();
            cart.live.remove(&id);
            let first = cart.removed.entry(id).or_default();
            *first = first.or(acknowledged);
        }
        if let Some((item, index)) = operation.added().zip(acknowledged) {
            let cart = self.carts.entry(operation.cart().to_owned()).or_default();
            let id = hash(&item.add_id);
            if !cart.removed.contains_key(&id) && !self.lost.contains(&id) {
                cart.live.entry(id).or_insert(index);
            }
        }
    }

    /// The number of items whose removal was acknowledged; `None` if no cart was written.
    pub(crate) fn removed_count(&self) -> Option<u64> {
        let removals = self.carts.values().flat_map(|cart| cart.removed.values());
        (!self.carts.is_empty()).then(|| removals.flatten().count() as u64)
    }

    fn is_stale<'a>(&self, read: &Operation, open: impl Iterator<Item = &'a Operation>) -> bool {
        let Some(cart) = self.carts.get(read.cart()) else { return false };
        let is_earlier = |index: u64| index < read.invoked.index;
        let mut settled: HashSet<_> = read.returned().iter().map(|it| hash(&it.add_id)).collect();
        if settled.iter().filter_map(|id| *cart.removed.get(id)?).any(is_earlier) {
            return true;
        }
        let removing = open.filter(|write| write.cart() == read.cart());
        settled.extend(removing.flat_map(Operation::removed).map(|add_id| hash(add_id)));
        cart.live.iter().any(|(id, index)| is_earlier(*index) && !settled.contains(id))
    }
}

fn hash(add_id: &str) -> u64 {
    xxh3_64(add_id.as_bytes())
}
