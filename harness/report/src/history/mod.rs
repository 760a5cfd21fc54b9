//! The history as reports need it: invocations paired with their completions, and counts of the
//! operations that each property was checked on.

pub(super) mod aggregates;
mod availability;
pub(super) mod faults;
mod monotonic;
pub(super) mod staleness;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use cartwheel_campaign::{
    executor::Setup,
    history::{origin, read_events},
};
use cartwheel_checker::{
    Event, EventType, Process, ReadError, Value,
    cart::{CartValue, Item, Shown, WriteGaps},
    cas_register::CONDITION_FAILED,
    writable::{self, ClientKind},
};

use self::{
    aggregates::{Columns, Latencies},
    availability::Availability,
    faults::Faults,
    monotonic::Regressions,
    staleness::Staleness,
};

/// What was read from a history file.
#[derive(Debug, Default)]
pub struct History {
    path: PathBuf,
    /// The wall-clock time at which its time was 0, if it records that.
    pub(super) origin: Option<String>,
    /// Successful reads, and those of them that were final.
    pub(super) reads: u64,
    pub(super) final_reads: u64,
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
    /// The same for all operations, whatever their outcome.
    pub(super) attempt_latencies: Latencies,
    /// The operations before the final reads, by time.
    pub(super) columns: Columns,
    pub(super) staleness: Staleness,
    pub(super) availability: Availability,
    /// The completed operations of clients that use the HTTP API.
    pub(super) over_http: Counts,
    pub(super) faults: Faults,
    /// The start and end of each quiet point, during which the clients were paused.
    pub(super) pauses_ns: Vec<[i64; 2]>,
}

/// Counts of operations.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) attempted: u64,
    pub(super) ok: u64,
}

/// One operation of a client.
#[derive(Debug)]
pub(super) struct Operation {
    /// The client's process number.
    pub(super) client: u64,
    pub(super) kind: ClientKind,
    /// Whether it is a write, in any workload.
    pub(super) is_write: bool,
    is_http: bool,
    pub(super) invoked: Moment,
    pub(super) completed: Moment,
    /// `Info` if it never completed. A failed condition is an answer, and counts as `Ok`.
    pub(super) outcome: EventType,
    /// The arguments, or the result of a successful read; `None` if it is no cart operation.
    value: Option<CartValue>,
    /// The node that the client tried first.
    pub(super) node: Option<String>,
    /// The node that served it, if the history says.
    pub(super) served_by: Option<String>,
    pub(super) is_strict: bool,
    pub(super) is_final: bool,
    pub(super) is_local: bool,
    /// What a read showed its client; `None` if the history does not record that.
    pub(super) shown: Option<Box<Shown>>,
    /// Whether it is a write that overlaps another write to its cart.
    pub(super) is_concurrent: bool,
}

/// The operations in flight, by client.
#[derive(Default)]
struct Open(BTreeMap<u64, Operation>);

/// The position of an event in the history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) index: u64,
    /// Negative if the history has no times.
    pub(super) time_ns: i64,
}

impl History {
    /// Reads a history. Reads that miss only the `lost` additions do not count as stale.
    pub(super) fn read(path: &Path, lost: &[String]) -> anyhow::Result<Self> {
        let mut failed = None;
        let events = read_events(path)?.map_while(|event| event.map_err(|e| failed = Some(e)).ok());
        let history = Self { path: path.to_owned(), ..Self::new(events, lost) };
        // The checker has judged the whole events of a truncated history, and reports the rest.
        let failed = failed.filter(|error| !matches!(error, ReadError::Truncated { .. }));
        failed.map_or(Ok(history), |error| Err(error.into()))
    }

    /// Does the same as [`History::read`] for events that cannot be scanned again.
    pub(super) fn new(events: impl IntoIterator<Item = Event>, lost: &[String]) -> Self {
        let mut history = Self { staleness: Staleness::new(lost), ..Self::default() };
        let mut open = Open::default();
        let mut gaps = WriteGaps::default();
        let mut paused_ns = None;
        for event in events {
            if let Some(origin) = origin(&event) {
                history.origin = Some(origin.to_owned());
            }
            if let Some(setup) = Setup::from_event(&event) {
                history.availability.concurrency = setup.concurrency;
                history.availability.timeout = setup.timeout_ms.map(Duration::from_millis);
                history.availability.marks_conditions = true;
            }
            if event.f == "cas" && event.event_type == EventType::Fail {
                history.availability.has_failed_cas = true;
                history.availability.marks_conditions |= is_failed_condition(&event);
            }
            if event.process == Process::nemesis() {
                if event.f == "quiet" && event.value.name() == Some("begins") {
                    paused_ns = Some(event.time);
                } else if event.f == "quiet" {
                    history.pauses_ns.extend(paused_ns.take().map(|from_ns| [from_ns, event.time]));
                    history.availability.resumed_ns = event.time;
                }
                history.faults.observe(event);
                continue;
            }
            if event.event_type == EventType::Invoke {
                history.began_ns.get_or_insert(event.time);
                if is_write(&event) {
                    gaps.begin(event.time);
                }
            }
            if let Some(operation) = open.observe(event) {
                if operation.is_write && operation.is_ok() {
                    gaps.acknowledge(operation.completed.time_ns);
                } else if operation.is_write {
                    gaps.give_up(operation.completed.time_ns);
                }
                history.count(&operation);
                history.staleness.observe(&operation, open.0.values());
            }
        }
        history.availability.longest_gap_ms = gaps.finish().longest_gap_ms;
        history
    }

