//! Tests that witnesses prove their anomalies: a history that is cut down to them, the writes of
//! the item and the events of the harness has the same anomaly, whatever else is put back.

use std::collections::BTreeSet;

use cartwheel_campaign::history::read_events;
use cartwheel_environment::rng::Rng;

use super::*;
use crate::{
    story::{MONITOR, class_name},
    timeline::{Anchor, Finding, element_name},
};

const SEEDS: u64 = 60;
const IDS: [&str; 3] = ["1", "2", "3"];

/// Returns a history of overlapping operations, whose reads return random items.
fn random_history(rng: &mut Rng, is_set: bool) -> Vec<Event> {
    let mut events = Vec::new();
    let mut completions = Vec::new();
    let presence = rng.unit();
    for process in 0..30 {
        let is_final = process >= 22;
        let cart = "c".to_owned();
        let id = IDS[rng.below(3) as usize];
        let value = if !is_final && rng.chance(0.25) {
            CartValue::Add { cart, item: Item::new(id, id, 1) }
        } else if !is_final && !is_set && rng.chance(0.1) {
            CartValue::Cancel { cart, add_ids: vec![id.into()] }
        } else {
            let mut ids = Vec::from_iter(IDS.into_iter().filter(|_| rng.chance(presence)));
            ids.extend(rng.chance(0.02).then_some(id));
            let items = ids.into_iter().map(|id| Item::new(id, id, 1)).collect();
            CartValue::Read { cart, items: Some(items) }
        };

        let mut event = Event::cart(EventType::Invoke, process, value.clone());
        event.node = Some(format!("n{}", rng.below(2)));
        event.final_read = is_final;
        event.local = is_final && rng.chance(0.5);
        event.strict = !event.local && rng.chance(0.5);
        if is_set {
            let number = |id: &str| Value::Int(id.parse().expect("a number"));
            event.value = match value {
                CartValue::Read { items: Some(items), .. } => {
                    Vec::from_iter(items.iter().map(|item| number(&item.add_id))).into()
                }
                CartValue::Add { .. }
                | CartValue::Cancel { .. }
                | CartValue::Change { .. }
                | CartValue::Read { .. } => number(id),
            };
        }
        let outcomes = [EventType::Fail, EventType::Info];
        let event_type = *outcomes.get(rng.below(10) as usize).unwrap_or(&EventType::Ok);
        completions.push(Event { event_type, ..event.clone() });
        if event.f == "read" && !is_set {
            event.value = read_of(None);
        }
        events.push(event);

        rng.shuffle(&mut completions);
        events.extend(completions.drain(completions.len().min(rng.below(3) as usize)..));
    }
    events.append(&mut completions);
    events.into_iter().zip(0..).map(|(it, index)| it.at(index, index as i64 * 10_000_000)).collect()
}

fn read_of(items: Option<Vec<Item>>) -> Value {
    Event::cart(EventType::Ok, 0, CartValue::Read { cart: "c".into(), items }).value
}

fn is_write_of(event: &Event, item: &str) -> bool {
    match CartValue::from_event(event) {
        Ok(CartValue::Add { item: added, .. }) => added.add_id == item,
        Ok(CartValue::Cancel { add_ids, .. }) => add_ids.iter().any(|id| id == item),
        Ok(CartValue::Change { cancel, add, .. }) => {
            cancel.iter().chain(add.iter().map(|it| &it.add_id)).any(|id| id == item)
        }
        Ok(CartValue::Read { .. }) => false,
        Err(_) => event.f == "add" && element_name(&event.value) == item,
    }
}

