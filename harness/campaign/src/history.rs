//! History recording. Each event is flushed to the file before the next one is recorded, so the
//! history can be checked even if the campaign crashes. [`file()`] reads one back.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufWriter},
    ops::Range,
    path::Path,
    time::Duration,
};

use cartwheel_checker::{
    Event, EventType, Events, HistoryFile, HistoryWriter, Process, ReadError, Value,
    cart::{self, CartValue, Shown},
    cas_register,
    writable::{ERROR_KIND, ErrorKind, HTTP, PINNED, STALL, Stall, VIA},
};
use cartwheel_text::Decoder;
use parking_lot::{Mutex, MutexGuard};

use crate::{
    cluster_api::{LayoutChange, Routing},
    fault::{Fault, NodeNumber},
};

/// The distance within which a write counts as [near](Recorder::has_write_near) an instant.
const NEAR: Duration = Duration::from_secs(1);

/// The event of the harness whose value is the wall-clock time at which the history's time was 0.
const ORIGIN: &str = "origin";

/// Returns the history at `path` for the checkers. It may have any encoding that [`Decoder`] reads.
pub fn file(path: &Path) -> HistoryFile {
    HistoryFile::new(path, |bytes| Box::new(Decoder::new(bytes)))
}

/// Streams the events of the [`file()`] at `path`. The iteration ends after its first error.
///
/// # Errors
/// Fails if the file cannot be opened, or does not begin with text.
pub fn read_events(path: &Path) -> Result<Events, ReadError> {
    cartwheel_checker::read_events(file(path))
}

/// Returns the time that an event of [`Recorder::origin`] records; `None` for other events.
pub fn origin(event: &Event) -> Option<&str> {
    if event.f == ORIGIN && event.process == Process::harness() { event.value.name() } else { None }
}

/// Records the history and keeps the summary that the executor needs. Shared by all clients.
#[derive(Debug)]
pub struct Recorder {
    log: Mutex<Log>,
}

#[derive(Debug)]
struct Log {
    sink: Sink,
    /// The first I/O error. Nothing is written after it.
    failed: Option<io::Error>,
    next_index: u64,
    /// The time of the latest event.
    now: Duration,
    carts: BTreeMap<String, Additions>,
    acknowledged: u64,
    /// The periods that are near an acknowledged write, in order and without overlaps.
    near_writes: Vec<Range<Duration>>,
    attempted_reads: u64,
    successful_reads: u64,
    /// The faults that took effect, by their number in the schedule.
    faults: BTreeMap<usize, FaultInterval>,
    stalls: Vec<Stall>,
    /// The time of the latest quiet point that was reached.
    quiet_at: Duration,
}

/// The destination of recorded events.
#[derive(Debug)]
enum Sink {
    File(HistoryWriter<BufWriter<File>>),
    Memory(History),
}

/// An in-memory history. Cart values stay typed, because untyped values cost a sixth of a simulated
/// campaign's run time.
#[derive(Debug, Default)]
pub struct History(Vec<(Event, Option<CartValue>)>);

impl History {
    /// Runs the cart checker on the history.
    pub fn check(&self) -> cart::Results {
        cart::check_typed(self.0.iter().map(|(event, value)| (event, value.as_ref())))
    }

    /// Returns the events without their cart values.
    pub fn outline(&self) -> impl Iterator<Item = &Event> {
        self.0.iter().map(|(event, _)| event)
    }

    /// Returns the complete events, as they would be written to a file.
    pub fn to_events(&self) -> Vec<Event> {
        self.0.iter().cloned().map(|(event, value)| with_value(event, value)).collect()
    }
}

fn with_value(mut event: Event, value: Option<CartValue>) -> Event {
    if let Some(value) = value {
        event.value = value.into();
    }
    event
}

/// The additions of a cart by add_id.
type Additions = BTreeMap<Box<str>, Tracked>;

