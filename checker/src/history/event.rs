//! Events: the invocation or the completion of one operation.

use std::fmt;

use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::history::{cart::Shown, value::Value};

/// The optional field of a completion that names the node which served the operation.
const SERVED_BY: &str = "served-by";

/// One event, in Jepsen's terms an op. A completion repeats its invocation's process and `f`; a
/// process has at most one operation outstanding, and one that got `info` is never used again.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Event {
    /// The 0-based position in the history. Parsers fill it in if the file omits it.
    pub index: u64,
    /// Nanoseconds since the start of the test on a monotonic clock; -1 if not recorded.
    pub time: i64,
    /// The process that performs the operation.
    pub process: Process,
    /// Whether the operation begins, or how it ended.
    pub event_type: EventType,
    /// The operation's name, without EDN's colon: `add`, `read`, `start-partition`.
    pub f: String,
    /// The operation's argument or result; for carts see [`CartValue`](crate::cart::CartValue).
    pub value: Value,
    /// The error of a failed or indeterminate operation.
    pub error: Option<Value>,
    /// The node that the client contacted.
    pub node: Option<String>,
    /// Whether the operation used a strict quorum. Serialized only when true.
    pub strict: bool,
    /// Whether this is a final read (`final?`), made after the cluster has converged. Serialized
    /// only when true.
    pub final_read: bool,
    /// Whether the read returned only the contacted node's local replica (`local?`). Serialized
    /// only when true.
    pub local: bool,
    /// The digest of the local replica, which also covers hidden state such as cancellations.
    /// Without it, replicas are compared only by their visible items.
    pub digest: Option<String>,
    /// The client session that a cart operation is part of. Unlike a process, it goes on after an
    /// unknown outcome. Its operations on one cart must not overlap.
    pub session: Option<u64>,
    /// What a successful read of a cart showed its client. `value` has what the store returned.
    pub shown: Option<Box<Shown>>,
    /// An add_id that was at or above the reap floor when that read completed (`reap-floor`);
    /// `None` if nothing had been reaped.
    pub reap_floor: Option<String>,
    /// Unrecognized keys, preserved in order.
    pub extras: Vec<(String, Value)>,
}

/// The source of an event: a numbered client or a named process.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Process {
    /// A client: one logical thread, with at most one operation outstanding.
    Client(u64),
    /// A process that is not a client, such as Jepsen's `nemesis`.
    Named(String),
}

/// The type of an event: an invocation, or one of three outcomes.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum EventType {
    /// The operation began.
    Invoke,
    /// The operation succeeded.
    Ok,
    /// The operation failed and will never take effect.
    Fail,
    /// The outcome is unknown: the operation may have taken effect, or may do so later. All nemesis
    /// events have this type.
    Info,
}

impl Process {
    /// The process that injects faults.
    pub fn nemesis() -> Self {
        Self::Named("nemesis".to_owned())
    }

    /// The process that describes the test itself. Its events are not faults.
    pub fn harness() -> Self {
        Self::Named("harness".to_owned())
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(number) => write!(f, "{number}"),
            Self::Named(name) => f.write_str(name),
        }
    }
}

impl EventType {
    /// Returns the type's name in histories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }

    /// Parses a type name; `None` if it is unknown.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "invoke" => Some(Self::Invoke),
            "ok" => Some(Self::Ok),
            "fail" => Some(Self::Fail),
            "info" => Some(Self::Info),
            _ => None,
        }
    }
}

impl fmt::Display for EventType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Event {
    /// Creates an event with only the required fields, at index 0 and time -1.
    pub fn new(
        event_type: EventType,
        process: Process,
        f: impl Into<String>,
        value: impl Into<Value>,
    ) -> Self {
        Self {
            index: 0,
            time: -1,
            process,
            event_type,
            f: f.into(),
            value: value.into(),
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
        }
    }

    /// Creates a nemesis event, whose type is always `info`.
    pub fn nemesis(f: impl Into<String>, value: impl Into<Value>) -> Self {
        Self::new(EventType::Info, Process::nemesis(), f, value)
    }

