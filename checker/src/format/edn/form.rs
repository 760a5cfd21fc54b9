//! The parser of one EDN form. It also reads what Clojure prints beyond EDN: symbolic numbers,
//! ratios, namespaced maps, metadata, vars, regular expressions, and tags such as `#object`.
//!
//! The crates `clojure-reader`, `edn-format` and `edn-rs` know neither `##Inf` nor the escape `\b`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead},
};

use super::token;
use crate::{
    format::{
        ReadError,
        limits::{self, COLLECTION_VALUES, MAX_DEPTH, MAX_VALUES},
        source::Source,
    },
    history::{Value, duplicate_key},
};

/// Parses the next form; `None` if it is discarded with `#_`.
pub(super) fn read(source: &mut Source<impl BufRead>) -> Result<Option<Value>, ReadError> {
    Parser { first_line: source.line, source, depth: 0, values: 0, objects: 0 }.maybe_form()
}

/// Consumes whitespace, commas and comments, and returns the next byte without consuming it.
pub(super) fn skip_blanks(source: &mut Source<impl BufRead>) -> io::Result<Option<u8>> {
    loop {
        match source.skip(is_blank)? {
            Some(b';') => source.skip(|byte| !matches!(byte, b'\n' | b'\r'))?,
            next => return Ok(next),
        };
    }
}

fn is_blank(byte: u8) -> bool {
    byte == b',' || byte.is_ascii_whitespace()
}

fn ends_token(byte: u8) -> bool {
    is_blank(byte)
        || matches!(byte, 0 | b'(' | b')' | b'[' | b']' | b'{' | b'}' | b'"' | b';' | b'\\')
}

struct Parser<'a, R> {
    source: &'a mut Source<R>,
    first_line: u64,
    /// The number of collections, tags and other prefixes around the current form.
    depth: usize,
    /// The number of values so far, as [`MAX_VALUES`] counts them.
    values: usize,
    /// The number of `#object` tags so far. Distinct objects can print alike, so an element or a
    /// key that contains one may be repeated.
    objects: usize,
}

