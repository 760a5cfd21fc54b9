//! Items: attributes with the moments at which they were set.
//!
//! Two clients that change an item at once leave two siblings. Merged attribute by attribute both
//! win, and of one attribute the later: the result is what some order of the two would have left.
//! Additions to a number are kept apart under their ids, so that each counts once.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::{SystemTime, UNIX_EPOCH},
};

use cartwheel_client::Resolver;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    error::{ApiError, Result},
    value::{Attributes, Number, Value},
};

/// The most additions to one number since it was set. To fold them could count one twice.
const MAX_ADDITIONS: usize = 1_000;
/// The largest item as it is stored, in bytes of JSON: the limit of a register.
const MAX_BYTES: usize = 1 << 20;
/// Room for an encoded item before its buffer must grow, in bytes.
const USUAL_BYTES: usize = 512;

/// The moment of a change: microseconds since 1970, and a random number where two are equal. A
/// change is later than everything that its client has read, whatever the clocks say.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct Moment(u64, u64);

impl Moment {
    /// A moment now, and after another one.
    pub(crate) fn after(other: Option<Self>) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let least = other.map_or(0, |other| other.0 + 1);
        Self((now.as_micros() as u64).max(least), Uuid::new_v4().as_u64_pair().0)
    }

    /// Seconds since 1970.
    pub(crate) fn seconds(self) -> u64 {
        self.0 / 1_000_000
    }
}

/// An item as it is stored.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct Item {
    /// When it was last written as a whole: what is older is gone.
    whole: Moment,
    attributes: BTreeMap<String, Attribute>,
}

/// An attribute as it is stored.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
struct Attribute {
    set: Moment,
    /// Its value when it was set; `None` if it was removed, or only ever added to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    value: Option<Value>,
    /// What was added since then.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    added: BTreeMap<Uuid, (Moment, Number)>,
}

impl Attribute {
    fn value(&self) -> Option<Value> {
        if self.added.is_empty() {
            return self.value.clone();
        }
        let base =
            if let Some(Value::N(number)) = &self.value { number.clone() } else { Number::zero() };
        let sum = self.added.values().fold(base, |sum, (_, number)| sum + number);
        Some(Value::N(sum))
    }

    fn merge(self, other: Self) -> Self {
        let (mut later, earlier) =
            if self.set >= other.set { (self, other) } else { (other, self) };
        for (id, (moment, number)) in earlier.added {
            if moment > later.set {
                let added = later.added.entry(id).or_insert((moment, number));
                added.0 = added.0.max(moment);
            }
        }
        later
    }

    /// The newest moment of which it tells.
    fn newest(&self) -> Moment {
        self.added.values().map(|(moment, _)| *moment).fold(self.set, Moment::max)
    }
}

impl Item {
    /// An item that was written as a whole, after this one.
    pub(crate) fn replaced(&self, attributes: Attributes) -> Self {
        Self::new(attributes, self.next_moment())
    }

    /// The empty item that is left when this one has expired. Its moment does not depend on who
    /// notices that, so that two writers who do so at once do not replace each other's additions.
    pub(crate) fn expired(&self) -> Self {
        Self::new(Attributes::new(), Moment(self.newest().0 + 1, 0))
    }

    /// An item that was written as a whole.
    pub(crate) fn new(attributes: Attributes, whole: Moment) -> Self {
        let set = |value| Attribute { set: whole, value: Some(value), ..Attribute::default() };
        let attributes = attributes.into_iter().map(|(name, value)| (name, set(value)));
        Self { whole, attributes: attributes.collect() }
    }

    /// The attributes as clients see them.
    pub(crate) fn attributes(&self) -> Attributes {
        let values = self.attributes.iter();
        values.filter_map(|(name, of)| Some((name.clone(), of.value()?))).collect()
    }

