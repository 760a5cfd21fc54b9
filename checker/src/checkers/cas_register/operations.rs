//! Operations: invocations paired with their completions, and grouped by key.

use std::{
    borrow::Borrow,
    collections::BTreeMap,
    fmt,
    mem::{Discriminant, discriminant},
};

use serde::{Serialize, Serializer};

use super::{CONDITION_FAILED, Request};
use crate::{
    format::{ReadError, at_event},
    history::{Event, EventType, Process, Value},
};

/// The error if the second pass does not find what the first has counted.
const CHANGED: &str = "the file changed while it was being checked";

/// The sizes of a history, up to its first read error.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) events: usize,
    /// The number of operations on each key.
    pub(super) by_key: BTreeMap<Value, usize>,
    pub(super) error: Option<ReadError>,
}

impl Counts {
    /// Counts the events and invocations. It skips malformed ones, which [`Pairing`] reports.
    /// Returns `None` at once if the first operation has no key.
    pub(super) fn of(
        events: impl Iterator<Item = Result<impl Borrow<Event>, ReadError>>,
    ) -> Option<Self> {
        let mut counts = Self::default();
        for event in events.map_while(|event| event.map_err(|why| counts.error = Some(why)).ok()) {
            let event: &Event = event.borrow();
            counts.events += 1;
            if let (Process::Client(_), EventType::Invoke) = (&event.process, event.event_type)
                && let Ok((key, _)) = Request::from_event(event)
            {
                if *key == Value::Nil && counts.by_key.is_empty() {
                    return None;
                }
                *counts.by_key.entry(key.clone()).or_default() += 1;
            }
        }
        Some(counts)
    }

    /// Fails if a key occurs both as a number and as a string, which would be two registers.
    pub(super) fn check_keys(&self) -> Result<(), String> {
        for key in self.by_key.keys().filter(|key| matches!(key, Value::Int(_))) {
            let text = Value::Text(key.to_string());
            if self.by_key.contains_key(&text) {
                return Err(format!("the keys {key:#} and {text:#} differ only in their type"));
            }
        }
        Ok(())
    }
}

/// The types of a history's values. A client that writes `1` and reads `"1"` shows no anomaly.
#[derive(Debug, Default)]
pub(super) struct Types {
    written: Vec<Discriminant<Value>>,
    /// The first value of each type that a read returned.
    read: Vec<Value>,
    /// Whether a `cas` has succeeded, which shows that the store compares values as they were sent.
    has_swapped: bool,
}

impl Types {
    /// Takes the next operation.
    pub(super) fn observe(&mut self, operation: &Operation) {
        if let Some(kind) = operation.request.written().map(discriminant)
            && !self.written.contains(&kind)
        {
            self.written.push(kind);
        }
        self.has_swapped |=
            operation.outcome == Outcome::Ok && matches!(operation.request, Request::Cas { .. });
        if let (Request::Read(value), Outcome::Ok) = (&operation.request, operation.outcome)
            && self.read.iter().all(|known| discriminant(known) != discriminant(value))
        {
            self.read.push(value.clone());
        }
    }

    /// Fails if a read returned a type that neither a write nor `initial` has, unless some
    /// operation has observed a written type.
    pub(super) fn check(&self, initial: &Value) -> Result<(), String> {
        if self.has_swapped || self.read.iter().any(|it| self.written.contains(&discriminant(it))) {
            return Ok(());
        }
        let is_foreign = |value: &&Value| {
            let kind = discriminant(*value);
            **value != Value::Nil && kind != discriminant(initial) && !self.written.contains(&kind)
        };
        match self.read.iter().find(is_foreign) {
            Some(value) if !self.written.is_empty() => Err(format!(
                "a read returned {value:#}, but no written value has that type; record values \
                 alike in both, or give the initial value with --initial"
            )),
            Some(_) | None => Ok(()),
        }
    }
}

/// One operation of a client on a register.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Operation {
    /// The client's process.
    pub process: u64,
    /// The request, with the result of a successful read. It is serialized as text: `cas 1→2`.
    #[serde(serialize_with = "as_text")]
    pub request: Request<Value>,
    /// How the operation ended.
    pub outcome: Outcome,
    /// The node that served the operation, or else the last one that the client contacted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// When the operation was invoked.
    pub invoked: Moment,
    /// When it completed; `None` if the outcome is unknown, because it may still take effect.
    pub completed: Option<Moment>,
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The operation took effect.
    Ok,
    /// A `cas` observed a value other than `old`.
    ConditionFailed,
    /// The operation had no effect and observed nothing.
    Fail,
    /// The outcome is unknown: the operation completed with `info`, or never completed.
    Info,
}

/// The position and time of an event in the history.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Moment {
    /// The 0-based position in the history.
    pub position: usize,
    /// The timestamp; negative if the history has none.
    pub time_ns: i64,
}

/// Pairs invocations with completions, and groups the operations by key.
#[derive(Debug)]
pub(super) struct Pairing {
    /// The number of each key's operations that have yet to complete; `None` without keys.
    remaining: Option<BTreeMap<Value, usize>>,
    /// The operations on the unfinished keys, in the order of their invocations.
    keys: BTreeMap<Value, Vec<Operation>>,
    /// The key and the index of each process's open operation.
    open: BTreeMap<u64, (Value, usize)>,
}

