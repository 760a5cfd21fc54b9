//! Monitors on a history: the adapter from its events, for campaigns, `check` and the simulator.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet},
};

use cartwheel_checker::{
    Event, EventType, Process, Verdict, cart::CartValue, writable::may_lose_disk,
};
use cartwheel_monitors::{Finding, Guarantee, Id, Outcome, Request, Watcher};
use serde::{Serialize, Serializer};

use crate::words::counted;

/// What the monitor of one guarantee found in a history.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Monitored {
    /// The guarantee.
    #[serde(serialize_with = "name")]
    pub guarantee: Guarantee,
    /// The number of requests that exercised it and met it, besides the final reads.
    pub checked_count: u64,
    /// The number of carts that the monitor stopped judging after a lost disk.
    pub stopped_count: u64,
    /// The first violation in each cart, in the order of the history.
    pub violations: Vec<MonitorViolation>,
}

/// A request that violated a guarantee.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct MonitorViolation {
    /// The request's cart.
    pub cart: String,
    /// The addition that the monitor named.
    pub add_id: String,
    /// The index of the request's completion.
    pub index: u64,
    /// The time of that event.
    pub time_ns: i64,
    /// The monitor's explanation.
    pub why: String,
    /// The request, and the reads without which the cart's writes would not violate the guarantee
    /// for this addition, each by the index of one of its events.
    #[serde(skip)]
    pub witnesses: Vec<u64>,
}

/// The events of a cart up to its violation, each with the invocation's index if it is a read's.
type Excerpt = Vec<(Option<u64>, Event)>;

impl Monitored {
    /// Runs a monitor. If it finds violations, it streams the events again for their witnesses.
    pub(super) fn new<I: Iterator<Item = Event>>(
        guarantee: Guarantee,
        events: impl Fn() -> I,
    ) -> Self {
        let mut found = Self::run(guarantee, events());
        if !found.violations.is_empty() {
            let excerpts = excerpts(&found.violations, events());
            for (violation, excerpt) in found.violations.iter_mut().zip(excerpts) {
                violation.witnesses = violation.find_witnesses(guarantee, &excerpt);
            }
        }
        found
    }

    /// Runs a monitor up to the first malformed invocation, which the workload's checker reports.
    fn run(guarantee: Guarantee, events: impl Iterator<Item = impl Borrow<Event>>) -> Self {
        let mut found =
            Self { guarantee, checked_count: 0, stopped_count: 0, violations: Vec::new() };
        let mut watcher = Watcher::new(guarantee);
        // The cart of each client's open request, and whether that is a final read.
        let mut open = BTreeMap::new();
        for event in events {
            let event: &Event = event.borrow();
            let Process::Client(client) = event.process else {
                if may_lose_disk(&event.f) {
                    watcher.lose_disk();
                } else if event.f == "quiet" && event.value.name() == Some("reached") {
                    watcher.converge();
                }
                continue;
            };
            if event.event_type == EventType::Invoke {
                let Ok(value) = CartValue::from_event(event) else { break };
                if !event.local {
                    watcher.invoke(value.cart(), request(client, event.strict, &value));
                    open.insert(client, (value.cart().to_owned(), event.final_read));
                }
                continue;
            }

            // Of the completions, only that of a successful read must have a value.
            let Some((cart, is_final)) = open.remove(&client) else { continue };
            let outcome = match (event.event_type, CartValue::from_event(event)) {
                (EventType::Ok, _) if event.f != "read" => Outcome::Written,
                (EventType::Ok, Ok(CartValue::Read { items: Some(items), .. })) if !event.local => {
                    Outcome::Read(items.iter().map(|item| Id::from(&*item.add_id)).collect())
                }
                (EventType::Fail, _) => Outcome::Failed,
                _ => Outcome::Unknown,
            };
            let is_degraded = matches!(outcome, Outcome::Read(_))
                && event.shown.as_ref().is_some_and(|shown| shown.is_degraded);
            match watcher.complete(client, &outcome, is_degraded) {
                Finding::Nothing => {}
                // Replicas that have converged would meet almost any guarantee.
                Finding::Holds => found.checked_count += u64::from(!is_final && !event.final_read),
                Finding::Violated { id, why } => found.violations.push(MonitorViolation {
                    cart,
                    add_id: id.to_string(),
                    index: event.index,
                    time_ns: event.time,
                    why,
                    witnesses: Vec::new(),
                }),
            }
        }
        found.stopped_count = watcher.stopped_count();
        found
    }

    /// Returns the clause that follows a monitor's verdict if it stopped judging any carts.
    pub fn stopped_clause(carts: u64) -> String {
        if carts == 0 {
            return String::new();
        }
        format!("; stopped judging {} after a lost disk", counted(carts, "cart"))
    }

    /// Returns the verdict, which is unknown if no request exercised the guarantee.
    pub fn verdict(&self) -> Verdict {
        if self.violations.is_empty() && self.checked_count == 0 {
            return Verdict::Unknown;
        }
        Verdict::from_bool(self.violations.is_empty())
    }
}

