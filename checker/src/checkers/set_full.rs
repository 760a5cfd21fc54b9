//! Jepsen's `set-full` checker: it checks every read and keeps a timeline for each element.
//!
//! Definitions and result keys are Jepsen's, including its quirks: adding an element again resets
//! its timeline, an element that was never added is ignored, duplicates are not detected (see
//! [`crate::duplicates`]), and whether permanently diverged replicas are detected depends on which
//! is read last.
//!
//! Unlike Jepsen's, the verdict is unknown if an operation is not understood, or if staleness
//! matters and cannot be measured.
//!
//! Jepsen compares each read with every element. Here a missing element is set aside until a read
//! returns it again, so the check is linear in the size of the history.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, HashMap},
};

use serde::Serialize;

use crate::{
    checkers::{set_workload::SetWorkload, suffix_max::SuffixMax},
    format::at_event,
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
    /// Why the history cannot be judged. Jepsen has no such key.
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
    /// For each lost or stale element, the operations that prove that together with its additions,
    /// each by the index of one of its events.
    #[serde(skip)]
    pub witnesses: BTreeMap<Value, Vec<u64>>,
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
///
/// `events` streams the history. It is called a second time for the events of `worst_stale`.
pub fn check<I>(events: impl Fn() -> I, options: Options) -> Results
where
    I: IntoIterator<Item: Borrow<Event>>,
{
    let mut elements = Elements::default();
    let mut numbered = events().into_iter().enumerate();
    let observed =
        numbered.try_for_each(|(position, event)| elements.observe(event.borrow(), position));
    match observed.and_then(|()| elements.workload.finish()) {
        Ok(()) => elements.outcomes().results(events(), options),
        Err(error) => {
            Results { error: Some(error), ..Outcomes::default().results(events(), options) }
        }
    }
}

/// The place of an event. Jepsen orders events by their `index`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Place {
    index: u64,
    /// The 0-based position in the history.
    position: usize,
    time: i64,
}

/// The state of one element since it was last added.
#[derive(Clone, Copy, Debug, Default)]
struct Record {
    /// The first event that acknowledged or returned the element.
    known: Option<Place>,
    /// The invocations of the last read that returned the element, and of the last that did not.
    last_present: Option<Place>,
    last_absent: Option<Place>,
    /// The number of the read since which the element has been continuously missing.
    absent_since: Option<u32>,
    returned_in: u32,
}

impl Record {
    /// Returns the indexes of the events that decide the element's outcome.
    fn witnesses(&self) -> Vec<u64> {
        let places = [self.known, self.last_present, self.last_absent];
        places.into_iter().flatten().map(|place| place.index).collect()
    }
}

#[derive(Debug, Default)]
struct Elements {
    numbers: HashMap<Value, u32>,
    records: Vec<Record>,
    /// The elements that the last read returned, or that were added since.
    expected: Vec<u32>,
    reads: u32,
    invocations: SuffixMax<Place>,
    /// The invocation of each in-flight read, by process.
    reading: HashMap<u64, Place>,
    workload: SetWorkload,
    /// The index of the latest event of a client.
    last_index: Option<u64>,
}

impl Elements {
    fn observe(&mut self, event: &Event, position: usize) -> Result<(), String> {
        let Process::Client(process) = event.process else { return Ok(()) };
        self.workload.observe(event)?;
        if let Some(last) = self.last_index.replace(event.index).filter(|it| *it >= event.index) {
            let reason = format!("it follows event {last}, but indexes must increase");
            return Err(at_event(event.index, &reason));
        }

        let place = Place { index: event.index, position, time: event.time };
        match (event.f.as_str(), event.event_type) {
            ("add", EventType::Invoke) => self.add(&event.value),
            ("add", EventType::Ok) => self.acknowledge(&event.value, place),
            ("read", EventType::Invoke) => {
                self.reading.insert(process, place);
            }
            ("read", EventType::Ok) => {
                let began = self.reading.remove(&process).ok_or_else(|| {
                    format!("event {}: process {process} had not begun a read", event.index)
                })?;
                self.read(event, place, began)?;
            }
            (_, _) => {}
        }
        Ok(())
    }

