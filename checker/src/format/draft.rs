//! A partially parsed event. The JSON and EDN parsers fill it in key by key, and it validates each.

use super::{
    limits::{self, MAX_FIELDS},
    version,
};
use crate::history::{Event, EventType, Process, Value, cart::Shown, duplicate_key};

/// The fields of an event parsed so far.
#[derive(Debug)]
pub(super) struct Draft {
    /// The event, with placeholders for the required fields that have not been seen.
    event: Event,
    /// Whether `f` is the EDN text of a value that is not a name, as in a composed nemesis.
    is_f_edn: bool,
    /// A bitmap of the [`KEYS`] seen so far.
    seen_keys: u16,
    /// The number of all keys seen so far.
    field_count: usize,
}

/// The recognized keys. Others are kept as extras.
const KEYS: [&str; 15] = [
    "index",
    "time",
    "type",
    "process",
    "f",
    "value",
    "node",
    "strict",
    "error",
    "final?",
    "local?",
    "digest",
    "session",
    "shown",
    "reap-floor",
];

impl Draft {
    /// Creates an empty draft whose index defaults to `position`.
    pub(super) fn new(position: u64) -> Self {
        let event = Event::new(EventType::Info, Process::Client(0), "", Value::Nil);
        Self { event: event.at(position, -1), is_f_edn: false, seen_keys: 0, field_count: 0 }
    }

    /// Marks `key` as seen, before its value is parsed. Fails on a duplicate key, a misspelt one,
    /// or one too many.
    #[inline]
    pub(super) fn mark_seen(&mut self, key: &str) -> Result<(), String> {
        self.field_count += 1;
        if self.field_count > MAX_FIELDS {
            return Err(limits::too_many_fields());
        }
        let twice = match bit(key) {
            Some(bit) => {
                let before = self.seen_keys;
                self.seen_keys |= bit;
                self.seen_keys == before
            }
            None => {
                reject_misspelling(key)?;
                self.event.extra(key).is_some()
            }
        };
        if twice { Err(duplicate_key(key)) } else { Ok(()) }
    }

    /// Sets a field. Fails if a recognized key has an invalid value.
    pub(super) fn set(&mut self, key: &str, value: Value) -> Result<(), String> {
        let wrong = |what: &str, value: &Value| Err(format!("{key} is {value:#}, not {what}"));
        let event = &mut self.event;
        match (key, value) {
            ("value", value) => event.value = value,
            ("index" | "time" | "error", Value::Nil) => {}
            ("index", Value::Int(index)) if index >= 0 => event.index = index.unsigned_abs(),
            ("index", value) => return wrong("a whole number from 0", &value),
            ("time", Value::Int(time)) => event.time = time,
            ("time", value) => return wrong("a whole number of nanoseconds", &value),
            ("process", Value::Int(process)) if process >= 0 => {
                event.process = Process::Client(process.unsigned_abs());
            }
            ("process", value) => match value.name() {
                Some(name) => event.process = Process::Named(name.to_owned()),
                None => return wrong("a process's number or name", &value),
            },
            ("type", value) => match value.name().and_then(EventType::from_name) {
                Some(event_type) => event.event_type = event_type,
                None => return wrong("one of invoke, ok, fail, info", &value),
            },
            ("f", value) => {
                self.is_f_edn = value.name().is_none();
                event.f = into_name(value);
            }
            ("error", value) => event.error = Some(value),
            ("node" | "strict" | "final?" | "local?" | "digest", Value::Nil) => {}
            ("node", value) => event.node = Some(into_name(value)),
            ("strict", Value::Bool(strict)) => event.strict = strict,
            ("final?", Value::Bool(final_read)) => event.final_read = final_read,
            ("local?", Value::Bool(local)) => event.local = local,
            ("digest", value) => event.digest = Some(into_name(value)),
            ("session" | "shown" | "reap-floor", Value::Nil) => {}
            ("session", Value::Int(session)) if session >= 0 => {
                event.session = Some(session.unsigned_abs());
            }
            ("shown", value) => event.shown = Some(Box::new(Shown::new(&value)?)),
            ("reap-floor", Value::Text(floor)) => event.reap_floor = Some(floor),
            ("reap-floor", value) => return wrong("an add_id", &value),
            ("strict" | "final?" | "local?", value) => return wrong("true or false", &value),
            (version::FIELD, value) => {
                version::require_known(&value)?;
                event.extras.push((key.to_owned(), value));
            }
            (_, value) => event.extras.push((key.to_owned(), value)),
        }
        Ok(())
    }

    /// Returns the event. Fails if a field is missing, or is not allowed for the process.
    pub(super) fn into_event(self) -> Result<Event, String> {
        let Self { event, is_f_edn, seen_keys, .. } = self;
        let is_missing = |key: &str| bit(key).is_some_and(|bit| seen_keys & bit == 0);
        if let Some(key) = ["process", "type", "f"].into_iter().find(|key| is_missing(key)) {
            return Err(format!("the event has no {key}"));
        }
        event.validate_process()?;

        match event.process {
            Process::Client(_) if is_f_edn => {
                Err(format!("f is {}, not an operation's name", event.f))
            }
            // A missing value would count as nil, which a register can hold and a set can contain.
            Process::Client(_) if is_missing("value") && needs_value(&event) => {
                Err("the event has no field `value`".to_owned())
            }
            // Without its session, what a read was shown would seem to have no cause.
            Process::Client(_) if event.shown.is_some() && event.extra("session").is_some() => {
                Err("session is not a whole number from 0".to_owned())
            }
            Process::Client(_) | Process::Named(_) => Ok(event),
        }
    }
}

/// Returns the bit of a key in a bitmap of the [`KEYS`]; `None` if it is not among them.
#[inline]
fn bit(key: &str) -> Option<u16> {
    KEYS.iter().position(|known| *known == key).map(|place| 1 << place)
}

/// Fails if `key` is another spelling of a field that is read. Ignoring it could change a verdict.
fn reject_misspelling(key: &str) -> Result<(), String> {
    let name = if key.eq_ignore_ascii_case("strict?") { "strict" } else { key };
    let mut known = KEYS.iter().chain(&["key", version::FIELD]);
    match known.find(|known| **known != key && known.eq_ignore_ascii_case(name)) {
        Some(known) => Err(format!("the field `{key}` must be spelt `{known}`")),
        None => Ok(()),
    }
}

/// Returns whether an event has the argument of a write or the result of a read.
fn needs_value(event: &Event) -> bool {
    matches!(
        (event.event_type, event.f.as_str()),
        (EventType::Invoke, "add" | "write" | "cas") | (EventType::Ok, "read")
    )
}

/// Returns the text of a name, and the EDN of any other value.
fn into_name(value: Value) -> String {
    let (Value::Text(name) | Value::Keyword(name) | Value::Symbol(name)) = value else {
        return value.to_string();
    };
    name
}
