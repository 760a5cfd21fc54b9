//! The operation mix, and the generator of a client's cart operations.

use std::{sync::Arc, time::Duration};

use cartwheel_checker::cart::{CartValue, Item};
use uuid::Uuid;

use crate::{rng::Rng, workload::carts::Carts};

/// The products that clients add.
const SKUS: [&str; 8] =
    ["bread", "milk", "eggs", "coffee", "batteries", "umbrella", "paper-clips", "fountain-pen"];
/// The maximum number of additions that one removal cancels.
const MAX_REMOVED: u64 = 3;

/// The frequencies of the kinds of operation, as fractions from 0 to 1.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// The fraction of operations that are additions. The others are reads.
    pub adds: f64,
    /// The fraction of reads that are followed by a removal.
    pub removes: f64,
    /// The fraction of removals that also add an item in the same write.
    pub changes: f64,
    /// The fraction of operations that use strict quorums.
    pub strict: f64,
}

/// A generated cart operation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Operation {
    /// The operation, without its result.
    pub value: CartValue,
    /// Whether to use a strict quorum.
    pub strict: bool,
}

/// Generates one client's operations from a seed and the results of its reads.
#[derive(Debug)]
pub struct Generator {
    rng: Rng,
    mix: Mix,
    carts: Arc<Carts>,
    /// The Unix time that corresponds to campaign time zero.
    epoch: Duration,
    /// How far this client's wall clock is ahead, in milliseconds.
    ahead_ms: i64,
    /// The cart to remove items from once the pending read completes.
    removing: Option<String>,
    /// The cart and the add_ids of the removal that comes next.
    next: Option<(String, Vec<String>)>,
}

impl Default for Mix {
    fn default() -> Self {
        Self { adds: 0.5, removes: 0.25, changes: 0.3, strict: 0.3 }
    }
}

impl Generator {
    /// Creates one client's generator. `epoch` is the Unix time at campaign time zero, which is
    /// needed because add ids contain a timestamp.
    pub fn new(rng: Rng, mix: Mix, carts: Arc<Carts>, epoch: Duration) -> Self {
        Self { rng, mix, carts, epoch, ahead_ms: 0, removing: None, next: None }
    }

    /// Sets the skew of the wall clock that timestamps this client's add ids.
    pub fn set_clock(&mut self, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
    }

    /// Returns a retry of a refused operation, with an `add_id` above the reap floor `floor_ms` (in
    /// milliseconds since 1970). Returns `None` if the operation adds nothing.
    pub fn renew(&mut self, value: &CartValue, floor_ms: u64) -> Option<CartValue> {
        let mut newer = value.clone();
        let item = match &mut newer {
            CartValue::Add { item, .. } => item,
            CartValue::Change { add, .. } => add.as_mut()?,
            CartValue::Cancel { .. } | CartValue::Read { .. } => return None,
        };
        item.add_id = self.add_id(floor_ms + 1);
        Some(newer)
    }

    /// Generates the next operation at campaign time `now`.
    pub fn next(&mut self, now: Duration) -> Operation {
        let removal = self.next.take().map(|(cart, add_ids)| self.removal(cart, add_ids, now));
        let strict = self.rng.chance(self.mix.strict);
        let value = match removal {
            Some(removal) => removal,
            None if self.rng.chance(self.mix.adds) => {
                let cart = self.carts.for_additions(1, &mut self.rng);
                CartValue::Add { cart, item: self.item(now) }
            }
            None if self.rng.chance(self.mix.removes) => {
                let cart = self.carts.in_use(&mut self.rng);
                self.removing = Some(cart.clone());
                CartValue::Read { cart, items: None }
            }
            None => CartValue::Read { cart: self.carts.for_read(&mut self.rng), items: None },
        };
        Operation { value, strict }
    }

    /// Handles the result of the last operation, or `None` if it failed. After a read that prepares
    /// a removal, queues the removal of some of the returned items.
    pub fn completed(&mut self, response: Option<&CartValue>) {
        let Some(cart) = self.removing.take() else { return };
        let Some(CartValue::Read { items: Some(items), .. }) = response else { return };
        let mut cancel: Vec<_> = items.iter().map(|item| item.add_id.clone()).collect();
        self.rng.shuffle(&mut cancel);
        cancel.truncate(self.rng.between(1, MAX_REMOVED) as usize);
        if !cancel.is_empty() {
            self.next = Some((cart, cancel));
        }
    }

    /// Discards any planned removal, because the client continues as a new process.
    pub fn forget(&mut self) {
        (self.removing, self.next) = (None, None);
    }

    fn removal(&mut self, cart: String, cancel: Vec<String>, now: Duration) -> CartValue {
        if self.rng.chance(self.mix.changes) {
            CartValue::Change { cart, cancel, add: Some(self.item(now)) }
        } else {
            CartValue::Cancel { cart, add_ids: cancel }
        }
    }

    /// Returns a new addition at campaign time `now`.
    pub(crate) fn item(&mut self, now: Duration) -> Item {
        let sku = self.rng.pick(&SKUS).copied().unwrap_or_default().to_owned();
        let millis = u64::try_from((self.epoch + now).as_millis()).unwrap_or(u64::MAX);
        let add_id = self.add_id(millis.saturating_add_signed(self.ahead_ms));
        let quantity = self.rng.between(1, 5) as u32;
        Item::new(add_id, sku, quantity)
    }

