//! The argument of a cart operation or the result of a read, parsed from JSON without copying
//! strings.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize,
    de::{Deserializer, Error, MapAccess, Visitor, value::MapAccessDeserializer},
};

use crate::{
    format::{
        draft::{Draft, Subject},
        json::{EventValue, Text},
    },
    history::{
        EventType, Process, Value,
        cart::{self, CartOperation, CartValue},
    },
};

/// The error for a successful read without a result.
const MISSING_ITEMS: &str = "a successful read has no list of items";

/// The cart and the additions that an operation refers to.
#[derive(Debug)]
pub(crate) struct Argument<'a> {
    pub(crate) cart: Text<'a>,
    /// The additions that a write attempts or a read returns.
    pub(crate) items: Vec<Object<Item<'a>>>,
    /// The add_ids of additions that are cancelled.
    pub(crate) cancel: Vec<Text<'a>>,
}

/// One addition: a [`cart::Item`] with borrowed strings.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Item<'a> {
    #[serde(borrow)]
    pub(crate) add_id: Text<'a>,
    #[serde(borrow)]
    pub(crate) sku: Text<'a>,
    #[serde(borrow)]
    pub(crate) attributes: Option<Text<'a>>,
    pub(crate) quantity: u32,
    #[serde(default, rename = "setting")]
    pub(crate) is_setting: bool,
}

/// The value of a `change`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Change<'a> {
    #[serde(borrow)]
    cancel: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    add: Option<Object<Item<'a>>>,
}

impl<'a> Argument<'a> {
    /// Extracts the argument from a typed value; `None` if the checker does not need it.
    ///
    /// # Errors
    /// Fails if the event is not a well-formed cart operation.
    pub(crate) fn of_typed(
        event: Subject<'_>,
        value: &'a CartValue,
    ) -> Result<Option<Self>, String> {
        if operation_with_value(event)?.is_none() {
            return Ok(None);
        }
        let (items, cancel): (&[_], &[_]) = match value {
            CartValue::Add { item, .. } => (std::slice::from_ref(item), &[]),
            CartValue::Cancel { add_ids, .. } => (&[], add_ids),
            CartValue::Change { cancel, add, .. } => (add.as_slice(), cancel),
            CartValue::Read { items, .. } => (returned(event, items.as_deref())?, &[]),
        };
        let text = |text: &'a String| Text(text.into());
        let item = |item: &'a cart::Item| {
            Object(Item {
                add_id: text(&item.add_id),
                sku: text(&item.sku),
                attributes: item.attributes.as_ref().map(text),
                quantity: item.quantity,
                is_setting: item.is_setting,
            })
        };
        let items = items.iter().map(item).collect();
        let cancel = cancel.iter().map(text).collect();
        Ok(Some(Self { cart: Text(value.cart().into()), items, cancel }))
    }

    /// Extracts the argument from an untyped value; `None` if the checker does not need it.
    ///
    /// # Errors
    /// Fails if the event is not a well-formed cart operation.
    pub(crate) fn of(event: Subject<'_>, value: &Value) -> Result<Option<Self>, String> {
        let Some(operation) = operation_with_value(event)? else { return Ok(None) };
        let value = match CartValue::new(operation, value) {
            Ok(value) => value,
            // The completion of a write need not repeat its value.
            Err(_) if event.event_type == EventType::Ok && operation != CartOperation::Read => {
                return Ok(None);
            }
            Err(reason) => return Err(reason),
        };
        let (cart, items, cancel) = match value {
            CartValue::Add { cart, item } => (cart, vec![item], Vec::new()),
            CartValue::Cancel { cart, add_ids } => (cart, Vec::new(), add_ids),
            CartValue::Change { cart, cancel, add } => (cart, add.into_iter().collect(), cancel),
            CartValue::Read { cart, items } => (cart, returned(event, items)?, Vec::new()),
        };
        let items = items.into_iter().map(|item| Object(item.into())).collect();
        let cancel = cancel.into_iter().map(Text::from).collect();
        Ok(Some(Self { cart: cart.into(), items, cancel }))
    }
}