/// What the history says about an addition so far.
#[derive(Debug)]
struct Tracked {
    fate: Fate,
    /// The time of its first event.
    invoked: Duration,
    /// Whether a quiet point has followed its acknowledgement.
    has_converged: bool,
}

/// What has become of an addition. A later variant overrides an earlier one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Fate {
    Invoked,
    Acknowledged,
    AcknowledgedStrictly,
    /// A client has tried to cancel it, whatever the outcome.
    Cancelled,
}

/// The metadata shared by all events of one client operation.
#[derive(Clone, Debug, Default)]
pub struct Invocation {
    /// The client's process.
    pub process: u64,
    /// The target node; `None` if the client library chooses.
    pub node: Option<String>,
    /// The node that served the operation, once it has completed, if that is known.
    pub served_by: Option<NodeNumber>,
    /// Whether the client never fails over from that node.
    pub pinned: bool,
    /// Whether the client uses the HTTP API.
    pub is_http: bool,
    /// The nodes that a register put can go through, if they are known.
    pub via: Option<Vec<NodeNumber>>,
    /// Whether the operation uses a strict quorum.
    pub strict: bool,
    /// Whether the operation is a read of the final phase.
    pub final_read: bool,
    /// Whether the operation reads the node's local copy.
    pub local: bool,
    /// The digest of the local copy, once it has been read.
    pub digest: Option<String>,
    /// The client's session, if it has one.
    pub session: Option<u64>,
    /// What a read showed the client, once it has succeeded.
    pub shown: Option<Shown>,
    /// An upper bound of the reap floor at that time.
    pub reap_floor: Option<String>,
    /// The kind of error, once the operation has failed.
    pub error_kind: Option<ErrorKind>,
}

/// An acknowledged addition that no client has tried to cancel.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LiveAddition {
    /// The addition's id.
    pub add_id: String,
    /// Whether a strict quorum acknowledged the addition.
    pub strict: bool,
    /// The time of its first invocation.
    pub invoked: Duration,
    /// Whether it was acknowledged before the last quiet point, so that all its owners had it then.
    pub has_converged: bool,
}

/// The time during which a fault was active.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FaultInterval {
    /// The fault.
    pub fault: Fault,
    /// The start time.
    pub from: Duration,
    /// The end time; `None` while the fault is active.
    pub to: Option<Duration>,
}

