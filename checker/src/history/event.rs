//! Events: the invocation or the completion of one operation.

use std::fmt;

use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::history::value::Value;

/// One event, in Jepsen's terms an op. A completion repeats its invocation's process and `f`; a
/// process has at most one operation outstanding, and one that got `info` is never used again.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Event {
    /// Position in the whole history, from 0. Readers count lines where it is missing.
    pub index: u64,
    /// Nanoseconds since the start of the test on a monotonic clock; -1 if nobody took it.
    pub time: i64,
    /// The process that acts.
    pub process: Process,
    /// Whether the operation begins, or how it ended.
    pub event_type: EventType,
    /// The operation's name, without EDN's colon: `add`, `read`, `start-partition`.
    pub f: String,
    /// The operation's argument or answer; for carts see [`CartValue`](crate::cart::CartValue).
    pub value: Value,
    /// The reason why it did not end well.
    pub error: Option<Value>,
    /// The node that was asked.
    pub node: Option<String>,
    /// Whether the operation was strict: only owners counted. Written only when true.
    pub strict: bool,
    /// Whether this is a read after quiet, that must show what was promised (`final?`). Written
    /// only when true.
    pub final_read: bool,
    /// Whether the read shows the asked node's own stored copy, not merged with others' (`local?`).
    /// Written only when true.
    pub local: bool,
    /// The hash of that own copy, also of what it does not show (cancellations): two copies are
    /// equal if their digests are. Without it what they show is compared.
    pub digest: Option<String>,
    /// Further keys, kept as they were, in order.
    pub extras: Vec<(String, Value)>,
}

/// The acting side of an event: a client's process, or something with a name.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Process {
    /// A client: one logical thread, with at most one operation outstanding.
    Client(u64),
    /// Anything else; Jepsen knows `nemesis`.
    Named(String),
}

/// Types of events: an operation's beginning, and its three outcomes.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum EventType {
    /// The operation began.
    Invoke,
    /// It happened.
    Ok,
    /// It did not happen and never will.
    Fail,
    /// Unknown: it may have happened or may happen later. The nemesis has only these.
    Info,
}

impl Process {
    /// The process that injects faults.
    pub fn nemesis() -> Self {
        Self::Named("nemesis".to_owned())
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
    /// The name in histories.
    pub fn name(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }

    /// The type of that name, if there is one.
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
    /// An event with nothing but what every event has, at index 0 and time -1.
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
            extras: Vec::new(),
        }
    }

    /// An event of the nemesis, whose type is always `info`.
    pub fn nemesis(f: impl Into<String>, value: impl Into<Value>) -> Self {
        Self::new(EventType::Info, Process::nemesis(), f, value)
    }

    /// The same at this index and time (nanoseconds since the start of the test).
    #[must_use]
    pub fn at(mut self, index: u64, time: i64) -> Self {
        self.index = index;
        self.time = time;
        self
    }

    /// The same with the node that was asked.
    #[must_use]
    pub fn with_node(mut self, node: impl Into<String>) -> Self {
        self.node = Some(node.into());
        self
    }

    /// The same, strict or sloppy.
    #[must_use]
    pub fn with_strict(mut self, strict: bool) -> Self {
        self.strict = strict;
        self
    }

    /// The same with a reason for not ending well.
    #[must_use]
    pub fn with_error(mut self, error: impl Into<Value>) -> Self {
        self.error = Some(error.into());
        self
    }

    /// The same as a read after quiet.
    #[must_use]
    pub fn with_final(mut self) -> Self {
        self.final_read = true;
        self
    }

    /// The same as a read after quiet of the asked owner's own copy.
    #[must_use]
    pub fn with_local_final(mut self) -> Self {
        self.final_read = true;
        self.local = true;
        self
    }

    /// The keys after `value`, as both formats write them: typed ones first, then the extras.
    pub(crate) fn trailing(&self) -> impl Iterator<Item = (&str, Value)> {
        let flag = |name, set: bool| set.then_some((name, Value::Bool(true)));
        let typed = [
            self.error.clone().map(|error| ("error", error)),
            self.node.clone().map(|node| ("node", Value::Text(node))),
            flag("strict", self.strict),
            flag("final?", self.final_read),
            flag("local?", self.local),
            self.digest.clone().map(|digest| ("digest", Value::Text(digest))),
        ];
        let extras = self.extras.iter().map(|(name, value)| (name.as_str(), value.clone()));
        typed.into_iter().flatten().chain(extras)
    }
}

/// One object with Jepsen's keys in its order.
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