/// Returns the items of a successful read, and no items for any other event type.
fn returned<T: Default>(event: Subject<'_>, items: Option<T>) -> Result<T, String> {
    match event.event_type {
        EventType::Ok => items.ok_or_else(|| MISSING_ITEMS.to_owned()),
        EventType::Invoke | EventType::Fail | EventType::Info => Ok(T::default()),
    }
}

/// Returns the event's operation if the checker needs its value. Nemesis events yield `None`.
fn operation_with_value(event: Subject<'_>) -> Result<Option<CartOperation>, String> {
    let Process::Client(_) = event.process else { return Ok(None) };
    let operation = CartOperation::from_name(event.f)?;
    Ok(is_needed(event.event_type, operation).then_some(operation))
}

/// Returns whether the checker needs an event's value. That of an acknowledged addition is only
/// compared with its invocation.
fn is_needed(event_type: EventType, operation: CartOperation) -> bool {
    match event_type {
        EventType::Invoke => true,
        EventType::Ok => operation != CartOperation::Cancel,
        EventType::Fail | EventType::Info => false,
    }
}

impl From<cart::Item> for Item<'_> {
    fn from(cart::Item { add_id, sku, attributes, quantity, is_setting }: cart::Item) -> Self {
        let attributes = attributes.map(Text::from);
        Self { add_id: add_id.into(), sku: sku.into(), attributes, quantity, is_setting }
    }
}

impl<'de> EventValue<'de> for Option<Argument<'de>> {
    fn read<D: Deserializer<'de>>(event: &Draft<'_>, json: D) -> Result<Self, D::Error> {
        let event = event.subject().map_err(D::Error::custom)?;
        let Process::Client(_) = event.process else {
            return Value::deserialize(json).map(|_| None);
        };
        let operation = CartOperation::from_name(event.f).map_err(D::Error::custom)?;
        let (cart, items, cancel) = match operation {
            CartOperation::Add => {
                let (cart, item) = Deserialize::deserialize(json)?;
                (cart, vec![item], Vec::new())
            }
            CartOperation::Cancel => {
                let (cart, cancel) = Deserialize::deserialize(json)?;
                (cart, Vec::new(), cancel)
            }
            CartOperation::Change => {
                let (cart, Object(Change { cancel, add })) = Deserialize::deserialize(json)?;
                (cart, add.into_iter().collect(), cancel.unwrap_or_default())
            }
            CartOperation::Read => {
                let (cart, items) = Deserialize::deserialize(json)?;
                (cart, returned(event, items).map_err(D::Error::custom)?, Vec::new())
            }
        };
        Ok(is_needed(event.event_type, operation).then_some(Argument { cart, items, cancel }))
    }

    fn convert(event: &Draft<'_>, value: Value) -> Result<Self, String> {
        Argument::of(event.subject()?, &value)
    }
}

