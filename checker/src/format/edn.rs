//! EDN histories. They are parsed with `clojure-reader` and written by hand, to keep Jepsen's key
//! order (`:index :time :type :process :f :value`, then the rest).

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the reader's enums are not ours and may grow; what is not named is refused or kept \
              as text"
)]

use std::{
    fmt::{self, Write as _},
    io,
};

use clojure_reader::{
    edn::{self, Edn},
    error::{Code, Error},
};

use crate::{
    format::{draft::Draft, error::ReadError},
    history::{Event, Process, Value},
};

/// Parses an EDN history: a sequence of event maps, or of vectors or lists of them.
///
/// # Errors
/// Fails with the line number if the text is not EDN or a form is not a valid event.
pub(crate) fn read(text: &str) -> Result<Vec<Event>, ReadError> {
    let mut events = Vec::new();
    let mut rest = text;
    let mut line = 1;
    loop {
        let trimmed = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
        line += newlines(&rest[..rest.len() - trimmed.len()]);
        if trimmed.is_empty() {
            return Ok(events);
        }
        let (form, after) = match edn::read(trimmed) {
            Ok(read) => read,
            // Only comments or discarded forms were left.
            Err(error) if error.line.is_none() => return Ok(events),
            Err(error) => return Err(syntax_error(line, &error)),
        };
        let fail = |reason| ReadError::Malformed { line, reason };
        match &form {
            Edn::Vector(maps) | Edn::List(maps) => {
                for (number, map) in maps.iter().enumerate() {
                    let event = to_event(map, events.len()).map_err(|reason| {
                        fail(format!("element {number} of the vector that begins here: {reason}"))
                    })?;
                    events.push(event);
                }
            }
            map => events.push(to_event(map, events.len()).map_err(fail)?),
        }
        line += newlines(&trimmed[..trimmed.len() - after.len()]);
        rest = after;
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

fn newlines(text: &str) -> u64 {
    text.bytes().map(|byte| u64::from(byte == b'\n')).sum()
}

fn syntax_error(line: u64, error: &Error) -> ReadError {
    let further = error.line.map_or(0, |line| line.saturating_sub(1) as u64);
    let column = error.column.map_or(String::new(), |column| format!(" at column {column}"));
    let reason = match &error.code {
        Code::UnexpectedEOF => format!("the file ends in the middle of a form{column}"),
        code => format!("not EDN: {code:?}{column}"),
    };
    ReadError::Malformed { line: line + further, reason }
}

fn to_event(form: &Edn<'_>, position: usize) -> Result<Event, String> {
    let map = match form {
        Edn::Map(map) => map,
        // A Clojure record, such as `#jepsen.history.Op{…}`.
        Edn::Tagged(_, inner) => return to_event(inner, position),
        _ => return Err("not an event: every event is a map".to_owned()),
    };
    let mut event = Draft::new(position as u64);
    let mut event_value = Value::Nil;
    for (key, value) in map {
        let (Edn::Key(name) | Edn::Str(name) | Edn::Symbol(name)) = key else {
            return Err(format!("the key {key} is neither a keyword nor a string"));
        };
        event.mark_seen(name)?;
        match &**name {
            "value" => event_value = to_value(value),
            name => event.set(name, to_value(value))?,
        }
    }
    event.into_event(event_value)
}

fn to_value(form: &Edn<'_>) -> Value {
    match form {
        Edn::Nil => Value::Nil,
        Edn::Bool(truth) => Value::Bool(*truth),
        Edn::Int(number) => Value::Int(*number),
        Edn::Double(number) => Value::Float(number.into_inner().into()),
        Edn::Str(text) => Value::Text(text.to_string()),
        Edn::Char(c) => Value::Text(c.to_string()),
        Edn::Key(name) => Value::Keyword(name.to_string()),
        Edn::Symbol(name) => Value::Symbol(name.to_string()),
        Edn::Vector(elements) | Edn::List(elements) => {
            Value::Vector(elements.iter().map(to_value).collect())
        }
        Edn::Set(elements) => Value::Set(elements.iter().map(to_value).collect()),
        Edn::Map(entries) => Value::Map(
            entries.iter().map(|(key, value)| (to_value(key), to_value(value))).collect(),
        ),
        Edn::Tagged(tag, inner) => Value::Tagged(tag.to_string(), Box::new(to_value(inner))),
        // Rationals and any future variants are kept as text.
        other => Value::Symbol(other.to_string()),
    }
}