    /// Sets the index and the time, in nanoseconds since the start of the test.
    #[must_use]
    pub fn at(mut self, index: u64, time: i64) -> Self {
        self.index = index;
        self.time = time;
        self
    }

    /// Sets the node that the client contacted.
    #[must_use]
    pub fn with_node(mut self, node: impl Into<String>) -> Self {
        self.node = Some(node.into());
        self
    }

    /// Sets the node that served the operation.
    #[must_use]
    pub fn with_served_by(mut self, node: impl Into<String>) -> Self {
        self.extras.push((SERVED_BY.to_owned(), Value::Text(node.into())));
        self
    }

    /// Sets whether the operation used a strict quorum.
    #[must_use]
    pub fn with_strict(mut self, strict: bool) -> Self {
        self.strict = strict;
        self
    }

    /// Sets the error.
    #[must_use]
    pub fn with_error(mut self, error: impl Into<Value>) -> Self {
        self.error = Some(error.into());
        self
    }

    /// Marks the event as a final read.
    #[must_use]
    pub fn with_final(mut self) -> Self {
        self.final_read = true;
        self
    }

    /// Marks the event as a final read of the contacted node's local replica.
    #[must_use]
    pub fn with_local_final(mut self) -> Self {
        self.final_read = true;
        self.local = true;
        self
    }

    /// Returns the node that served the operation, if the event says. It may differ from the one
    /// that the client contacted, and no verdict depends on it.
    pub fn served_by(&self) -> Option<&str> {
        self.extra(SERVED_BY)?.name()
    }

    /// Fails if the process has a name that would hide the event from the checkers.
    pub(crate) fn validate_process(&self) -> Result<(), String> {
        let Process::Named(name) = &self.process else { return Ok(()) };
        // The checkers skip named processes, so they would miss this client's operations.
        if self.event_type != EventType::Info && self.process != Process::nemesis() {
            let name = Value::from(name.as_str());
            return Err(format!("process is {name:#}, but a client's process must be a number"));
        }
        // The verdict would omit what the harness has recorded.
        if name != "harness" && name.eq_ignore_ascii_case("harness") {
            return Err(format!("the process {name:?} must be spelt \"harness\""));
        }
        Ok(())
    }

    /// Returns the value of a key in [`Event::extras`].
    pub(crate) fn extra(&self, key: &str) -> Option<&Value> {
        self.extras.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// Returns the fields that are written after `value`: recognized ones first, then the extras.
    pub(crate) fn trailing(&self) -> impl Iterator<Item = (&str, Value)> {
        let flag = |name, set: bool| set.then_some((name, Value::Bool(true)));
        let typed = [
            self.error.clone().map(|error| ("error", error)),
            self.node.clone().map(|node| ("node", Value::Text(node))),
            flag("strict", self.strict),
            flag("final?", self.final_read),
            flag("local?", self.local),
            self.digest.clone().map(|digest| ("digest", Value::Text(digest))),
            self.session.map(|session| ("session", Value::Int(session.cast_signed()))),
            self.shown.clone().map(|shown| ("shown", (*shown).into())),
            self.reap_floor.clone().map(|floor| ("reap-floor", Value::Text(floor))),
        ];
        let extras = self.extras.iter().map(|(name, value)| (name.as_str(), value.clone()));
        typed.into_iter().flatten().chain(extras)
    }
}

/// Serializes the event as a map in Jepsen's key order.
impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("index", &self.index)?;
        map.serialize_entry("time", &self.time)?;
        map.serialize_entry("type", self.event_type.name())?;
        match &self.process {
            Process::Client(number) => map.serialize_entry("process", number)?,
            Process::Named(name) => map.serialize_entry("process", name)?,
        }
        map.serialize_entry("f", &self.f)?;
        map.serialize_entry("value", &self.value)?;
        for (key, value) in self.trailing() {
            map.serialize_entry(key, &value)?;
        }
        map.end()
    }
}
