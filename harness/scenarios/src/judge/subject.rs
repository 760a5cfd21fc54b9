//! Failure subjects: which entry to trace for a failure, and until when.

use cartwheel_campaign::{cluster_api::cart::parse_add_id, workload::Workload};
use cartwheel_checker::{Event, EventType, Value, cart::CartValue, cas_register::Violation};
use cartwheel_protocol::key::RecordKey;
use cartwheel_simulator::Subject;

use crate::{Scenario, simulated_cluster::key_of};

/// Traces a whole cart. The entry id 0 matches nothing, so only the key's steps are recorded.
pub(crate) fn of_cart(scenario: &Scenario, cart: &str) -> Subject {
    let key = key_of(scenario.clients.workload.bucket(), cart, scenario.cluster.uses_other);
    let partition = scenario.settings(None).partitions.of(&key);
    Subject { key: RecordKey { partition, key }, entry: 0, until_us: u64::MAX }
}

/// Traces a register until the non-linearizable operation has completed.
pub(crate) fn of_register(scenario: &Scenario, violation: &Violation) -> Option<Subject> {
    let Value::Int(key) = violation.key else { return None };
    let until_us = violation.operation.completed?.time_ns as u64 / 1_000;
    Some(Subject { until_us, ..of_cart(scenario, &Workload::register_name(key)) })
}

/// Traces the addition with this `add_id`.
pub(crate) fn of_addition(scenario: &Scenario, events: &[Event], add_id: &str) -> Option<Subject> {
    let cart = events.iter().find_map(|event| added(event).filter(|(_, id)| id == add_id))?.0;
    let entry = parse_add_id(add_id).ok()?.0;
    Some(Subject { entry, ..of_cart(scenario, &cart) })
}

/// Traces an addition until the first strict read that misses it after its acknowledgement. Later
/// reads would only add noise.
pub(crate) fn of_stale_read(
    scenario: &Scenario,
    events: &[Event],
    add_id: &str,
) -> Option<Subject> {
    let subject = of_addition(scenario, events, add_id)?;
    let mut rest = events.iter().filter(|event| event.event_type == EventType::Ok);
    let (cart, _) = rest.find_map(|event| added(event).filter(|(_, id)| id == add_id))?;
    let misses = |event: &&Event| {
        let Ok(CartValue::Read { cart: read, items: Some(items) }) = CartValue::from_event(event)
        else {
            return false;
        };
        event.strict && read == cart && items.iter().all(|item| item.add_id != add_id)
    };
    let until_us = rest.find(misses).map_or(u64::MAX, |event| event.time as u64 / 1_000);
    Some(Subject { until_us, ..subject })
}

/// Traces an addition until its client is told that it failed.
pub(crate) fn of_refusal(scenario: &Scenario, events: &[Event], add_id: &str) -> Option<Subject> {
    let mut failed = events.iter().filter(|event| event.event_type == EventType::Fail);
    let refusal = failed.find(|event| added(event).is_some_and(|(_, id)| id == add_id))?;
    Some(Subject {
        until_us: refusal.time as u64 / 1_000,
        ..of_addition(scenario, events, add_id)?
    })
}

/// Returns the cart and the `add_id` of an event that adds an item.
fn added(event: &Event) -> Option<(String, String)> {
    match CartValue::from_event(event).ok()? {
        CartValue::Add { cart, item } | CartValue::Change { cart, add: Some(item), .. } => {
            Some((cart, item.add_id))
        }
        CartValue::Change { add: None, .. } | CartValue::Cancel { .. } | CartValue::Read { .. } => {
            None
        }
    }
}
