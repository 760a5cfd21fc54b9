//! Jepsen's `set-full` checker: it checks every read and keeps a timeline for each element.
//!
//! Definitions and result keys are Jepsen's, including its quirks: adding an element again resets
//! its timeline, an element that was never added is ignored, duplicates are not detected (see
//! [`crate::duplicates`]), and whether permanently diverged replicas are detected depends on which
//! is read last.
//!
//! Jepsen compares each read with every element. Here a missing element is set aside until a read
//! returns it again, so the check is linear in the size of the history.

use std::collections::{BTreeMap, HashMap};

use serde::Serialize;

use crate::{
    checkers::suffix_max::SuffixMax,
    history::{Event, EventType, Process, Value},
    verdict::Verdict,
};

/// The percentiles that latencies are reported at.
const PERCENTILES: [(&str, f64); 5] =
    [("0", 0.0), ("0.5", 0.5), ("0.95", 0.95), ("0.99", 0.99), ("1", 1.0)];
/// The maximum number of stale elements that are described in detail.
const WORST_STALE: usize = 8;

/// Options of the check.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Options {
    /// Whether every read must return an element once it is *known* (acknowledged or read).
    pub linearizable: bool,
}

/// The result of checking a set history, with Jepsen's keys. Latencies are in milliseconds.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Results {
    /// Invalid if anything is lost or, when linearizable, stale; unknown if nothing is stable.
    #[serde(rename = "valid?")]
    pub valid: Verdict,
    /// Why the history is malformed. Jepsen throws an exception instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Distinct elements whose addition was invoked.
    pub attempt_count: usize,
    /// The number of *stable* elements: those that every read returned from some point on.
    pub stable_count: usize,
    /// The length of `lost`.
    pub lost_count: usize,
    /// Elements that were acknowledged or read, and then permanently disappeared. Sorted.
    pub lost: Vec<Value>,
    /// The length of `never-read`.
    pub never_read_count: usize,
    /// Elements that are neither stable nor lost. Sorted.
    pub never_read: Vec<Value>,
    /// The length of `stale`.
    pub stale_count: usize,
    /// Stable elements that a read missed at least 1 ms after they were acknowledged or first read.
    pub stale: Vec<Value>,
    /// The eight stale elements with the highest latency.
    pub worst_stale: Vec<Stale>,
    /// Always 0, as in Jepsen, whose duplicate detection never matches.
    pub duplicated_count: usize,
    /// Always empty, for compatibility with Jepsen.
    pub duplicated: BTreeMap<String, u64>,
    /// Percentiles of the time from when a stable element became known to its last missing read.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub stable_latencies: BTreeMap<&'static str, i64>,
    /// Percentiles of the time from when a lost element became known until it was last read.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub lost_latencies: BTreeMap<&'static str, i64>,
}

/// A stale element.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Stale {
    /// The element.
    pub element: Value,
    /// Always `stable`.
    pub outcome: &'static str,
    /// Milliseconds from `known` to the last read that missed the element.
    pub stable_latency: i64,
    /// Always null, for compatibility with Jepsen.
    pub lost_latency: Option<i64>,
    /// The first event that acknowledged or returned the element.
    pub known: Event,
    /// The invocation of the last read that missed it.
    pub last_absent: Option<Event>,
}

/// Checks a set history. If it is malformed, the verdict is unknown and `error` says why.
pub fn check(events: &[Event], options: Options) -> Results {
    let mut elements = Elements::default();
    match elements.observe_all(events) {
        Ok(()) => elements.results(events, options),
        Err(error) => {
            let mut results = Elements::default().results(events, options);
            results.error = Some(error);
            results
        }
    }
}

/// An invocation's `index`, by which Jepsen orders events, and its position in the event list.
type Invocation = (u64, usize);

/// The state of one element since it was last added.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    /// The position of the first event that acknowledged or returned the element.
    known: Option<usize>,
    last_present: Option<Invocation>,
    last_absent: Option<Invocation>,
    /// The number of the read since which the element has been continuously missing.
    absent_since: Option<u32>,
    returned_in: u32,
}

#[derive(Debug, Default)]
struct Elements<'a> {
    numbers: HashMap<&'a Value, u32>,
    records: Vec<Record>,
    /// The elements that the last read returned, or that were added since.
    expected: Vec<u32>,
    reads: u32,
    invocations: SuffixMax<Invocation>,
    /// The invocation position of each in-flight read, by process.
    reading: HashMap<u64, usize>,
}

impl<'a> Elements<'a> {
    fn observe_all(&mut self, events: &'a [Event]) -> Result<(), String> {
        for (position, event) in events.iter().enumerate() {
            let Process::Client(process) = event.process else { continue };
            match (event.f.as_str(), event.event_type) {
                ("add", EventType::Invoke) => self.add(&event.value),
                ("add", EventType::Ok) => self.acknowledge(&event.value, position),
                ("read", EventType::Invoke) => {
                    self.reading.insert(process, position);
                }
                ("read", EventType::Ok) => {
                    let began = self.reading.remove(&process).ok_or_else(|| {
                        format!("event {}: process {process} had not begun a read", event.index)
                    })?;
                    self.read(event, position, (events[began].index, began))?;
                }
                (_, _) => {}
            }
        }
        Ok(())
    }

