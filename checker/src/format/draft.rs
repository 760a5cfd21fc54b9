//! A partially parsed event. The JSON and EDN parsers fill it in key by key, and it validates each.

use std::borrow::Cow;

use super::{
    limits::{self, MAX_FIELDS},
    version,
};
use crate::history::{Event, EventType, Process, Value, cart::Shown, duplicate_key};

/// The fields of an event parsed so far, except its value. Strings are borrowed where possible.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    pub(crate) index: u64,
    pub(crate) time: i64,
    process: Option<Process>,
    pub(crate) event_type: Option<EventType>,
    pub(crate) f: Option<Cow<'a, str>>,
    /// Whether `f` is the EDN text of a value that is not a name, as in a composed nemesis.
    is_f_edn: bool,
    pub(crate) error: Option<Value>,
    pub(crate) node: Option<Cow<'a, str>>,
    pub(crate) strict: bool,
    pub(crate) final_read: bool,
    pub(crate) local: bool,
    pub(crate) digest: Option<Cow<'a, str>>,
    pub(crate) session: Option<u64>,
    pub(crate) shown: Option<Cow<'a, Shown>>,
    pub(crate) reap_floor: Option<Cow<'a, str>>,
    pub(crate) extras: Vec<(String, Value)>,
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

/// The bit of `value` in a bitmap of the [`KEYS`].
const VALUE_BIT: u16 = 1 << 5;

/// The required fields of an event, which determine the type of its value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Subject<'a> {
    pub(crate) process: &'a Process,
    pub(crate) event_type: EventType,
    pub(crate) f: &'a str,
}

impl<'a> Draft<'a> {
    /// Creates an empty draft whose index defaults to `position`.
    pub(crate) fn new(position: u64) -> Self {
        Self {
            index: position,
            time: -1,
            process: None,
            event_type: None,
            f: None,
            is_f_edn: false,
            error: None,
            node: None,
            strict: false,
            final_read: false,
            local: false,
            digest: None,
            session: None,
            shown: None,
            reap_floor: None,
            extras: Vec::new(),
            seen_keys: 0,
            field_count: 0,
        }
    }

    /// Marks `key` as seen, before its value is parsed. Fails on a duplicate key, a misspelt one,
    /// or one too many.
    #[inline]
    pub(crate) fn mark_seen(&mut self, key: &str) -> Result<(), String> {
        self.field_count += 1;
        if self.field_count > MAX_FIELDS {
            return Err(limits::too_many_fields());
        }
        let twice = match KEYS.iter().position(|known| *known == key) {
            Some(place) => {
                let before = self.seen_keys;
                self.seen_keys |= 1 << place;
                self.seen_keys == before
            }
            None => {
                reject_misspelling(key)?;
                self.extras.iter().any(|(extra, _)| extra == key)
            }
        };
        if twice { Err(duplicate_key(key)) } else { Ok(()) }
    }

    /// Sets a field. Fails if a recognized key has an invalid value.
    pub(crate) fn set(&mut self, key: &str, value: Value) -> Result<(), String> {
        let wrong = |what: &str, value: &Value| Err(format!("{key} is {value:#}, not {what}"));
        match (key, value) {
            ("index" | "time" | "error", Value::Nil) => {}
            ("index", Value::Int(index)) if index >= 0 => self.index = index.unsigned_abs(),
            ("index", value) => return wrong("a whole number from 0", &value),
            ("time", Value::Int(time)) => self.time = time,
            ("time", value) => return wrong("a whole number of nanoseconds", &value),
            ("process", Value::Int(process)) if process >= 0 => {
                self.process = Some(Process::Client(process.unsigned_abs()));
            }
            ("process", value) => match value.name() {
                Some(name) => self.process = Some(Process::Named(name.to_owned())),
                None => return wrong("a process's number or name", &value),
            },
            ("type", value) => match value.name().and_then(EventType::from_name) {
                Some(event_type) => self.event_type = Some(event_type),
                None => return wrong("one of invoke, ok, fail, info", &value),
            },
            ("f", value) => {
                self.is_f_edn = value.name().is_none();
                self.f = Some(as_name(&value));
            }
            ("error", value) => self.error = Some(value),
            ("node" | "strict" | "final?" | "local?" | "digest", Value::Nil) => {}
            ("node", value) => self.node = Some(as_name(&value)),
            ("strict", Value::Bool(strict)) => self.strict = strict,
            ("final?", Value::Bool(final_read)) => self.final_read = final_read,
            ("local?", Value::Bool(local)) => self.local = local,
            ("digest", Value::Text(digest)) => self.digest = Some(digest.into()),
            ("digest", value) => self.digest = Some(as_name(&value)),
            ("session" | "shown" | "reap-floor", Value::Nil) => {}
            ("session", Value::Int(session)) if session >= 0 => {
                self.session = Some(session.unsigned_abs());
            }
            ("shown", value) => self.shown = Some(Cow::Owned(Shown::new(&value)?)),
            ("reap-floor", Value::Text(floor)) => self.reap_floor = Some(floor.into()),
            ("reap-floor", value) => return wrong("an add_id", &value),
            ("strict" | "final?" | "local?", value) => return wrong("true or false", &value),
            (version::FIELD, value) => {
                version::require_known(&value)?;
                self.extras.push((key.to_owned(), value));
            }
            (_, value) => self.extras.push((key.to_owned(), value)),
        }
        Ok(())
    }