impl Recorder {
    /// Creates a recorder that writes to `path`.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn create(path: &Path) -> io::Result<Self> {
        Ok(Self::new(Sink::File(HistoryWriter::create(path)?)))
    }

    /// Starts a history that is kept in memory.
    pub fn in_memory() -> Self {
        Self::new(Sink::Memory(History::default()))
    }

    fn new(sink: Sink) -> Self {
        let log = Log {
            sink,
            failed: None,
            next_index: 0,
            now: Duration::ZERO,
            carts: BTreeMap::new(),
            acknowledged: 0,
            near_writes: Vec::new(),
            attempted_reads: 0,
            successful_reads: 0,
            faults: BTreeMap::new(),
            stalls: Vec::new(),
            quiet_at: Duration::ZERO,
        };
        Self { log: Mutex::new(log) }
    }

    /// Records that a client begins an operation.
    pub fn invoke(&self, now: Duration, invocation: &Invocation, value: CartValue) {
        let mut log = self.log();
        if !log.carts.contains_key(value.cart()) {
            log.carts.insert(value.cart().to_owned(), Additions::default());
        }
        for add_id in value.cancelled() {
            log.note(now, value.cart(), add_id, Fate::Cancelled);
        }
        if let Some(item) = value.added() {
            log.note(now, value.cart(), &item.add_id, Fate::Invoked);
        }
        let event = invocation.event(EventType::Invoke, &value);
        log.append(now, event, Some(value));
    }

    /// Records that an operation succeeded.
    pub fn ok(&self, now: Duration, invocation: &Invocation, value: CartValue) {
        let mut log = self.log();
        if let Some(item) = value.added() {
            log.acknowledged += 1;
            let fate =
                if invocation.strict { Fate::AcknowledgedStrictly } else { Fate::Acknowledged };
            log.note(now, value.cart(), &item.add_id, fate);
        }
        let event = invocation.event(EventType::Ok, &value);
        log.append(now, event, Some(value));
    }

    /// Records that an operation failed if `definite`, and otherwise that its outcome is unknown.
    pub fn failed(
        &self,
        now: Duration,
        invocation: &Invocation,
        value: CartValue,
        why: &str,
        definite: bool,
    ) {
        let event_type = if definite { EventType::Fail } else { EventType::Info };
        let event = invocation.event(event_type, &value).with_error(why);
        self.log().append(now, event, Some(value));
    }

    /// Records the invocation and the failure of a read from a node that does not answer.
    pub fn unanswered_read(&self, now: Duration, invocation: &Invocation, cart: &str, why: Value) {
        let value = CartValue::Read { cart: cart.to_owned(), items: None };
        self.invoke(now, invocation, value.clone());
        let mut event = invocation.event(EventType::Fail, &value);
        event.error = Some(why);
        self.log().append(now, event, Some(value));
    }

    /// Records the invocation or the completion of an operation of a cas workload.
    pub fn register(
        &self,
        now: Duration,
        invocation: &Invocation,
        event_type: EventType,
        key: i64,
        request: cas_register::Request,
        error: Option<&str>,
    ) {
        let mut event = invocation.mark(request.to_event(event_type, invocation.process, key));
        event.error = error.map(Value::from);
        let mut log = self.log();
        log.acknowledged += u64::from(event_type == EventType::Ok && request.written().is_some());
        log.append(now, event, None);
    }

    /// Records an event of the nemesis.
    pub fn nemesis(&self, now: Duration, f: &str, value: impl Into<Value>) {
        self.log().append(now, Event::nemesis(f, value), None);
    }

    /// Records the wall-clock time, in RFC 3339, at which the history's time was 0. A simulated
    /// history has none, so that it depends on its seed alone.
    pub fn origin(&self, time: &str) {
        self.harness(ORIGIN, time.into());
    }

    /// Records an event of the harness, at the time of the previous event.
    pub(crate) fn harness(&self, f: &str, value: Value) {
        let mut log = self.log();
        let now = log.now;
        log.append(now, Event::new(EventType::Info, Process::harness(), f, value), None);
    }

    /// Records the end of a quiet point, and whether the replicas have converged.
    pub fn quiet_point(&self, now: Duration, is_reached: bool) {
        self.nemesis(now, "quiet", if is_reached { "reached" } else { "not reached" });
        if is_reached {
            let mut log = self.log();
            log.quiet_at = now;
            for addition in log.carts.values_mut().flat_map(Additions::values_mut) {
                addition.has_converged = addition.fate != Fate::Invoked;
            }
        }
    }

    /// The time of the latest quiet point that was reached; zero before the first.
    pub fn quiet_at(&self) -> Duration {
        self.log().quiet_at
    }

    /// Records a stall of the machine that has ended.
    pub fn stall(&self, now: Duration, stall: Stall) {
        self.log().stalls.push(stall.clone());
        self.nemesis(now, STALL, stall);
    }

    /// The stalls that have been recorded so far.
    pub fn stalls(&self) -> Vec<Stall> {
        self.log().stalls.clone()
    }

    /// Records that fault `id` of the schedule took effect.
    pub fn fault_began(&self, id: usize, fault: Fault, from: Duration) {
        self.log().faults.insert(id, FaultInterval { fault, from, to: None });
    }

    /// Records the end of fault `id`, if it took effect.
    pub fn fault_ended(&self, id: usize, now: Duration) {
        self.log().faults.entry(id).and_modify(|interval| interval.to = Some(now));
    }

    /// Records that fault `id` has had no effect after all. Returns whether it had counted.
    pub fn discount_fault(&self, id: usize) -> bool {
        self.log().faults.remove(&id).is_some()
    }

    /// Moves the end of fault `id` to that of the layout changes that it began. This is for the
    /// report, and records no event, which the availability checker would take for an excuse.
    pub fn end_fault_with(&self, id: usize, changes: &[LayoutChange]) {
        let mut log = self.log();
        let Some(interval) = log.faults.get_mut(&id) else { return };
        // A removed node stays down until its fault ends, however quick the change is.
        let kills = !interval.fault.condition().killed.is_empty();
        let earliest = if kills { interval.to } else { Some(interval.from) };
        interval.to = earliest.and_then(|earliest| {
            changes.iter().try_fold(earliest, |to, change| Some(to.max(change.ended?)))
        });
    }

    /// Whether fault `id` has taken effect and has not ended.
    pub fn is_fault_active(&self, id: usize) -> bool {
        self.log().faults.get(&id).is_some_and(|interval| interval.to.is_none())
    }

    /// The faults that have taken effect so far, in the order of the schedule.
    pub fn faults(&self) -> Vec<FaultInterval> {
        self.log().faults.values().cloned().collect()
    }

    /// The carts of the history so far, in order.
    pub fn carts(&self) -> Vec<String> {
        self.log().carts.keys().cloned().collect()
    }

    /// Returns the acknowledged additions of a cart that no client has tried to cancel.
    pub fn kept(&self, cart: &str) -> Vec<LiveAddition> {
        let log = self.log();
        let Some(additions) = log.carts.get(cart) else { return Vec::new() };
        let kept = additions
            .iter()
            .filter(|(_, addition)| !matches!(addition.fate, Fate::Invoked | Fate::Cancelled));
        kept.map(|(id, addition)| LiveAddition {
            add_id: id.to_string(),
            strict: addition.fate == Fate::AcknowledgedStrictly,
            invoked: addition.invoked,
            has_converged: addition.has_converged,
        })
        .collect()
    }

    /// The number of additions, or of writes to registers, that have been acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.log().acknowledged
    }

    /// Whether a write of any workload was acknowledged within a second of `at`.
    pub fn has_write_near(&self, at: Duration) -> bool {
        self.log().near_writes.iter().any(|period| period.contains(&at))
    }

    /// Whether reads have been attempted, and none has succeeded.
    pub fn have_all_reads_failed(&self) -> bool {
        let log = self.log();
        log.attempted_reads > 0 && log.successful_reads == 0
    }

    /// Flushes and fsyncs the history file.
    ///
    /// # Errors
    /// Returns the first I/O error since recording started.
    pub fn finish(self) -> io::Result<()> {
        let log = self.log.into_inner();
        match (log.failed, log.sink) {
            (Some(error), _) => Err(error),
            (None, Sink::File(writer)) => {
                let file = writer.into_inner()?.into_inner().map_err(|e| e.into_error())?;
                file.sync_all()
            }
            (None, Sink::Memory(_)) => Ok(()),
        }
    }

    /// Returns the in-memory history, or an empty one if the recorder wrote to a file.
    pub fn into_history(self) -> History {
        match self.log.into_inner().sink {
            Sink::Memory(history) => history,
            Sink::File(_) => History::default(),
        }
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        // Ignore poisoning: the recorded events are still valid after a panic.
        self.log.lock()
    }
}