    fn add(&mut self, element: &'a Value) {
        let next = self.records.len() as u32;
        let number = *self.numbers.entry(element).or_insert(next);
        if number == next {
            self.records.push(Record::default());
            self.expected.push(number);
            return;
        }
        let old = std::mem::take(&mut self.records[number as usize]);
        if old.absent_since.is_some() {
            self.expected.push(number);
        }
    }

    fn acknowledge(&mut self, element: &Value, position: usize) {
        if let Some(number) = self.numbers.get(element) {
            self.records[*number as usize].known.get_or_insert(position);
        }
    }

    fn read(&mut self, event: &Event, position: usize, began: Invocation) -> Result<(), String> {
        let odd = || format!("event {}: {} is not a collection", event.index, event.value);
        let returned = match event.value.elements() {
            Some(returned) => returned,
            None if event.value == Value::Nil => Vec::new(),
            None => return Err(odd()),
        };
        self.reads += 1;
        let read = self.reads;
        for element in returned {
            let Some(number) = self.numbers.get(element) else { continue };
            let record = &mut self.records[*number as usize];
            record.returned_in = read;
            record.known.get_or_insert(position);
            record.last_present = record.last_present.max(Some(began));
            if let Some(since) = record.absent_since.take() {
                record.last_absent = record.last_absent.max(self.invocations.since(since));
                self.expected.push(*number);
            }
        }
        self.invocations.push(read, began);
        let records = &mut self.records;
        self.expected.retain(|number| {
            let record = &mut records[*number as usize];
            if record.returned_in != read {
                record.absent_since = Some(read);
            }
            record.returned_in == read
        });
        Ok(())
    }

    fn results(mut self, events: &[Event], options: Options) -> Results {
        let mut outcomes = Outcomes::default();
        let mut elements: Vec<_> = self.numbers.into_iter().collect();
        elements.sort_unstable();
        for (element, number) in elements {
            let record = &mut self.records[number as usize];
            if let Some(since) = record.absent_since {
                record.last_absent = record.last_absent.max(self.invocations.since(since));
            }
            outcomes.push(element, record, events);
        }
        outcomes.results(options)
    }
}

/// The elements grouped by outcome, each group sorted by element.
#[derive(Debug, Default)]
struct Outcomes {
    lost: Vec<Value>,
    never_read: Vec<Value>,
    stale: Vec<Stale>,
    stable_latencies: Vec<i64>,
    lost_latencies: Vec<i64>,
}

impl Outcomes {
    fn push(&mut self, element: &Value, record: &Record, events: &[Event]) {
        let known_index = record.known.map(|position| events[position].index);
        let present = record.last_present.map(|(index, _)| index);
        let absent = record.last_absent.map(|(index, _)| index);
        let since_known = |end: Option<Invocation>, known: usize| {
            let end = end.map_or(0, |(_, position)| events[position].time.saturating_add(1));
            end.saturating_sub(events[known].time).max(0) / 1_000_000
        };
        match record.known {
            // `None` (no such read) compares less than every index.
            Some(known) if present.is_some() && absent < present => {
                let latency = since_known(record.last_absent, known);
                self.stable_latencies.push(latency);
                if latency > 0 {
                    self.stale.push(Stale {
                        element: element.clone(),
                        outcome: "stable",
                        stable_latency: latency,
                        lost_latency: None,
                        known: events[known].clone(),
                        last_absent: record
                            .last_absent
                            .map(|(_, position)| events[position].clone()),
                    });
                }
            }
            Some(known) if present < absent && known_index < absent => {
                self.lost.push(element.clone());
                self.lost_latencies.push(since_known(record.last_present, known));
            }
            Some(_) | None => self.never_read.push(element.clone()),
        }
    }

    fn results(self, options: Options) -> Results {
        let stable = self.stable_latencies.len();
        let valid = match (self.lost.len(), stable, self.stale.len()) {
            (1.., _, _) => Verdict::Invalid,
            (0, 0, _) => Verdict::Unknown,
            (0, 1.., 1..) if options.linearizable => Verdict::Invalid,
            (0, 1.., _) => Verdict::Valid,
        };
        let mut worst = self.stale.clone();
        worst.sort_by_key(|stale| stale.stable_latency);
        worst.reverse();
        worst.truncate(WORST_STALE);
        Results {
            valid,
            error: None,
            attempt_count: stable + self.lost.len() + self.never_read.len(),
            stable_count: stable,
            lost_count: self.lost.len(),
            lost: self.lost,
            never_read_count: self.never_read.len(),
            never_read: self.never_read,
            stale_count: self.stale.len(),
            stale: self.stale.into_iter().map(|stale| stale.element).collect(),
            worst_stale: worst,
            duplicated_count: 0,
            duplicated: BTreeMap::new(),
            stable_latencies: percentiles(self.stable_latencies),
            lost_latencies: percentiles(self.lost_latencies),
        }
    }
}

fn percentiles(mut latencies: Vec<i64>) -> BTreeMap<&'static str, i64> {
    latencies.sort_unstable();
    let Some(last) = latencies.len().checked_sub(1) else { return BTreeMap::new() };
    PERCENTILES
        .into_iter()
        .map(|(name, p)| (name, latencies[last.min((latencies.len() as f64 * p) as usize)]))
        .collect()
}
