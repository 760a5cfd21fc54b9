//! Tests of item collections, on copies of a cart that are merged by hand.

use serde_json::json;

use super::*;
use crate::expression::{Scope, update};

/// A copy of a cart with one item.
#[derive(Clone, Default)]
struct Cart {
    live: BTreeMap<AddId, Addition>,
    cancelled: Vec<AddId>,
}

fn table() -> Table {
    let table = json!({ "name": "T", "id": Uuid::nil(), "created_s": 0, "key": "user",
        "key_type": "S", "sort": { "key": "sku", "key_type": "S" }, "expires": "ttl" });
    serde_json::from_value(table).expect("a table")
}

impl Cart {
    fn read<'a>(&self, table: &'a Table) -> Collection<'a> {
        Collection::new(table, self.live.values().cloned(), &self.cancelled).expect("items")
    }

    /// The change for an update, or for a deletion if the expression is empty.
    fn change(&self, id: u128, expression: &str) -> CartChange {
        let values = (1..10).map(|n| (format!(":{n}"), n.to_string().parse().expect("a number")));
        let past = (Moment::after(None).seconds() - 9).to_string().parse().expect("a number");
        let values = values.chain([(":past".to_owned(), past)]);
        let values = values.map(|(name, number)| (name, Value::N(number))).collect();
        let write = match expression {
            "" => Write::Delete,
            text => Write::Update(update(text, &mut Scope::new([].into(), values)).expect(text)),
        };
        let key = [("sku".to_owned(), Value::S("milk".to_owned()))].into();
        let sort = Scalar::S("milk".to_owned());
        let id = WriteId(Uuid::from_u128(id));
        self.read(&table()).change(&sort, &key, &write, id).expect("it is taken")
    }

    fn after(&self, id: u128, expression: &str) -> Self {
        let change = self.change(id, expression);
        let live = change.add.into_iter().map(|add| (add.add_id, add)).collect();
        let after = self.merge(&Self { live, cancelled: change.cancel });
        let new = change.written.new;
        assert!(
            after.item() == new || table().has_expired(&new, 0),
            "the answer shows what is stored"
        );
        after
    }

    /// The same copy, had its additions been made a day later.
    fn later(self) -> Self {
        let moved = self.live.into_values().map(|add| {
            let add_id = with_time(add.add_id.time_ms() + 86_400_000, tag(add.add_id.0));
            (add_id, Addition { add_id, ..add })
        });
        Self { live: moved.collect(), ..self }
    }

    fn merge(&self, other: &Self) -> Self {
        let mut both = self.clone();
        both.live.extend(other.live.clone());
        both.cancelled.extend(&other.cancelled);
        both.live.retain(|add_id, _| !both.cancelled.contains(add_id));
        both
    }

    fn item(&self) -> Attributes {
        self.read(&table()).items().next().unwrap_or_default()
    }

    /// The item's numbers: `a=1 b=2`.
    fn shown(&self) -> String {
        let number = |(name, value): (String, Value)| Some(format!("{name}={}", value.number()?));
        self.item().into_iter().filter_map(number).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn attempts_of_one_addition_count_once_whether_or_not_they_see_each_other() {
    let first = Cart::default().after(1, "ADD n :2");
    assert_eq!(first.after(1, "ADD n :2").live.len(), 1);
    let both = first.merge(&Cart::default().after(1, "ADD n :2").later());
    assert_eq!((both.live.len(), both.shown().as_str()), (2, "n=2"));
    assert_eq!(both.after(2, "ADD n :2").shown(), "n=4");
}

#[test]
fn a_late_attempt_does_not_bring_back_what_was_deleted() {
    let deleted = Cart::default().after(1, "ADD n :2").after(2, "");
    assert_eq!(deleted.after(1, "ADD n :2").shown(), "");
    let with_late = deleted.merge(&Cart::default().after(1, "ADD n :2").later());
    assert_eq!(with_late.shown(), "");
    assert_eq!(with_late.after(3, "SET m = :1").live.len(), 1, "the next write cancels it");
}

#[test]
fn an_addition_survives_every_write_that_has_not_seen_it() {
    let cart = Cart::default().after(1, "SET price = :9 ADD n :1");
    let added = cart.after(2, "ADD n :2");
    for (other, shown) in [
        ("", "n=2 price=9"),
        ("SET n = :5", "n=7 price=9"),
        ("REMOVE n", "n=2 price=9"),
        ("SET price = :8 ADD n :4", "n=7 price=8"),
    ] {
        assert_eq!(added.merge(&cart.after(3, other)).shown(), shown, "beside {other:?}");
    }
}

#[test]
fn setting_a_number_replaces_the_additions_to_it_and_no_others() {
    let cart = Cart::default().after(1, "ADD a :1, b :2").after(2, "ADD a :3");
    assert_eq!(cart.shown(), "a=4 b=2");
    let cart = cart.after(3, "SET a = a + :1");
    assert_eq!(cart.shown(), "a=5 b=2");
    assert_eq!(cart.after(3, "SET a = a + :1").shown(), "a=5 b=2", "a retry");
    let cart = cart.after(4, "REMOVE b");
    assert_eq!((cart.live.len(), cart.shown().as_str()), (1, "a=5"));
}

#[test]
fn an_addition_after_an_item_has_expired_outlives_old_lines_that_it_has_not_seen() {
    let expired = Cart::default().after(1, "ADD n :1").after(2, "SET ttl = :past");
    assert_eq!(expired.shown(), "");
    let both = expired.merge(&Cart::default().after(3, "ADD n :5"));
    assert_eq!(both.shown(), "n=5");
    let swept = Cart { cancelled: both.read(&table()).expired(0).concat(), ..Cart::default() };
    assert_eq!((both.merge(&swept).live.len(), both.merge(&swept).shown().as_str()), (1, "n=5"));
}

#[test]
fn a_retry_cancels_again_what_its_first_attempt_has_cancelled_on_one_disk() {
    let set = Cart::default().after(1, "ADD n :5").after(2, "SET n = :5");
    assert_eq!((set.cancelled.len(), &set.change(2, "SET n = :5").cancel), (1, &set.cancelled));
}