impl Pairing {
    /// Expects as many operations on each key as `counts` says, or a history without keys.
    pub(super) fn new(counts: Option<BTreeMap<Value, usize>>) -> Self {
        Self { remaining: counts, keys: BTreeMap::new(), open: BTreeMap::new() }
    }

    /// Takes the next event. If that completes the last operation on a key, returns the key and its
    /// operations. Fails if the event is malformed.
    pub(super) fn observe(
        &mut self,
        position: usize,
        event: &Event,
    ) -> Result<Option<(Value, Vec<Operation>)>, String> {
        let Process::Client(process) = event.process else { return Ok(None) };
        let malformed = |why: String| at_event(event.index, &why);
        let moment = Moment { position, time_ns: event.time };
        if event.event_type == EventType::Invoke {
            self.invoke(process, event, moment).map_err(malformed)?;
            return Ok(None);
        }

        let Some((key, index)) = self.open.remove(&process) else {
            return Err(malformed(format!("process {process} has no open operation")));
        };
        let operations = self.keys.get_mut(&key).ok_or(CHANGED)?;
        let operation = operations.get_mut(index).ok_or(CHANGED)?;
        operation.complete(&key, event, moment).map_err(malformed)?;
        Ok(if self.count_down(&key)? { self.keys.remove_entry(&key) } else { None })
    }

    /// Returns the unfinished keys. Operations that never completed may still have taken effect.
    pub(super) fn take_rest(&mut self) -> Result<BTreeMap<Value, Vec<Operation>>, String> {
        for (key, _) in std::mem::take(&mut self.open).into_values() {
            self.count_down(&key)?;
        }
        if self.remaining.as_ref().is_some_and(|remaining| !remaining.is_empty()) {
            return Err(CHANGED.to_owned());
        }
        Ok(std::mem::take(&mut self.keys))
    }

    fn invoke(&mut self, process: u64, event: &Event, moment: Moment) -> Result<(), String> {
        let (key, request) = Request::from_event(event)?;
        let has_key = *key != Value::Nil;
        if has_key != self.remaining.is_some() {
            let has = if has_key { "has a key" } else { "has no key" };
            return Err(format!("the value {:#} {has}, unlike the earlier ones", event.value));
        }

        let operations = self.keys.entry(key.clone()).or_default();
        if self.open.insert(process, (key.clone(), operations.len())).is_some() {
            return Err(format!("process {process} already has an open operation"));
        }
        operations.push(Operation {
            process,
            request,
            outcome: Outcome::Info,
            node: event.node.clone(),
            invoked: moment,
            completed: None,
        });
        Ok(())
    }

    /// Counts the end of an operation on `key`. Returns whether it was the last.
    fn count_down(&mut self, key: &Value) -> Result<bool, String> {
        let Some(remaining) = &mut self.remaining else { return Ok(false) };
        let count = remaining.get_mut(key).ok_or(CHANGED)?;
        *count -= 1;
        Ok(*count == 0 && remaining.remove(key).is_some())
    }
}

impl Operation {
    /// Records the completion. Only the value of an `ok` is read: Jepsen's clients may leave it out
    /// of the others.
    fn complete(&mut self, key: &Value, event: &Event, moment: Moment) -> Result<(), String> {
        let mut is_same = event.f == self.request.f();
        if event.event_type == EventType::Ok {
            let (completed_key, request) = Request::from_event(event)?;
            is_same &= completed_key == key;
            is_same &= request == self.request || matches!(request, Request::Read(_));
            self.request = request;
        }
        if !is_same {
            return Err(format!("it differs from the invocation of process {}", self.process));
        }
        let is_condition = matches!(self.request, Request::Cas { .. })
            && event.error.as_ref().and_then(Value::name).is_some_and(is_condition_failed);
        self.outcome = match event.event_type {
            EventType::Ok => Outcome::Ok,
            EventType::Fail if is_condition => Outcome::ConditionFailed,
            EventType::Fail => Outcome::Fail,
            EventType::Invoke | EventType::Info => Outcome::Info,
        };
        self.completed = (self.outcome != Outcome::Info).then_some(moment);
        let node = event.served_by().or(event.node.as_deref());
        self.node = node.map(str::to_owned).or(self.node.take());
        Ok(())
    }

    /// Returns whether every linearization must contain this operation.
    pub(super) fn is_definite(&self) -> bool {
        matches!(self.outcome, Outcome::Ok | Outcome::ConditionFailed)
    }

    /// Returns the value that this operation wrote or may have written.
    pub fn written(&self) -> Option<&Value> {
        self.request.written().filter(|_| matches!(self.outcome, Outcome::Ok | Outcome::Info))
    }

    /// Returns whether this operation completed before `other` was invoked.
    pub fn precedes(&self, other: &Self) -> bool {
        self.completed.is_some_and(|completed| completed < other.invoked)
    }
}

/// Returns whether an error is [`CONDITION_FAILED`], in any case and with any separator.
fn is_condition_failed(error: &str) -> bool {
    let letters = |name: &str| name.replace(['-', '_', ' '], "").to_ascii_lowercase();
    error == CONDITION_FAILED || letters(error) == letters(CONDITION_FAILED)
}

/// Describes the request: `read 1`, `write 2`, `cas nil→3`.
impl fmt::Display for Request<Value> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(value) => write!(f, "read {value}"),
            Self::Write(value) => write!(f, "write {value}"),
            Self::Cas { old, new } => write!(f, "cas {old}→{new}"),
        }
    }
}

fn as_text<S: Serializer>(request: &Request<Value>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(request)
}
