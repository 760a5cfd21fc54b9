//! A read may miss its session's changes exactly from the documented limits of a token on.

use cartwheel_checker::{
    Event, EventType,
    cart::{self, CartValue, Item, Shown},
};

/// Session 0 adds `a`, and then `session` makes the `later` changes. Returns whether a read of
/// session 0 may then show an empty cart, as far as `a` is concerned.
fn may_miss(session: u64, later: Vec<CartValue>, is_truncated: bool) -> bool {
    let event = |event_type, session, value| Event {
        session: Some(session),
        ..Event::cart(event_type, session, value)
    };
    let mut events = Vec::new();
    let later = later.into_iter().map(|change| (session, change));
    for (session, change) in [(0, add("a", 4))].into_iter().chain(later) {
        events.push(event(EventType::Invoke, session, change.clone()));
        events.push(event(EventType::Ok, session, change));
    }
    let read = |items| CartValue::Read { cart: "c".into(), items };
    let shown = Some(Box::new(Shown { is_truncated, ..Shown::default() }));
    events.push(event(EventType::Invoke, 0, read(None)));
    events.push(Event { shown, ..event(EventType::Ok, 0, read(Some(Vec::new()))) });
    let results = cart::check(&events);
    assert_eq!(results.shown.session_read_count, 1, "{:?}", results.error);
    !results.unseen.contains(&"a".to_owned())
}

fn add(add_id: &str, sku_bytes: usize) -> CartValue {
    CartValue::Add { cart: "c".into(), item: Item::new(add_id, "s".repeat(sku_bytes), 1) }
}

fn additions(count: usize, sku_bytes: usize) -> Vec<CartValue> {
    (0..count).map(|number| add(&format!("b{number}"), sku_bytes)).collect()
}

fn removal(prefix: &str, count: usize) -> Vec<CartValue> {
    let add_ids = (0..count).map(|number| format!("{prefix}{number}")).collect();
    vec![CartValue::Cancel { cart: "c".into(), add_ids }]
}

#[test]
fn a_truncated_token_still_holds_10_changes_of_100_bytes() {
    assert!(!may_miss(0, additions(9, 100), true));
    assert!(may_miss(0, additions(10, 1), true));
    assert!(!may_miss(0, additions(1, 900), true));
    assert!(may_miss(0, additions(1, 901), true));
    assert!(!may_miss(0, removal("b", 56), true));
    assert!(may_miss(0, removal("b", 57), true));
}

#[test]
fn truncation_excuses_nothing_unless_the_read_reports_it() {
    assert!(!may_miss(0, additions(200, 100), false));
}

#[test]
fn changes_of_other_sessions_do_not_fill_a_token() {
    assert!(!may_miss(1, additions(200, 100), true));
}

#[test]
fn newer_removals_of_other_sessions_excuse_nothing() {
    assert!(!may_miss(1, removal("b", 2_048), false));
}