impl MonitorViolation {
    /// Drops reads, the earliest first and in ever smaller groups, while the violation remains.
    fn find_witnesses(&self, guarantee: Guarantee, excerpt: &Excerpt) -> Vec<u64> {
        let is_violated_by = |reads: &[u64]| {
            let is_kept =
                |read: &Option<u64>| read.is_none_or(|it| reads.binary_search(&it).is_ok());
            let events = excerpt.iter().filter(|(read, _)| is_kept(read)).map(|(_, event)| event);
            let found = Monitored::run(guarantee, events).violations;
            found.iter().any(|other| other.index == self.index && other.add_id == self.add_id)
        };

        let reads: BTreeSet<_> = excerpt.iter().filter_map(|(read, _)| *read).collect();
        let mut reads = Vec::from_iter(reads);
        let mut size = reads.len() + 1;
        while size > 1 {
            size = size.div_ceil(2);
            let mut at = 0;
            while at < reads.len() {
                let rest = [&reads[..at], &reads[reads.len().min(at + size)..]].concat();
                if is_violated_by(&rest) {
                    reads = rest;
                } else {
                    at += size;
                }
            }
        }
        reads.push(self.index);
        reads
    }
}

/// Returns the excerpt of each violation. All of them have the events of the nemesis.
fn excerpts(violations: &[MonitorViolation], events: impl Iterator<Item = Event>) -> Vec<Excerpt> {
    let mut excerpts = vec![Excerpt::new(); violations.len()];
    // The numbers of the violations that have not occurred yet, by cart.
    let mut pending: BTreeMap<_, _> = violations.iter().map(|it| &*it.cart).zip(0..).collect();
    let mut open = BTreeMap::new();
    for event in events {
        let Process::Client(client) = event.process else {
            if may_lose_disk(&event.f) || event.f == "quiet" {
                pending.values().for_each(|at: &usize| excerpts[*at].push((None, event.clone())));
            }
            continue;
        };
        let operation = if event.event_type == EventType::Invoke {
            let Ok(value) = CartValue::from_event(&event) else { break };
            let Some(&at) = pending.get(value.cart()) else { continue };
            let read = (event.f == "read").then_some(event.index);
            open.insert(client, (at, read));
            Some((at, read))
        } else {
            open.remove(&client)
        };
        let Some((at, read)) = operation else { continue };
        if event.index == violations[at].index {
            pending.remove(&*violations[at].cart);
        }
        excerpts[at].push((read, event));
    }
    excerpts
}

fn request(client: u64, is_strict: bool, value: &CartValue) -> Request {
    Request {
        client,
        is_read: matches!(value, CartValue::Read { .. }),
        is_strict,
        adds: value.added().iter().map(|item| Id::from(&*item.add_id)).collect(),
        removes: value.cancelled().iter().map(|add_id| Id::from(&**add_id)).collect(),
    }
}

fn name<S: Serializer>(guarantee: &Guarantee, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(guarantee.name())
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::{Value, cart::Item};

    use super::*;

    /// Returns the events of steps such as `+a` and `-a`, which write with an unknown outcome, and
    /// `?a` and `?`, which read strictly. Any other step is an event of the nemesis.
    fn events(steps: &str) -> Vec<Event> {
        let mut events = Vec::new();
        for step in steps.split(' ') {
            let cart = "cart".to_owned();
            let items = step[1..].chars().map(|id| Item::new(id, "milk", 1)).collect();
            let value = match step.split_at(1) {
                ("+", id) => CartValue::Add { cart, item: Item::new(id, "milk", 1) },
                ("-", id) => CartValue::Cancel { cart, add_ids: vec![id.into()] },
                ("?", _) => CartValue::Read { cart, items: Some(items) },
                _ => {
                    events.push(Event::nemesis(step, "reached"));
                    continue;
                }
            };
            let outcome = if step.starts_with('?') { EventType::Ok } else { EventType::Info };
            let event = |event_type| Event::cart(event_type, 0, value.clone()).with_strict(true);
            events.extend([event(EventType::Invoke), event(outcome)]);
        }
        events
    }

    fn verdict(events: Vec<Event>) -> Verdict {
        Monitored::run(Guarantee::monotonic_reads, events.iter()).verdict()
    }

    #[test]
    fn event_without_a_value_causes_no_false_alarm() {
        let mut failed_read = events("+a ?a ? ? ?a");
        failed_read[5].event_type = EventType::Fail;
        failed_read[5].value = Value::Nil;
        failed_read[6..8].iter_mut().for_each(|event| event.strict = false);
        assert_eq!(verdict(failed_read), Verdict::Valid);

        let mut malformed_removal = events("+a ?a -a ?");
        malformed_removal[4].value = Value::Nil;
        assert_eq!(verdict(malformed_removal), Verdict::Unknown);
    }

    #[test]
    fn only_a_removal_or_a_lost_disk_excuses_a_missing_item() {
        for (steps, expected) in [
            ("+a ? ?a", Verdict::Unknown),
            ("+a ?a -a ?", Verdict::Valid),
            ("+a ?a -a ? ?a", Verdict::Invalid),
            ("+a ?a -a ? +a ?a", Verdict::Invalid),
            ("+a ?a kill join ?", Verdict::Invalid),
            ("+a ?a ? wipe", Verdict::Invalid),
            ("+a ?a wipe quiet ?", Verdict::Unknown),
            ("wipe +a ?a ?", Verdict::Unknown),
            ("wipe quiet +a ?a ?", Verdict::Invalid),
        ] {
            assert_eq!(verdict(events(steps)), expected, "{steps}");
        }
    }
}
