//! The history as reports need it: invocations paired with their completions, and counts of the
//! operations that each property was checked on.

use std::{collections::BTreeMap, path::Path};

use cartwheel_campaign::driver::Totals;
use cartwheel_checker::{
    Event, EventType, Process, ReadError, Value,
    cart::{CartValue, Item, START_WAIT, STOP_WAIT},
    cas_register::CONDITION_FAILED,
    read_events,
    writable::{self, ClientKind},
};

use super::{
    aggregates::{Columns, Latencies},
    staleness::Staleness,
};

/// Nemesis events that are not faults.
const NOT_FAULTS: [&str; 6] =
    ["heal", "quiet", "waits-for", START_WAIT, STOP_WAIT, writable::STALL];

/// What was read from a history file.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The operations that were kept, in the order of their invocations.
    pub(super) operations: Vec<Operation>,
    /// Successful reads.
    pub(super) reads: u64,
    /// Acknowledged writes that removed something.
    pub(super) removals: u64,
    strict_writes: u64,
    strict_reads: u64,
    /// The time of the first invocation.
    pub(super) began_ns: Option<i64>,
    /// The latencies of successful operations without the final reads: of all, of cart reads and
    /// of cart writes.
    pub(super) latencies: Latencies,
    pub(super) read_latencies: Latencies,
    pub(super) write_latencies: Latencies,
    /// The operations before the final reads, by time.
    pub(super) columns: Columns,
    pub(super) staleness: Staleness,
    /// The completed cart writes before the final phase, by kind of client.
    pub(super) writes: BTreeMap<ClientKind, Writes>,
    /// The completed operations of clients that use the HTTP API.
    pub(super) over_http: Writes,
    /// The number of nemesis events, by name.
    nemesis: BTreeMap<String, u64>,
}

/// Counts of writes, or of all operations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Writes {
    pub(super) attempted: u64,
    pub(super) ok: u64,
}

/// One operation of a client.
#[derive(Debug)]
pub(super) struct Operation {
    /// The client's process number.
    pub(super) client: u64,
    kind: ClientKind,
    is_http: bool,
    pub(super) invoked: Moment,
    pub(super) completed: Moment,
    /// `Info` if it never completed. A failed condition is an answer, and counts as `Ok`.
    pub(super) outcome: EventType,
    /// The arguments, or the result of a successful read; `None` if it is no cart operation.
    value: Option<CartValue>,
    pub(super) node: Option<String>,
    pub(super) is_strict: bool,
    pub(super) is_final: bool,
    pub(super) is_local: bool,
    /// Whether a read said that it was degraded; `None` if the history does not record that.
    pub(super) is_degraded: Option<bool>,
}

/// The position of an event in the history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) index: u64,
    /// Negative if the history has no times.
    pub(super) time_ns: i64,
}

impl History {
    /// Reads a history. It counts all operations, and keeps only those that `keep` selects.
    pub(super) fn read(path: &Path, keep: impl Fn(&Operation) -> bool) -> anyhow::Result<Self> {
        let mut failed = None;
        let events = read_events(path)?.map_while(|event| event.map_err(|e| failed = Some(e)).ok());
        let history = Self::new(events, keep);
        // The checker has judged the whole events of a truncated history, and reports the rest.
        let failed = failed.filter(|error| !matches!(error, ReadError::Truncated { .. }));
        failed.map_or(Ok(history), |error| Err(error.into()))
    }

    /// Does the same as [`History::read`] for events from any source.
    pub(super) fn new(
        events: impl IntoIterator<Item = Event>,
        keep: impl Fn(&Operation) -> bool,
    ) -> Self {
        let mut history = Self::default();
        let mut open = BTreeMap::new();
        for event in events {
            let Process::Client(client) = event.process else {
                if event.process != Process::harness() {
                    *history.nemesis.entry(event.f).or_default() += 1;
                }
                continue;
            };
            if event.event_type == EventType::Invoke {
                history.began_ns.get_or_insert(event.time);
                open.insert(client, Operation::invoke(client, event));
            } else if let Some(mut operation) = open.remove(&client) {
                operation.complete(event);
                history.count(&operation);
                history.staleness.observe(&operation, open.values());
                history.operations.extend(Some(operation).filter(&keep));
            }
        }
        history.operations.extend(open.into_values().filter(keep));
        history.operations.sort_by_key(|operation| operation.invoked.index);
        history
    }

    fn count(&mut self, operation: &Operation) {
        if operation.value.is_some() && !operation.is_read() && !operation.is_final {
            let writes = self.writes.entry(operation.kind).or_default();
            writes.attempted += 1;
            writes.ok += u64::from(operation.is_ok());
        }
        self.over_http.attempted += u64::from(operation.is_http);
        self.over_http.ok += u64::from(operation.is_http && operation.is_ok());
        if !operation.is_final {
            self.time(operation);
        }
        if !operation.is_ok() {
            return;
        }
        if !operation.is_read() {
            self.removals += u64::from(!operation.removed().is_empty());
            self.strict_writes += u64::from(operation.is_strict && operation.added().is_some());
            return;
        }
        self.reads += 1;
        self.strict_reads += u64::from(operation.is_strict && !operation.is_final);
    }

