//! Operations on compare-and-set registers: the typed form of `f` and `value` in Jepsen's
//! `cas-register` workload with independent keys.

use crate::history::{Event, EventType, Process, Value};

/// The `error` of a `cas` that failed because the register did not hold `old`.
pub const CONDITION_FAILED: &str = "condition-failed";

/// An operation on one register. `None` is the value of a key that was never written.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Request {
    /// A read, with the value that it returned; `None` in its invocation.
    Read(Option<i64>),
    /// An unconditional write of this value.
    Write(i64),
    /// A compare-and-set.
    Cas {
        /// The value that the register must hold.
        old: Option<i64>,
        /// The value that replaces it.
        new: i64,
    },
}

impl Request {
    /// Reads the key and the request of a client's event.
    ///
    /// # Errors
    /// Fails if `f` is not a register operation or `value` has the wrong shape.
    pub fn from_event(event: &Event) -> Result<(&Value, Self), String> {
        let Event { f, value, .. } = event;
        let (shape, parse): (_, fn(&Value) -> Option<Self>) = match f.as_str() {
            "read" => ("[key, integer or null]", |value| content(value).map(Self::Read)),
            "write" => ("[key, integer]", |value| content(value)?.map(Self::Write)),
            "cas" => ("[key, [integer or null, integer]]", |value| {
                let (old, new) = pair(value)?;
                Some(Self::Cas { old: content(old)?, new: content(new)?? })
            }),
            _ => return Err(format!("f is {f}, not read, write or cas")),
        };
        let parsed = pair(value).and_then(|(key, argument)| Some((key, parse(argument)?)));
        parsed.ok_or_else(|| format!("the value of a {f} is {value}, not {shape}"))
    }

    /// Creates a client event for this request on `key`.
    pub fn to_event(self, event_type: EventType, process: u64, key: impl Into<Value>) -> Event {
        let content = |content: Option<i64>| content.map_or(Value::Nil, Value::Int);
        let argument = match self {
            Self::Read(value) => content(value),
            Self::Write(value) => Value::Int(value),
            Self::Cas { old, new } => Value::Vector(vec![content(old), Value::Int(new)]),
        };
        Event::new(event_type, Process::Client(process), self.f(), vec![key.into(), argument])
    }

    /// The operation's name in histories.
    pub fn f(self) -> &'static str {
        match self {
            Self::Read(_) => "read",
            Self::Write(_) => "write",
            Self::Cas { .. } => "cas",
        }
    }

    /// The value that the register holds if the request changes it; `None` for a read.
    pub fn written(self) -> Option<i64> {
        match self {
            Self::Read(_) => None,
            Self::Write(new) | Self::Cas { new, .. } => Some(new),
        }
    }
}

fn pair(value: &Value) -> Option<(&Value, &Value)> {
    let [first, second] = value.elements()?[..] else { return None };
    Some((first, second))
}

/// Reads the content of a register: an integer, or nil for a missing key.
fn content(value: &Value) -> Option<Option<i64>> {
    if let Value::Int(number) = value {
        return Some(Some(*number));
    }
    (*value == Value::Nil).then_some(None)
}
