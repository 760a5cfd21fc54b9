//! EDN histories. They are written in Jepsen's key order (`:index :time :type :process :f :value`,
//! then the rest).

mod form;
mod token;

use std::{
    fmt::{self, Write as _},
    io::{self, BufRead},
};

use crate::{
    format::{draft::Draft, error::ReadError, key_field::KeyField, source::Source},
    history::{Event, Process, Value},
};

/// A streaming parser of an EDN history: a sequence of event maps, or of vectors or lists of them.
#[derive(Debug)]
pub(crate) struct Forms<R> {
    source: Source<R>,
    /// The bracket that closes the current vector or list of events, if there is one.
    closer: Option<u8>,
    /// The number of events so far.
    position: u64,
    key_field: KeyField,
}

impl<R: BufRead> Forms<R> {
    pub(crate) fn new(reader: R) -> Self {
        Self {
            source: Source::new(reader),
            closer: None,
            position: 0,
            key_field: KeyField::default(),
        }
    }

    /// Parses the next event; `None` at the end of the file.
    pub(crate) fn maybe_next(&mut self) -> Result<Option<Event>, ReadError> {
        loop {
            self.source.begin_event();
            let next = form::skip_blanks(&mut self.source)?;
            self.closer = match (next, self.closer) {
                (None, None) => return Ok(None),
                (None, Some(_)) => return Err(ReadError::Truncated { line: self.source.line }),
                (Some(b'['), None) => Some(b']'),
                (Some(b'('), None) => Some(b')'),
                (next, closer) if next == closer => None,
                (Some(_), _) => match self.maybe_event()? {
                    None => continue,
                    event => return Ok(event),
                },
            };
            self.source.next_if(|_| true)?;
        }
    }

    /// Parses the next form; `None` if it is discarded with `#_`.
    fn maybe_event(&mut self) -> Result<Option<Event>, ReadError> {
        let line = self.source.line;
        let malformed = |reason| ReadError::Malformed { line, reason };
        let Some(form) = form::read(&mut self.source)? else { return Ok(None) };
        let event = to_event(form, self.position).map_err(malformed)?;
        self.position += 1;
        self.key_field.admit(event).map(Some).map_err(malformed)
    }
}

/// Writes a history as EDN, one map per line, in Jepsen's key order.
///
/// # Errors
/// Returns any I/O error from `writer`.
pub fn write_edn<'a>(
    events: impl IntoIterator<Item = &'a Event>,
    writer: &mut impl io::Write,
) -> io::Result<()> {
    let mut line = String::new();
    for event in events {
        line.clear();
        write_event(&mut line, event).map_err(io::Error::other)?;
        writer.write_all(line.as_bytes())?;
    }
    Ok(())
}

fn write_event(out: &mut String, event: &Event) -> fmt::Result {
    write!(out, "{{:index {}, :time {}", event.index, event.time)?;
    write!(out, ", :type :{}, :process ", event.event_type)?;
    match &event.process {
        Process::Client(number) => write!(out, "{number}")?,
        Process::Named(name) => write!(out, "{}", Value::key(name.clone()))?,
    }
    out.write_str(", :f ")?;
    write!(out, "{}", Value::key(event.f.clone()))?;
    out.write_str(", :value ")?;
    write!(out, "{}", event.value)?;
    for (key, value) in event.trailing() {
        out.write_str(", ")?;
        write!(out, "{}", Value::key(key.to_owned()))?;
        out.write_str(" ")?;
        write!(out, "{value}")?;
    }
    out.write_str("}\n")
}

fn to_event(form: Value, position: u64) -> Result<Event, String> {
    // A Clojure record, such as `#jepsen.history.Op{…}`.
    if let Value::Tagged(_, inner) = form {
        return to_event(*inner, position);
    }
    let Value::Map(map) = form else { return Err("not an event: every event is a map".to_owned()) };

    let mut event = Draft::new(position);
    for (key, value) in map {
        let Some(name) = key.name() else {
            return Err(format!("the key {key:#} is neither a keyword nor a string"));
        };
        event.mark_seen(name)?;
        event.set(name, value)?;
    }
    event.into_event()
}
