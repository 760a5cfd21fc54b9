//! EDN histories. They are parsed with `clojure-reader` and written by hand, to keep Jepsen's key
//! order (`:index :time :type :process :f :value`, then the rest).

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "the reader's enums are not ours and may grow; what is not named is refused or kept \
              as text"
)]

use std::{
    fmt::{self, Write as _},
    io::{self, BufRead},
};

use clojure_reader::{
    edn::{self, Edn},
    error::Error,
};

use crate::{
    format::{draft::Draft, error::ReadError, key_field::KeyField, source::Source},
    history::{Event, Process, Value},
};

/// A streaming parser of an EDN history: a sequence of event maps, or of vectors or lists of them.
/// `clojure-reader` needs a form's whole text, so this finds the end of each event first.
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
            let next = self.source.skip(|byte| byte == b',' || byte.is_ascii_whitespace())?;
            self.closer = match (next, self.closer) {
                (None, None) => return Ok(None),
                (None, Some(_)) => return Err(ReadError::Truncated { line: self.source.line }),
                (Some(b';'), _) => {
                    self.source.skip(|byte| byte != b'\n')?;
                    continue;
                }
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
        let text = self.next_text()?.ok_or(ReadError::Truncated { line })?;
        let text = String::from_utf8(text).map_err(|_| malformed("not UTF-8".to_owned()))?;
        let form = match edn::read(&text) {
            Ok((form, _)) => form,
            Err(error) if error.line.is_none() => return Ok(None),
            // The file ends in a tag, such as that of a record.
            Err(_)
                if text.starts_with('#')
                    && !text.contains('{')
                    && self.source.peek()?.is_none() =>
            {
                return Err(ReadError::Truncated { line });
            }
            Err(error) => return Err(syntax_error(line, &error)),
        };
        self.position += 1;
        let event = to_event(&form, self.position - 1).map_err(malformed)?;
        self.key_field.admit(event).map(Some).map_err(malformed)
    }

    /// Consumes the text up to the end of the next collection, including any tag before it. Returns
    /// `None` if the file ends inside the collection.
    fn next_text(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut text = Vec::new();
        let mut depth = 0_usize;
        // The byte that ends the current string or comment.
        let mut until = None;
        let mut is_escaped = false;
        loop {
            let closer = self.closer.filter(|_| depth == 0 && until.is_none() && !is_escaped);
            let Some(byte) = self.source.next_if(|byte| Some(byte) != closer)? else {
                return Ok((depth == 0).then_some(text));
            };
            text.push(byte);
            match (byte, until) {
                _ if is_escaped => is_escaped = false,
                (b'\\', None | Some(b'"')) => is_escaped = true,
                (_, Some(end)) => until = until.filter(|_| byte != end),
                (b'"', None) => until = Some(b'"'),
                (b';', None) => until = Some(b'\n'),
                (b'{' | b'[' | b'(', None) => depth += 1,
                (b'}' | b']' | b')', None) if depth <= 1 => return Ok(Some(text)),
                (b'}' | b']' | b')', None) => depth -= 1,
                (_, None) => {}
            }
        }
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

fn syntax_error(line: u64, error: &Error) -> ReadError {
    let further = error.line.map_or(0, |line| line.saturating_sub(1) as u64);
    let column = error.column.map_or(String::new(), |column| format!(" at column {column}"));
    let reason = format!("not EDN: {:?}{column}", error.code);
    ReadError::Malformed { line: line + further, reason }
}

fn to_event(form: &Edn<'_>, position: u64) -> Result<Event, String> {
    let map = match form {
        Edn::Map(map) => map,
        // A Clojure record, such as `#jepsen.history.Op{…}`.
        Edn::Tagged(_, inner) => return to_event(inner, position),
        _ => return Err("not an event: every event is a map".to_owned()),
    };
    let mut event = Draft::new(position);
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