impl<R: BufRead> Parser<'_, R> {
    /// Parses the next form that is not discarded.
    fn form(&mut self) -> Result<Value, ReadError> {
        loop {
            if let Some(value) = self.maybe_form()? {
                return Ok(value);
            }
        }
    }

    fn maybe_form(&mut self) -> Result<Option<Value>, ReadError> {
        let Some(first) = skip_blanks(self.source)? else { return Err(self.truncated()) };
        if matches!(first, b')' | b']' | b'}') {
            return Err(self.syntax_error(&format!("unexpected `{}`", char::from(first))));
        }
        self.byte()?;
        self.count(1)?;
        Ok(Some(match first {
            b'(' => self.nested(|parser| parser.vector(b')'))?,
            b'[' => self.nested(|parser| parser.vector(b']'))?,
            b'{' => self.nested(|parser| parser.map(None))?,
            b'#' => return self.nested(Self::after_hash),
            // A crash can leave a run of them in a file, in the place of several events.
            0 => return Err(self.syntax_error("unexpected character U+0000")),
            b'^' => self.nested(|parser| parser.form().and_then(|_metadata| parser.form()))?,
            b'"' => {
                let text = self.quoted()?;
                Value::Text(token::unescape(text).map_err(|why| self.syntax_error(&why))?)
            }
            b'\\' => {
                let first = self.byte()?;
                let name = self.token(vec![first])?;
                token::character(&name).map_err(|why| self.syntax_error(&why))?
            }
            _ => {
                let token = self.token(vec![first])?;
                token::atom(token).map_err(|why| self.syntax_error(&why))?
            }
        }))
    }

    /// Parses the rest of a form that begins with `#`.
    fn after_hash(&mut self) -> Result<Option<Value>, ReadError> {
        Ok(Some(match self.byte()? {
            b'_' => return self.form().map(|_discarded| None),
            b'{' => self.set()?,
            b'"' => Value::Symbol(format!("#\"{}\"", self.quoted()?)),
            b'\'' => Value::Symbol(self.token(b"#'".to_vec())?),
            b'#' => {
                let name = self.token(Vec::new())?;
                token::symbolic(&name).map_err(|why| self.syntax_error(&why))?
            }
            b':' => {
                let namespace = self.token(Vec::new())?;
                if skip_blanks(self.source)? != Some(b'{') {
                    return Err(self.syntax_error(&format!("no map follows `#:{namespace}`")));
                }
                self.byte()?;
                self.map(Some(&namespace))?
            }
            first if first.is_ascii_alphabetic() || first == b'=' || !first.is_ascii() => {
                let tag = self.token(vec![first])?;
                self.objects += usize::from(tag == "object");
                token::tagged(tag, self.form()?)
            }
            other => return Err(self.syntax_error(&format!("unknown `#{}`", other.escape_ascii()))),
        }))
    }

    fn nested<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> Result<T, ReadError>,
    ) -> Result<T, ReadError> {
        if self.depth == MAX_DEPTH {
            return Err(self.malformed(limits::too_deep()));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    fn count(&mut self, values: usize) -> Result<(), ReadError> {
        self.values += values;
        if self.values > MAX_VALUES {
            return Err(self.malformed(limits::too_many_values()));
        }
        Ok(())
    }

    fn vector(&mut self, closer: u8) -> Result<Value, ReadError> {
        let mut elements = Vec::new();
        while let Some(element) = self.maybe_element(closer)? {
            elements.push(element);
        }
        Ok(Value::Vector(elements))
    }

    fn set(&mut self) -> Result<Value, ReadError> {
        let mut elements = BTreeSet::new();
        while let (objects_before, Some(element)) = (self.objects, self.maybe_element(b'}')?) {
            if let Some(twice) = elements.replace(element)
                && self.objects == objects_before
            {
                return Err(self.syntax_error(&format!("a set has the element {twice:#} twice")));
            }
        }
        Ok(Value::Set(elements))
    }

    /// Parses a map. Its keys get the `namespace` unless they have one.
    fn map(&mut self, namespace: Option<&str>) -> Result<Value, ReadError> {
        let mut entries = BTreeMap::new();
        while let (objects_before, Some(mut key)) = (self.objects, self.maybe_element(b'}')?) {
            let has_object = self.objects > objects_before;
            if let Some(namespace) = namespace
                && let Value::Keyword(name) | Value::Symbol(name) = &mut key
                && !name.contains('/')
            {
                self.count(namespace.len() / size_of::<Value>())?;
                *name = format!("{namespace}/{name}");
            }
            let value = self.form()?;
            if entries.contains_key(&key) && !has_object {
                let name = key.name().map_or_else(|| format!("{key:#}"), str::to_owned);
                return Err(self.malformed(duplicate_key(&name)));
            }
            entries.insert(key, value);
        }
        Ok(Value::Map(entries))
    }

    /// Parses the next element of a collection; `None` after consuming its `closer`.
    fn maybe_element(&mut self, closer: u8) -> Result<Option<Value>, ReadError> {
        while skip_blanks(self.source)? != Some(closer) {
            if let Some(element) = self.maybe_form()? {
                return Ok(Some(element));
            }
        }
        self.byte()?;
        self.count(COLLECTION_VALUES - 1)?;
        Ok(None)
    }

    /// Returns the text up to the closing quote, with its escapes.
    fn quoted(&mut self) -> Result<String, ReadError> {
        let mut bytes = Vec::new();
        loop {
            match self.byte()? {
                b'"' => return self.text(bytes),
                b'\\' => bytes.extend([b'\\', self.byte()?]),
                byte => bytes.push(byte),
            }
        }
    }

    /// Completes the token that begins with `bytes`.
    fn token(&mut self, mut bytes: Vec<u8>) -> Result<String, ReadError> {
        while let Some(byte) = self.source.next_if(|byte| !ends_token(byte))? {
            bytes.push(byte);
        }
        // Inside another form, the token itself may have been cut short.
        if self.depth > 0 && self.source.peek()?.is_none() {
            return Err(self.truncated());
        }
        self.text(bytes)
    }

    fn byte(&mut self) -> Result<u8, ReadError> {
        self.source.next_if(|_| true)?.ok_or_else(|| self.truncated())
    }

    fn text(&mut self, bytes: Vec<u8>) -> Result<String, ReadError> {
        self.count(bytes.iter().filter(|byte| byte.is_ascii_control()).count())?;
        String::from_utf8(bytes).map_err(|_| self.malformed("not UTF-8".to_owned()))
    }

    fn truncated(&self) -> ReadError {
        ReadError::Truncated { line: self.first_line }
    }

    fn syntax_error(&self, why: &str) -> ReadError {
        self.malformed(format!("not EDN: {why}"))
    }

    fn malformed(&self, reason: String) -> ReadError {
        ReadError::Malformed { line: self.source.line, reason }
    }
}