    /// Returns the required fields. Fails if one is missing, or is not allowed for the process.
    pub(crate) fn subject(&self) -> Result<Subject<'_>, String> {
        let missing = |key: &str| format!("the event has no {key}");
        let process = self.process.as_ref().ok_or_else(|| missing("process"))?;
        let event_type = self.event_type.ok_or_else(|| missing("type"))?;
        let f = self.f.as_deref().ok_or_else(|| missing("f"))?;

        match process {
            Process::Client(_) if self.is_f_edn => {
                Err(format!("f is {f}, not an operation's name"))
            }
            // A missing value would count as nil, which a register can hold and a set can contain.
            Process::Client(_) if self.seen_keys & VALUE_BIT == 0 && needs_value(event_type, f) => {
                Err(missing("field `value`"))
            }
            // Without its session, what a read was shown would seem to have no cause.
            Process::Client(_)
                if self.shown.is_some() && self.extras.iter().any(|(key, _)| key == "session") =>
            {
                Err("session is not a whole number from 0".to_owned())
            }
            // The checkers skip named processes, so they would miss this client's operations.
            Process::Named(name)
                if event_type != EventType::Info && *process != Process::nemesis() =>
            {
                let name = Value::from(name.as_str());
                Err(format!("process is {name:#}, but a client's process must be a number"))
            }
            // The verdict would omit what the harness has recorded.
            Process::Named(name) if name != "harness" && name.eq_ignore_ascii_case("harness") => {
                Err(format!("the process {name:?} must be spelt \"harness\""))
            }
            Process::Client(_) | Process::Named(_) => Ok(Subject { process, event_type, f }),
        }
    }

    /// Builds the event with `value`. Fails if [`Self::subject`] does.
    pub(crate) fn into_event(self, value: Value) -> Result<Event, String> {
        let Subject { process, event_type, f } = self.subject()?;
        Ok(Event {
            index: self.index,
            time: self.time,
            process: process.clone(),
            event_type,
            f: f.to_owned(),
            value,
            error: self.error,
            node: self.node.map(Cow::into_owned),
            strict: self.strict,
            final_read: self.final_read,
            local: self.local,
            digest: self.digest.map(Cow::into_owned),
            session: self.session,
            shown: self.shown.map(|shown| Box::new(shown.into_owned())),
            reap_floor: self.reap_floor.map(Cow::into_owned),
            extras: self.extras,
        })
    }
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
fn needs_value(event_type: EventType, f: &str) -> bool {
    matches!(
        (event_type, f),
        (EventType::Invoke, "add" | "write" | "cas") | (EventType::Ok, "read")
    )
}

/// Returns the text of a name, and the EDN of any other value.
fn as_name(value: &Value) -> Cow<'static, str> {
    value.name().map_or_else(|| value.to_string(), str::to_owned).into()
}

/// Borrows all fields of an event except its value, error and extras.
impl<'a> From<&'a Event> for Draft<'a> {
    fn from(event: &'a Event) -> Self {
        Self {
            time: event.time,
            process: Some(event.process.clone()),
            event_type: Some(event.event_type),
            f: Some(event.f.as_str().into()),
            error: event.error.clone(),
            node: event.node.as_deref().map(Cow::Borrowed),
            strict: event.strict,
            final_read: event.final_read,
            local: event.local,
            digest: event.digest.as_deref().map(Cow::Borrowed),
            session: event.session,
            shown: event.shown.as_deref().map(Cow::Borrowed),
            reap_floor: event.reap_floor.as_deref().map(Cow::Borrowed),
            seen_keys: VALUE_BIT,
            ..Self::new(event.index)
        }
    }
}
