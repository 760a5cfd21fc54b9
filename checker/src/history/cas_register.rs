//! Operations on compare-and-set registers: the typed form of `f` and `value` in Jepsen's
//! `cas-register` workload, on a single register or on independent keys.

use crate::history::{Event, EventType, Process, Value};

/// The `error` of a `cas` that failed because the register did not hold `old`.
pub const CONDITION_FAILED: &str = "condition-failed";

/// An operation on one register that holds a `V`: by default an integer, or `None` if the key is
/// missing.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Request<V = Option<i64>> {
    /// A read, with the value that it returned. The value in its invocation is ignored.
    Read(V),
    /// An unconditional write of this value.
    Write(V),
    /// A compare-and-set.
    Cas {
        /// The value that the register must hold.
        old: V,
        /// The value that replaces it.
        new: V,
    },
}

impl Request<Value> {
    /// Reads the key and the request of a client's event. The key is nil if the event has none.
    /// Registers hold only scalars, so the shape of `value` shows whether it has a key.
    ///
    /// # Errors
    /// Fails if `f` is not a register operation or `value` has the wrong shape.
    pub fn from_event(event: &Event) -> Result<(&Value, Self), String> {
        let Event { f, value, .. } = event;
        let (shape, parse): (_, fn(&Value) -> Option<Self>) = match f.as_str() {
            "read" => ("scalar", |value| scalar(value).map(Self::Read)),
            "write" => ("scalar", |value| scalar(value).map(Self::Write)),
            "cas" => ("[scalar, scalar]", |value| {
                let (old, new) = pair(value)?;
                Some(Self::Cas { old: scalar(old)?, new: scalar(new)? })
            }),
            _ => return Err(format!("f is {f}, not read, write or cas")),
        };
        if let Some(request) = parse(value) {
            return Ok((&Value::Nil, request));
        }
        let parsed = pair(value).and_then(|(key, argument)| Some((key, parse(argument)?)));
        parsed.ok_or_else(|| {
            format!("the value of a {f} is {value:#}, not {shape} or [key, {shape}]")
        })
    }
}

impl Request {
    /// Creates a client event for this request on `key`.
    pub fn to_event(self, event_type: EventType, process: u64, key: impl Into<Value>) -> Event {
        let argument = match self.map(|value| value.map_or(Value::Nil, Value::Int)) {
            Request::Read(value) | Request::Write(value) => value,
            Request::Cas { old, new } => Value::Vector(vec![old, new]),
        };
        Event::new(event_type, Process::Client(process), self.f(), vec![key.into(), argument])
    }
}

impl<V> Request<V> {
    /// The operation's name in histories.
    pub fn f(&self) -> &'static str {
        match self {
            Self::Read(_) => "read",
            Self::Write(_) => "write",
            Self::Cas { .. } => "cas",
        }
    }

    /// The value that the register holds if the request changes it; `None` for a read.
    pub fn written(&self) -> Option<&V> {
        match self {
            Self::Read(_) => None,
            Self::Write(new) | Self::Cas { new, .. } => Some(new),
        }
    }

    /// The value that the register must hold for the request to succeed; `None` for a write.
    pub(crate) fn expected(&self) -> Option<&V> {
        match self {
            Self::Read(old) | Self::Cas { old, .. } => Some(old),
            Self::Write(_) => None,
        }
    }

    /// Returns the same request with each value converted.
    fn map<W>(&self, convert: impl Fn(&V) -> W) -> Request<W> {
        match self {
            Self::Read(value) => Request::Read(convert(value)),
            Self::Write(value) => Request::Write(convert(value)),
            Self::Cas { old, new } => Request::Cas { old: convert(old), new: convert(new) },
        }
    }
}

fn pair(value: &Value) -> Option<(&Value, &Value)> {
    // The usual case needs no list of the elements.
    if let Value::Vector(elements) = value {
        let [first, second] = elements.as_slice() else { return None };
        return Some((first, second));
    }
    let [first, second] = value.elements()?[..] else { return None };
    Some((first, second))
}

fn scalar(value: &Value) -> Option<Value> {
    value.is_scalar().then(|| value.clone())
}