impl Log {
    /// Advances the fate of an addition.
    fn note(&mut self, now: Duration, cart: &str, add_id: &str, fate: Fate) {
        let Some(additions) = self.carts.get_mut(cart) else { return };
        match additions.get_mut(add_id) {
            Some(known) => known.fate = fate.max(known.fate),
            None => {
                let addition = Tracked { fate, invoked: now, has_converged: false };
                additions.insert(add_id.into(), addition);
            }
        }
    }

    fn append(&mut self, now: Duration, event: Event, value: Option<CartValue>) {
        if self.failed.is_some() {
            return;
        }
        self.now = now;
        let time = i64::try_from(now.as_nanos()).unwrap_or(i64::MAX);
        let mut event = event.at(self.next_index, time);
        if self.next_index == 0 {
            event = event.with_version();
        }
        if event.f == "read" {
            self.attempted_reads += u64::from(event.event_type == EventType::Invoke);
            self.successful_reads += u64::from(event.event_type == EventType::Ok);
        } else if event.event_type == EventType::Ok {
            let from = now.saturating_sub(NEAR);
            match self.near_writes.last_mut() {
                Some(period) if from <= period.end => period.end = now + NEAR,
                _ => self.near_writes.push(from..now + NEAR),
            }
        }
        let appended = match &mut self.sink {
            Sink::File(writer) => {
                writer.append(&with_value(event, value)).and_then(|()| writer.flush())
            }
            Sink::Memory(History(events)) => {
                events.push((event, value));
                Ok(())
            }
        };
        match appended {
            Ok(()) => self.next_index += 1,
            Err(error) => self.failed = Some(error),
        }
    }
}