/// Keeps the witnesses, the writes of the item, and each other operation with this `chance`.
fn cut(events: &[Event], finding: &Finding, chance: f64, rng: &mut Rng) -> Vec<Event> {
    let item = if let Anchor::Item(item) = &finding.anchor { item.as_str() } else { "" };
    let mut kept = BTreeSet::new();
    for (at, event) in events.iter().enumerate() {
        if !matches!(event.process, Process::Client(_)) {
            kept.insert(at);
        } else if event.event_type == EventType::Invoke {
            let end = (at + 1..events.len()).find(|end| events[*end].process == event.process);
            let operation = Vec::from_iter([at].into_iter().chain(end));
            let is_witness =
                operation.iter().any(|it| finding.witnesses.contains(&events[*it].index));
            if is_witness || is_write_of(event, item) || rng.chance(chance) {
                kept.extend(operation);
            }
        }
    }

    let mut events: Vec<_> = kept.into_iter().map(|at| events[at].clone()).collect();
    // A monitor stops at a cart's first violation, which an item without its removal would cause.
    for event in events.iter_mut().filter(|_| finding.class == MONITOR) {
        if let Ok(CartValue::Read { items: Some(mut items), .. }) = CartValue::from_event(event) {
            items.retain(|it| it.add_id == item);
            event.value = read_of(Some(items));
        }
    }
    events
}

/// Asserts that the witnesses prove each anomaly, and returns the classes of those.
fn prove(
    events: &[Event],
    checker: &Checker,
    require: &[Required],
    seed: u64,
) -> Vec<&'static str> {
    let check = |events: &[Event]| {
        let file = write_history(events);
        check_file(file.path(), Some(checker.clone()), require, |_| {}).expect("results")
    };
    let has = |events: &[Event], finding: &Finding| {
        let Checked { summary, results, .. } = check(events);
        // Reports list no stale read of an item that is also lost.
        let stale = results["stale-strict"].as_array().into_iter().flatten();
        let mut stale = stale.filter_map(|id| Some(Anchor::Item(id.as_str()?.to_owned())));
        let mut found = summary.diagnosis.findings.iter();
        found.any(|it| it.class == finding.class && it.anchor == finding.anchor)
            || (finding.class == class_name(cart::Class::Stale)
                && stale.any(|it| it == finding.anchor))
    };

    let mut rng = Rng::new(seed);
    let mut findings = check(events).summary.diagnosis.findings;
    // A wrong line can depend on every earlier operation of its session.
    findings.retain(|finding| finding.class != class_name(cart::Class::Misreported));
    for finding in &findings {
        for chance in [0.0, 0.3, 0.8] {
            let events = cut(events, finding, chance, &mut rng);
            assert!(has(&events, finding), "seed {seed}, {checker:?}: {finding:?}\n{events:?}");
        }
        let unproven = Finding::new(finding.class, finding.anchor.clone());
        assert!(!has(&cut(events, &unproven, 0.0, &mut rng), finding), "seed {seed}: {finding:?}");
    }
    findings.iter().map(|finding| finding.class).collect()
}

#[test]
fn witnesses_prove_the_anomalies_of_random_carts() {
    let monitor = ["strict reads are monotonic".parse().expect("a monitor")];
    let mut classes = BTreeSet::new();
    for seed in 0..SEEDS {
        let events = random_history(&mut Rng::new(seed), false);
        classes.extend(prove(&events, &Checker::Cart, &monitor, seed));
    }
    let all = ["came back", "diverged", "duplicate", "lost", "monitor", "phantom", "stale read"];
    assert_eq!(Vec::from_iter(classes), all);
}

#[test]
fn witnesses_prove_the_anomalies_of_random_sets() {
    let mut classes = BTreeSet::new();
    for (_, checker) in Checker::ALL.into_iter().filter(|(name, _)| name.starts_with("set")) {
        for seed in 0..SEEDS {
            classes.extend(prove(&random_history(&mut Rng::new(seed), true), &checker, &[], seed));
        }
    }
    assert_eq!(Vec::from_iter(classes), ["lost", "phantom", "stale read"]);
}

#[test]
fn witnesses_prove_the_anomalies_of_the_checkers_samples() {
    let mut classes = BTreeSet::new();
    for path in histories("", "jsonl") {
        if let Ok(events) = read_events(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
            classes.extend(prove(&events, &Checker::Cart, &[], 0));
        }
    }
    assert!(classes.contains("own change"), "{classes:?}");
}