    /// The same, without copies of the values.
    pub(crate) fn into_attributes(self) -> Attributes {
        let value = |of: Attribute| if of.added.is_empty() { of.value } else { of.value() };
        self.attributes.into_iter().filter_map(|(name, of)| Some((name, value(of)?))).collect()
    }

    /// The moment of the next change.
    pub(crate) fn next_moment(&self) -> Moment {
        Moment::after(Some(self.newest()))
    }

    /// The moment at which an attribute was last set or removed.
    pub(crate) fn set_at(&self, name: &str) -> Moment {
        self.attributes.get(name).map_or(self.whole, |attribute| attribute.set)
    }

    /// The values by name, if nothing has changed since it was written as a whole.
    fn unchanged(&self) -> Option<BTreeMap<&str, &Value>> {
        let values = self.attributes.iter().map(|(name, of)| {
            let value = of.value.as_ref().filter(|_| of.set == self.whole && of.added.is_empty());
            Some((name.as_str(), value?))
        });
        values.collect()
    }

    fn newest(&self) -> Moment {
        self.attributes.values().map(Attribute::newest).fold(self.whole, Moment::max)
    }

    /// Sets an attribute, or removes it.
    pub(crate) fn set(&mut self, name: String, value: Option<Value>, at: Moment) {
        self.attributes.insert(name, Attribute { set: at, value, added: BTreeMap::new() });
    }

    /// Adds to a number under an id. Under one id it counts once.
    ///
    /// # Errors
    /// There are too many additions already.
    pub(crate) fn add(&mut self, name: &str, id: Uuid, number: Number, at: Moment) -> Result<()> {
        let attribute = self.attributes.entry(name.to_owned()).or_default();
        let count = attribute.added.len();
        match attribute.added.entry(id) {
            Entry::Vacant(_) if count >= MAX_ADDITIONS => {
                let what = "were added to since it was set, and no more can be told apart";
                Err(ApiError::invalid(format!("{name}: {count} numbers {what}; SET it")))
            }
            Entry::Vacant(vacant) => {
                vacant.insert((at, number));
                Ok(())
            }
            Entry::Occupied(_) => Ok(()),
        }
    }
}

/// How items are stored, and merged. One that is unchanged since `PutItem` has one moment for all
/// attributes: `[moment, attributes]`.
pub(crate) struct Items;

impl Resolver for Items {
    type Value = Item;

    fn decode(&self, bytes: &[u8]) -> std::result::Result<Item, String> {
        let item = if bytes.starts_with(b"[") {
            serde_json::from_slice(bytes).map(|(whole, attributes)| Item::new(attributes, whole))
        } else {
            serde_json::from_slice(bytes)
        };
        item.map_err(|error| format!("it is no item: {error}"))
    }

    fn encode(&self, item: &Item) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        let written = match item.unchanged() {
            Some(values) => serde_json::to_writer(&mut bytes, &(item.whole, values)),
            None => serde_json::to_writer(&mut bytes, item),
        };
        written.expect("all keys of an item's maps are texts");
        bytes
    }

    fn merge(&self, left: Item, right: Item) -> Item {
        let whole = left.whole.max(right.whole);
        let mut attributes = left.attributes;
        for (name, attribute) in right.attributes {
            let merged = match attributes.remove(&name) {
                Some(other) => other.merge(attribute),
                None => attribute,
            };
            attributes.insert(name, merged);
        }
        // An addition that is later than the whole item counts, though its number was replaced.
        for attribute in attributes.values_mut().filter(|attribute| attribute.set < whole) {
            attribute.value = None;
            attribute.added.retain(|_, (moment, _)| *moment > whole);
        }
        attributes.retain(|_, attribute| attribute.set >= whole || !attribute.added.is_empty());
        Item { whole, attributes }
    }
}