    fn add(&mut self, element: &Value) {
        let next = self.records.len() as u32;
        let number = *self.numbers.entry(element.clone()).or_insert(next);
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

    fn acknowledge(&mut self, element: &Value, place: Place) {
        if let Some(number) = self.numbers.get(element) {
            self.records[*number as usize].known.get_or_insert(place);
        }
    }

    fn read(&mut self, event: &Event, place: Place, began: Place) -> Result<(), String> {
        let odd = || at_event(event.index, &format!("{:#} is not a collection", event.value));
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
            record.known.get_or_insert(place);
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

    fn outcomes(mut self) -> Outcomes {
        let mut outcomes = Outcomes::default();
        let mut elements: Vec<_> = self.numbers.into_iter().collect();
        elements.sort_unstable();
        for (element, number) in elements {
            let record = &mut self.records[number as usize];
            if let Some(since) = record.absent_since {
                record.last_absent = record.last_absent.max(self.invocations.since(since));
            }
            outcomes.push(element, record);
        }
        outcomes
    }
}

/// The elements grouped by outcome, each group sorted by element.
#[derive(Debug, Default)]
struct Outcomes {
    lost: Vec<Value>,
    never_read: Vec<Value>,
    /// The stale elements, each with its latency and its record.
    stale: Vec<(Value, i64, Record)>,
    witnesses: BTreeMap<Value, Vec<u64>>,
    stable_latencies: Vec<i64>,
    lost_latencies: Vec<i64>,
    /// Whether a read missed a known element, and one of the two events has no time.
    has_untimed_miss: bool,
}

impl Outcomes {
    fn push(&mut self, element: Value, record: &Record) {
        let present = record.last_present.map(|place| place.index);
        let absent = record.last_absent.map(|place| place.index);
        let since_known = |end: Option<Place>, known: Place| {
            let end = end.map_or(0, |end| end.time.saturating_add(1));
            end.saturating_sub(known.time).max(0) / 1_000_000
        };
        match record.known {
            // `None` (no such read) compares less than every index.
            Some(known) if present.is_some() && absent < present => {
                let latency = since_known(record.last_absent, known);
                self.stable_latencies.push(latency);
                self.has_untimed_miss |= record.last_absent.is_some_and(|missed| {
                    known.index < missed.index && known.time.min(missed.time) < 0
                });
                if latency > 0 {
                    self.witnesses.insert(element.clone(), record.witnesses());
                    self.stale.push((element, latency, *record));
                }
            }
            Some(known) if present < absent && Some(known.index) < absent => {
                self.witnesses.insert(element.clone(), record.witnesses());
                self.lost.push(element);
                self.lost_latencies.push(since_known(record.last_present, known));
            }
            Some(_) | None => self.never_read.push(element),
        }
    }

    /// Describes the worst stale elements, with their events from the history.
    fn worst_stale(&self, events: impl IntoIterator<Item = impl Borrow<Event>>) -> Vec<Stale> {
        let mut worst: Vec<_> = self.stale.iter().collect();
        worst.sort_by_key(|(_, latency, _)| *latency);
        worst.reverse();
        worst.truncate(WORST_STALE);
        let places = worst.iter().flat_map(|(.., record)| [record.known, record.last_absent]);
        let positions: Vec<_> = places.flatten().map(|place| place.position).collect();
        let wanted =
            events.into_iter().enumerate().take(positions.iter().max().map_or(0, |last| last + 1));
        let found: BTreeMap<_, _> = wanted.filter(|(at, _)| positions.contains(at)).collect();
        let event = |place: Option<Place>| Some(found.get(&place?.position)?.borrow().clone());
        let describe = |(element, latency, record): &(Value, i64, Record)| {
            Some(Stale {
                element: element.clone(),
                outcome: "stable",
                stable_latency: *latency,
                lost_latency: None,
                known: event(record.known)?,
                last_absent: event(record.last_absent),
            })
        };
        worst.into_iter().filter_map(describe).collect()
    }

    fn results(
        self,
        events: impl IntoIterator<Item = impl Borrow<Event>>,
        options: Options,
    ) -> Results {
        let stable = self.stable_latencies.len();
        let mut valid = match (self.lost.len(), stable, self.stale.len()) {
            (1.., _, _) => Verdict::Invalid,
            (0, 0, _) => Verdict::Unknown,
            (0, 1.., 1..) if options.linearizable => Verdict::Invalid,
            (0, 1.., _) => Verdict::Valid,
        };
        let mut error = None;
        if valid == Verdict::Valid && options.linearizable && self.has_untimed_miss {
            valid = Verdict::Unknown;
            error = Some("a read missed an element, but staleness needs the events' `time`".into());
        }

        let worst_stale = self.worst_stale(events);
        Results {
            valid,
            error,
            attempt_count: stable + self.lost.len() + self.never_read.len(),
            stable_count: stable,
            lost_count: self.lost.len(),
            lost: self.lost,
            never_read_count: self.never_read.len(),
            never_read: self.never_read,
            stale_count: self.stale.len(),
            witnesses: self.witnesses,
            stale: self.stale.into_iter().map(|(element, ..)| element).collect(),
            worst_stale,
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