/// Deserializes `T` from a JSON object only. By default serde also accepts an array of fields.
#[derive(Debug)]
pub(crate) struct Object<T>(pub(crate) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
        json.deserialize_map(ObjectVisitor(PhantomData))
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = Object<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map)).map(Object)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, sample::Index};

    use super::Argument;
    use crate::{
        format::json,
        history::{
            Event, EventType, Value,
            cart::{CartValue, Item},
        },
    };

    fn text() -> impl Strategy<Value = String> {
        prop_oneof![4 => "[a-z0-9-]{0,9}", 1 => any::<String>()]
    }

    fn value() -> impl Strategy<Value = CartValue> {
        let item = || {
            (text(), text(), prop::option::of(text()), any::<u32>(), any::<bool>()).prop_map(
                |(add_id, sku, attributes, quantity, is_setting)| Item {
                    add_id,
                    sku,
                    attributes,
                    quantity,
                    is_setting,
                },
            )
        };
        let ids = || prop::collection::vec(text(), 0..4);
        let items = prop::option::of(prop::collection::vec(item(), 0..4));
        prop_oneof![
            (text(), item()).prop_map(|(cart, item)| CartValue::Add { cart, item }),
            (text(), ids()).prop_map(|(cart, add_ids)| CartValue::Cancel { cart, add_ids }),
            (text(), ids(), prop::option::of(item()))
                .prop_map(|(cart, cancel, add)| CartValue::Change { cart, cancel, add }),
            (text(), items).prop_map(|(cart, items)| CartValue::Read { cart, items }),
        ]
    }

    fn line() -> impl Strategy<Value = String> {
        let event_type = prop_oneof![Just(EventType::Invoke), Just(EventType::Ok)];
        (event_type, value(), prop::option::of(text())).prop_map(|(event_type, value, node)| {
            let mut event = Event::cart(event_type, 1, value).at(7, 9);
            event.node = node;
            serde_json::to_string(&event).expect("JSON")
        })
    }

    /// A mutation that replaces a substring of a line.
    #[derive(Clone, Debug)]
    struct Edit {
        at: Index,
        removed: usize,
        inserted: String,
    }

    fn edit() -> impl Strategy<Value = Edit> {
        let tokens = ["\"", "\\", "{", "}", "[", "]", ",", ":", "0", "-1", "1.5", "null", " ", "é"];
        let keys = [r#""value":"#, r#""f":"read","#, r#""add_id":"#, r#""sku":"s","#, r#""add":"#];
        let inserted = prop::sample::select([&tokens[..], &keys[..]].concat());
        (any::<Index>(), 0_usize..12, inserted.prop_map(str::to_owned))
            .prop_map(|(at, removed, inserted)| Edit { at, removed, inserted })
    }

    fn apply(line: &str, edit: &Edit) -> String {
        let chars: Vec<char> = line.chars().collect();
        let at = edit.at.index(chars.len() + 1);
        let end = chars.len().min(at + edit.removed);
        let before = chars[..at].iter();
        let after = chars[end..].iter();
        before.copied().chain(edit.inserted.chars()).chain(after.copied()).collect()
    }

    /// Parses a line with the typed and with the untyped parser, and returns both results.
    fn parsed(line: &str) -> [Option<String>; 2] {
        let argument = json::parse::<Option<Argument<'_>>>(line.as_bytes(), 0)
            .and_then(|(event, argument)| event.subject().map(|_| argument));
        let any = json::parse::<Value>(line.as_bytes(), 0)
            .and_then(|(event, value)| Argument::of(event.subject()?, &value));
        [argument, any].map(|meaning| meaning.ok().map(|argument| format!("{argument:?}")))
    }

    #[test]
    fn typed_parser_rejects_what_the_untyped_parser_rejects() {
        let item = r#""add_id":"a","sku":"s","quantity":1"#;
        let lines = [
            r#""type":"ok","f":"cancel","value":["c",["a"]],"f":"read""#.to_owned(),
            format!(r#""type":"fail","f":"add","value":["c",{{{item}}}],"type":"invoke""#),
            format!(r#""type":"ok","f":"add","value":["c",{{{item},"sku":"t"}}]"#),
            format!(r#""type":"invoke","f":"add","value":["c",{{{item},"x":1,"x":2}}]"#),
            r#""type":"invoke","f":"change","value":["c",{"x":1e999}]"#.to_owned(),
            r#""type":"invoke","f":"change","value":["c",["a"]]"#.to_owned(),
            r#""type":"info","f":"cancel","value":["c",["\udc00"]]"#.to_owned(),
        ];
        for line in lines {
            assert_eq!(parsed(&format!(r#"{{"process":1,{line}}}"#)), [None, None], "{line}");
        }
    }

    #[test]
    fn unrelated_keys_are_ignored() {
        let add = |more: &str| {
            let item = format!(r#"{{"add_id":"a","sku":"s","quantity":1{more}}}"#);
            parsed(&format!(r#"{{"process":1,"type":"invoke","f":"add","value":["c",{item}]}}"#))
        };
        assert!(add("")[0].is_some());
        assert_eq!(add(r#","price":3"#), add(""));
    }

    #[test]
    fn nemesis_events_are_ignored_in_any_key_order() {
        let line = r#"{"value":[1],"process":"nemesis","type":"info","f":"kill"}"#;
        assert_eq!(parsed(line), ["None"; 2].map(|nothing| Some(nothing.to_owned())));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn typed_and_untyped_parsers_agree_on_corrupt_lines(
            line in line(),
            edits in prop::collection::vec(edit(), 0..3),
        ) {
            let line = edits.iter().fold(line, |line, edit| apply(&line, edit));
            let [argument, any] = parsed(&line);
            prop_assert_eq!(argument, any, "{}", line);
        }
    }
}