/// Encodes an item, if it is not too large.
pub(crate) fn encode(item: &Item) -> Result<Vec<u8>> {
    let bytes = Items.encode(item);
    if bytes.len() > MAX_BYTES {
        return Err(ApiError::invalid("Item size has exceeded the maximum allowed size"));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn number(number: i32) -> Number {
        number.to_string().parse().expect("a number")
    }

    fn text(text: &str) -> Value {
        Value::S(text.to_owned())
    }

    fn first() -> Item {
        let attributes = [("colour", text("red")), ("stock", Value::N(number(5)))];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value));
        Item::default().replaced(attributes.into())
    }

    /// Two changes of one item at once, merged both ways.
    fn at_once(left: impl FnOnce(&mut Item), right: impl FnOnce(&mut Item)) -> Attributes {
        let mut one = first();
        let mut other = one.clone();
        left(&mut one);
        right(&mut other);
        let merged = Items.merge(one.clone(), other.clone());
        assert_eq!(merged, Items.merge(other, one), "in any order");
        assert_eq!(Items.merge(merged.clone(), merged.clone()), merged, "and any number of times");
        merged.attributes()
    }

    fn set(item: &mut Item, name: &str, value: Option<Value>) {
        let at = item.next_moment();
        item.set(name.to_owned(), value, at);
    }

    fn add(item: &mut Item, id: u128, count: i32) {
        let at = item.next_moment();
        item.add("stock", Uuid::from_u128(id), number(count), at).expect("there is room");
    }

    #[test]
    fn two_clients_that_set_two_attributes_at_once_both_win() {
        let merged = at_once(
            |item| set(item, "colour", Some(text("blue"))),
            |item| set(item, "size", Some(text("L"))),
        );
        assert_eq!(merged["colour"], text("blue"));
        assert_eq!(merged["size"], text("L"));
        let merged = at_once(|item| set(item, "colour", None), |item| add(item, 1, 2));
        assert!(!merged.contains_key("colour"), "it was removed");
        assert_eq!(merged["stock"], Value::N(number(7)));
    }

    #[test]
    fn an_item_is_read_as_it_was_stored_and_an_unchanged_one_is_short() {
        let mut added = first();
        let mut removed = first();
        let mut changed = first();
        add(&mut added, 1, 2);
        set(&mut removed, "colour", None);
        set(&mut changed, "colour", Some(text("red")));
        for item in [first(), added, removed, changed, Item::default()] {
            let long = serde_json::to_vec(&item).expect("it is JSON");
            assert_eq!(Items.decode(&long).as_ref(), Ok(&item));
            assert_eq!(Items.decode(&Items.encode(&item)), Ok(item));
        }
        let item = Item::new([("a".to_owned(), text("b"))].into(), Moment(1, 2));
        assert_eq!(Items.encode(&item), br#"[[1,2],{"a":{"S":"b"}}]"#);
    }

    #[test]
    fn all_additions_count_and_each_once() {
        let merged = at_once(
            |item| {
                add(item, 1, 2);
                add(item, 1, 2);
            },
            |item| {
                add(item, 1, 2);
                add(item, 2, -4);
            },
        );
        assert_eq!(merged["stock"], Value::N(number(3)));
    }

    #[test]
    fn two_additions_to_an_item_that_has_expired_both_count() {
        let anew = |id| {
            move |item: &mut Item| {
                *item = item.expired();
                add(item, id, 2);
            }
        };
        assert_eq!(at_once(anew(1), anew(2))["stock"], Value::N(number(4)));
    }

    #[test]
    fn what_is_later_than_a_whole_item_counts_and_what_is_older_is_gone() {
        let replace = |item: &mut Item| *item = item.replaced([("a".to_owned(), text("b"))].into());
        let merged = at_once(replace, |item| set(item, "colour", Some(text("blue"))));
        assert_eq!(merged.keys().collect::<Vec<_>>(), ["a", "colour"]);
        let merged = at_once(|item| set(item, "colour", Some(text("blue"))), replace);
        assert_eq!(merged.keys().collect::<Vec<_>>(), ["a"]);
    }
}