    /// Returns a new version 7 UUID with the timestamp `millis`.
    fn add_id(&mut self, millis: u64) -> String {
        let random =
            ((u128::from(self.rng.bits()) << 64) | u128::from(self.rng.bits())).to_le_bytes();
        let mut tail = [0; 10];
        tail.copy_from_slice(&random[..10]);
        let add_id = uuid::Builder::from_unix_timestamp_millis(millis, &tail).into_uuid();
        Uuid::to_string(&add_id)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use cartwheel_checker::cart::{CartValue, Item};

    use super::{Generator, Mix};
    use crate::{rng::Rng, workload::Carts};

    fn generator(mix: Mix) -> Generator {
        let carts = Arc::new(Carts::new(4, 20));
        Generator::new(Rng::new(5), mix, carts, Duration::from_secs(1_700_000_000))
    }

    fn item(add_id: &str) -> Item {
        Item::new(add_id, "milk", 1)
    }

    #[test]
    fn same_seed_and_responses_give_same_operations() {
        let mut one = generator(Mix::default());
        let mut other = generator(Mix::default());
        for step in 0..500 {
            let now = Duration::from_millis(step);
            assert_eq!(one.next(now), other.next(now));
            one.completed(None);
            other.completed(None);
        }
    }

    #[test]
    fn all_operations_occur_as_often_as_the_mix_says() {
        let mut generator = generator(Mix::default());
        let mut adds = 0;
        let mut strict = 0;
        let mut cancels = 0;
        let mut changes = 0;
        for step in 0..4_000 {
            let now = Duration::from_millis(step);
            let operation = generator.next(now);
            strict += u32::from(operation.strict);
            let mut response = operation.value;
            match &mut response {
                CartValue::Add { .. } => adds += 1,
                CartValue::Cancel { .. } => cancels += 1,
                CartValue::Change { .. } => changes += 1,
                CartValue::Read { items, .. } => *items = Some(vec![item("a"), item("b")]),
            }
            generator.completed(Some(&response));
        }
        assert!((1_600..2_000).contains(&adds), "{adds}");
        assert!((1_000..1_400).contains(&strict), "{strict}");
        assert!(cancels > changes && changes > 50, "{cancels} {changes}");
    }

    #[test]
    fn removal_cancels_only_items_that_the_client_read() {
        let mut generator = generator(Mix { adds: 0.0, removes: 1.0, ..Mix::default() });
        let shown = vec![item("a"), item("b"), item("c"), item("d"), item("e")];
        for step in 0..200 {
            let now = Duration::from_millis(step);
            let CartValue::Read { cart, .. } = generator.next(now).value else {
                panic!("a removal begins with a read");
            };
            let response = CartValue::Read { cart: cart.clone(), items: Some(shown.clone()) };
            generator.completed(Some(&response));
            let removal = generator.next(now).value;
            assert_eq!(removal.cart(), cart);
            let (CartValue::Cancel { add_ids, .. } | CartValue::Change { cancel: add_ids, .. }) =
                &removal
            else {
                panic!("{removal:?} removes nothing");
            };
            assert!((1..=3).contains(&add_ids.len()));
            assert!(add_ids.iter().all(|id| shown.iter().any(|item| item.add_id == *id)));
            generator.completed(Some(&removal));
        }
    }

    /// A quiet point can fall between the read and the change. An id generated before it could be
    /// refused as too old even though the clock fault has ended.
    #[test]
    fn a_change_takes_its_add_id_from_the_clock_at_its_invocation() {
        let mut generator = generator(Mix { adds: 0.0, removes: 1.0, changes: 1.0, strict: 0.0 });
        generator.set_clock(-86_400_000);
        let cart = generator.next(Duration::ZERO).value.cart().to_owned();
        generator.completed(Some(&CartValue::Read { cart, items: Some(vec![item("a")]) }));
        generator.set_clock(0);
        let change = generator.next(Duration::from_secs(20)).value;
        let CartValue::Change { add: Some(added), .. } = change else { panic!("{change:?}") };
        let id = uuid::Uuid::parse_str(&added.add_id).expect("a UUID");
        assert_eq!(id.get_timestamp().map(|time| time.to_unix()), Some((1_700_000_020, 0)));
    }

    #[test]
    fn nothing_is_removed_from_an_empty_cart_or_after_a_failed_read() {
        let mut generator = generator(Mix { adds: 0.0, removes: 1.0, ..Mix::default() });
        let empty = CartValue::Read { cart: "cart-0".to_owned(), items: Some(Vec::new()) };
        for response in [None, Some(&empty)] {
            generator.next(Duration::ZERO);
            generator.completed(response);
            let next = generator.next(Duration::ZERO).value;
            assert!(matches!(next, CartValue::Read { .. }), "{next:?}");
        }
    }

    #[test]
    fn add_ids_are_unique_and_ordered_by_time() {
        let mut generator = generator(Mix { adds: 1.0, ..Mix::default() });
        let ids: Vec<_> = (0..1_000)
            .map(|step| {
                let operation = generator.next(Duration::from_millis(step)).value;
                let CartValue::Add { item, .. } = operation else { panic!("{operation:?}") };
                item.add_id
            })
            .collect();
        assert!(ids.is_sorted_by(|earlier, later| earlier < later));
    }
}