    /// Streams the operations again, in the order of their completions. Those that never completed
    /// come last. It ends where the file cannot be read, which the checker has already reported.
    pub(super) fn scan(&self, mut visit: impl FnMut(Operation)) {
        let mut open = Open::default();
        self.events().filter_map(|event| open.observe(event)).for_each(&mut visit);
        open.0.into_values().for_each(visit);
    }

    /// Returns the operations that match, in the order of their invocations.
    pub(super) fn select(&self, is_wanted: impl Fn(&Operation) -> bool) -> Vec<Operation> {
        let mut operations = Vec::new();
        self.scan(|operation| operations.extend(is_wanted(&operation).then_some(operation)));
        operations.sort_by_key(|operation| operation.invoked.index);
        operations
    }

    /// Counts the reads that went backwards, in two more passes. Those that miss only the `lost`
    /// additions do not count.
    pub(super) fn count_backward_reads(&self, lost: &[String]) -> u64 {
        let mut regressions = Regressions::new(self.availability.concurrency, lost);
        self.scan(|operation| regressions.note_removals(&operation));
        self.scan(|operation| regressions.observe(&operation));
        regressions.count
    }

    /// Streams the events again, as far as the file can be read.
    pub(super) fn events(&self) -> impl Iterator<Item = Event> {
        read_events(&self.path).into_iter().flatten().map_while(Result::ok)
    }

    /// Whether the operations have times.
    pub(super) fn has_times(&self) -> bool {
        self.began_ns.is_some_and(|time_ns| time_ns >= 0)
    }

    /// The directory in which a campaign keeps the logs of the history's nodes.
    pub(super) fn logs_dir(&self) -> PathBuf {
        self.path.with_file_name("nodes")
    }

    fn count(&mut self, operation: &Operation) {
        self.availability.observe(operation);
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
        self.final_reads += u64::from(operation.is_final);
        self.strict_reads += u64::from(operation.is_strict && !operation.is_final);
    }

    fn time(&mut self, operation: &Operation) {
        if let Some(ms) = operation.latency_ms() {
            self.attempt_latencies.record(ms);
        }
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

    /// A quantile of the latency of successful operations.
    pub(super) fn latency_ms(&self, share: f64) -> Option<f64> {
        self.latencies.quantile_ms(share)
    }
}

impl Open {
    /// Takes the next event, and returns the operation that it completes.
    fn observe(&mut self, event: Event) -> Option<Operation> {
        let Process::Client(client) = event.process else { return None };
        if event.event_type != EventType::Invoke {
            let mut operation = self.0.remove(&client)?;
            operation.complete(event);
            return Some(operation);
        }
        let mut operation = Operation::invoke(client, event);
        if operation.value.is_some() && !operation.is_read() {
            for other in self.0.values_mut().filter(|other| !other.is_read()) {
                if other.cart() == operation.cart() {
                    other.is_concurrent = true;
                    operation.is_concurrent = true;
                }
            }
        }
        self.0.insert(client, operation);
        None
    }
}

impl Operation {
    fn invoke(client: u64, event: Event) -> Self {
        let invoked = Moment { index: event.index, time_ns: event.time };
        Self {
            client,
            kind: ClientKind::of(&event),
            is_write: is_write(&event),
            is_http: writable::is_http(&event),
            invoked,
            completed: invoked,
            outcome: EventType::Info,
            value: CartValue::from_event(&event).ok(),
            node: event.node,
            served_by: None,
            is_strict: event.strict,
            is_final: event.final_read,
            is_local: event.local,
            shown: None,
            is_concurrent: false,
        }
    }

    fn complete(&mut self, event: Event) {
        self.completed = Moment { index: event.index, time_ns: event.time };
        self.outcome = if is_failed_condition(&event) { EventType::Ok } else { event.event_type };
        self.is_strict |= event.strict;
        self.is_final |= event.final_read;
        self.is_local |= event.local;
        if self.is_read()
            && let Ok(result) = CartValue::from_event(&event)
        {
            self.value = Some(result);
        }
        self.served_by = event.served_by().map(str::to_owned);
        self.shown = event.shown;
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
        self.value.as_ref()?.added()
    }

    /// The ids of the additions that it removes.
    pub(super) fn removed(&self) -> &[String] {
        self.value.as_ref().map_or(&[], CartValue::cancelled)
    }

    /// The items that it read.
    pub(super) fn returned(&self) -> &[Item] {
        let Some(CartValue::Read { items: Some(items), .. }) = &self.value else { return &[] };
        items
    }
}

fn is_failed_condition(event: &Event) -> bool {
    event.event_type == EventType::Fail
        && event.error.as_ref().and_then(Value::name) == Some(CONDITION_FAILED)
}

fn is_write(event: &Event) -> bool {
    event.f != "read"
}