    fn time(&mut self, operation: &Operation) {
        let latency_ms = operation.latency_ms().filter(|_| operation.is_ok());
        self.columns.record(operation.completed.time_ns, operation.outcome, latency_ms);
        let Some(ms) = latency_ms else { return };
        self.latencies.record(ms);
        if operation.is_read() {
            self.read_latencies.record(ms);
        } else if operation.value.is_some() {
            self.write_latencies.record(ms);
        }
    }

    /// The strict reads under load that could have been stale. They only have to return strict
    /// writes.
    pub(super) fn strict_reads(&self) -> u64 {
        if self.strict_writes > 0 { self.strict_reads } else { 0 }
    }

    /// Returns the writes behind the headline figure of availability, and a noun for one: the cart
    /// writes of sloppy clients that may fail over or, if there are none, all of `totals`.
    pub(super) fn headline_writes(&self, totals: &Totals) -> (Writes, &'static str) {
        match self.writes.get(&ClientKind::Failover) {
            Some(writes) if self.writes.contains_key(&ClientKind::Strict) => {
                (*writes, "sloppy write")
            }
            Some(writes) => (*writes, "write"),
            None => (Writes { attempted: totals.writes, ok: totals.ok_writes }, "write"),
        }
    }

    /// A quantile of the latency of successful operations.
    pub(super) fn latency_ms(&self, share: f64) -> Option<f64> {
        self.latencies.quantile_ms(share)
    }

    /// Counts the nemesis's operations, without those that only end a fault. As in Jepsen, each is
    /// recorded twice: before and after it takes effect.
    pub(super) fn nemesis_operations(&self) -> BTreeMap<&str, u64> {
        let is_end = |f: &str| self.nemesis.keys().any(|begin| writable::is_known_fault(begin, f));
        let operations = self.nemesis.iter().map(|(f, events)| (f.as_str(), events.div_ceil(2)));
        operations.filter(|(f, _)| !NOT_FAULTS.contains(f) && !is_end(f)).collect()
    }
}

impl Operation {
    fn invoke(client: u64, event: Event) -> Self {
        let invoked = Moment { index: event.index, time_ns: event.time };
        Self {
            client,
            kind: ClientKind::of(&event),
            is_http: writable::is_http(&event),
            invoked,
            completed: invoked,
            outcome: EventType::Info,
            value: CartValue::from_event(&event).ok(),
            node: event.node,
            is_strict: event.strict,
            is_final: event.final_read,
            is_local: event.local,
            is_degraded: None,
        }
    }

    fn complete(&mut self, event: Event) {
        self.completed = Moment { index: event.index, time_ns: event.time };
        let is_answer = event.event_type == EventType::Fail
            && event.error.as_ref().and_then(Value::name) == Some(CONDITION_FAILED);
        self.outcome = if is_answer { EventType::Ok } else { event.event_type };
        self.is_strict |= event.strict;
        self.is_final |= event.final_read;
        self.is_local |= event.local;
        self.is_degraded = event.shown.as_ref().map(|shown| shown.is_degraded);
        if self.is_read()
            && let Ok(result) = CartValue::from_event(&event)
        {
            self.value = Some(result);
        }
        self.node = event.node.or(self.node.take());
    }

    /// The key of its cart; empty if it is no cart operation.
    pub(super) fn cart(&self) -> &str {
        self.value.as_ref().map_or("", CartValue::cart)
    }

    pub(super) fn is_ok(&self) -> bool {
        self.outcome == EventType::Ok
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(self.value, Some(CartValue::Read { .. }))
    }

    /// Whether the event with this index is its invocation or its completion.
    pub(super) fn has_event(&self, index: Option<u64>) -> bool {
        index == Some(self.invoked.index) || index == Some(self.completed.index)
    }

    pub(super) fn latency_ms(&self) -> Option<f64> {
        let has_times = self.invoked.time_ns >= 0 && self.completed.time_ns >= 0;
        has_times.then(|| (self.completed.time_ns - self.invoked.time_ns) as f64 / 1e6)
    }

    /// The item that it adds.
    pub(super) fn added(&self) -> Option<&Item> {
        match self.value.as_ref()? {
            CartValue::Add { item, .. } => Some(item),
            CartValue::Change { add, .. } => add.as_ref(),
            CartValue::Cancel { .. } | CartValue::Read { .. } => None,
        }
    }

    /// The ids of the additions that it removes.
    pub(super) fn removed(&self) -> &[String] {
        match &self.value {
            Some(
                CartValue::Cancel { add_ids: ids, .. } | CartValue::Change { cancel: ids, .. },
            ) => ids,
            Some(CartValue::Add { .. } | CartValue::Read { .. }) | None => &[],
        }
    }

    /// The items that it read.
    pub(super) fn returned(&self) -> &[Item] {
        let Some(CartValue::Read { items: Some(items), .. }) = &self.value else { return &[] };
        items
    }
}