impl Invocation {
    /// Returns the defaults for `process`: a sloppy quorum, with routing by the client library.
    pub fn by(process: u64) -> Self {
        Self { process, ..Self::default() }
    }

    /// Adds what the cluster knows about the nodes of the operation, for its completion.
    pub(crate) fn note_routing(&mut self, routing: Routing) {
        if self.node.is_none() {
            self.node = routing.first_choice.map(|node| node.to_string());
        }
        self.served_by = routing.served_by;
    }

    fn event(&self, event_type: EventType, value: &CartValue) -> Event {
        self.mark(Event::new(event_type, Process::Client(self.process), value.f(), Value::Nil))
    }

    /// Copies this metadata into `event`.
    fn mark(&self, mut event: Event) -> Event {
        event.node.clone_from(&self.node);
        event.strict = self.strict;
        event.final_read = self.final_read;
        event.local = self.local;
        event.digest.clone_from(&self.digest);
        event.session = self.session;
        event.shown = self.shown.clone().map(Box::new);
        event.reap_floor.clone_from(&self.reap_floor);
        if let Some(node) = self.served_by {
            event = event.with_served_by(node.to_string());
        }
        if self.pinned {
            event.extras.push((PINNED.to_owned(), true.into()));
        }
        if self.is_http {
            event.extras.push((HTTP.to_owned(), true.into()));
        }
        if let Some(via) = &self.via {
            let names = via.iter().map(|node| node.to_string().into());
            event.extras.push((VIA.to_owned(), Value::Vector(names.collect())));
        }
        if let Some(kind) = self.error_kind {
            event.extras.push((ERROR_KIND.to_owned(), kind.name().into()));
        }
        event
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cartwheel_checker::{
        Verdict,
        cart::{self, CartValue, Item},
        read_history,
    };

    use super::{Invocation, LiveAddition, Recorder};

    fn add(add_id: &str) -> CartValue {
        let item = Item::new(add_id, "milk", 1);
        CartValue::Add { cart: "c".to_owned(), item }
    }

    fn read(items: Option<Vec<Item>>) -> CartValue {
        CartValue::Read { cart: "c".to_owned(), items }
    }

    /// Checks a history of one addition with the given outcome and a final read of an empty cart.
    fn history(outcome: impl Fn(&Recorder, &Invocation)) -> cart::Results {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("history.jsonl");
        let recorder = Recorder::create(&path).expect("a file");
        let invocation = Invocation { strict: true, ..Invocation::by(0) };
        recorder.nemesis(Duration::ZERO, "kill", "n1");
        recorder.invoke(Duration::from_millis(1), &invocation, add("a"));
        outcome(&recorder, &invocation);
        let invocation = Invocation { final_read: true, ..Invocation::by(1) };
        recorder.invoke(Duration::from_millis(3), &invocation, read(None));
        recorder.ok(Duration::from_millis(4), &invocation, read(Some(Vec::new())));
        assert_eq!(recorder.carts(), ["c"]);
        recorder.finish().expect("written");
        let events = read_history(&path).expect("a history");
        let indices: Vec<_> = events.iter().map(|event| event.index).collect();
        assert_eq!(indices, [0, 1, 2, 3, 4]);
        assert_eq!(events[4].time, 4_000_000);
        assert_eq!(events[0].extras, [("history-version".to_owned(), 1.into())]);
        assert_eq!(events[1].extras, []);
        cart::check(&events)
    }

    #[test]
    fn an_acknowledged_addition_that_is_gone_is_lost() {
        let results = history(|recorder, invocation| {
            recorder.ok(Duration::from_millis(2), invocation, add("a"));
            assert_eq!(recorder.acknowledged(), 1);
        });
        assert_eq!((results.valid, results.lost), (Verdict::Invalid, vec!["a".to_owned()]));
    }

    #[test]
    fn a_failed_or_indeterminate_addition_is_not_lost() {
        for definite in [true, false] {
            let results = history(|recorder, invocation| {
                recorder.failed(
                    Duration::from_millis(2),
                    invocation,
                    add("a"),
                    "timeout",
                    definite,
                );
                assert_eq!(recorder.acknowledged(), 0);
            });
            assert_eq!((results.lost_count, results.acknowledged_count), (Some(0), 0));
        }
    }

    #[test]
    fn live_additions_are_acknowledged_and_not_cancelled() {
        let dir = tempfile::tempdir().expect("a directory");
        let recorder = Recorder::create(&dir.path().join("history.jsonl")).expect("a file");
        let now = Duration::ZERO;
        for (process, add_id, strict) in [(0, "a", false), (1, "b", true), (2, "c", false)] {
            let invocation = Invocation { strict, ..Invocation::by(process) };
            recorder.invoke(now, &invocation, add(add_id));
            if add_id != "c" {
                recorder.ok(now, &invocation, add(add_id));
            }
        }
        let kept = |add_id: &str, strict| LiveAddition {
            add_id: add_id.to_owned(),
            strict,
            invoked: Duration::ZERO,
            has_converged: false,
        };
        assert_eq!(recorder.kept("c"), [kept("a", false), kept("b", true)]);
        let cancel = CartValue::Cancel { cart: "c".to_owned(), add_ids: vec!["a".to_owned()] };
        recorder.invoke(now, &Invocation::by(0), cancel);
        assert_eq!(recorder.kept("c"), [kept("b", true)]);
        assert_eq!(recorder.kept("another"), []);
    }

    #[test]
    fn addition_converges_only_at_a_quiet_point_after_its_acknowledgement() {
        let recorder = Recorder::in_memory();
        let now = Duration::ZERO;
        recorder.invoke(now, &Invocation::by(0), add("a"));
        recorder.quiet_point(now, true);
        recorder.ok(now, &Invocation::by(0), add("a"));
        recorder.quiet_point(now, false);
        assert!(!recorder.kept("c")[0].has_converged);
        recorder.quiet_point(now, true);
        assert!(recorder.kept("c")[0].has_converged);
    }

    #[test]
    fn only_acknowledged_writes_count_as_near() {
        let at = Duration::from_millis;
        let recorder = Recorder::in_memory();
        let client = Invocation::by(0);
        recorder.ok(at(2_500), &client, add("a"));
        recorder.ok(at(3_500), &client, add("b"));
        recorder.ok(at(6_000), &client, read(Some(Vec::new())));
        recorder.failed(at(7_000), &client, add("c"), "timeout", false);
        recorder.ok(at(9_500), &client, add("d"));
        let near = (0..12).filter(|second| recorder.has_write_near(at(second * 1_000)));
        assert_eq!(Vec::from_iter(near), [2, 3, 4, 9, 10]);
    }
}
