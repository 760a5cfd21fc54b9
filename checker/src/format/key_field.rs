//! The field `key`, which no checker reads. A history that names its registers or sets there would
//! be judged as if it had only one, so it is malformed.

use crate::history::{Event, Process, Value};

/// The first value of the field in a history.
#[derive(Debug, Default)]
pub(super) struct KeyField(Option<Value>);

impl KeyField {
    /// Returns the next event of the history. Fails if it is a client's, and its field is not nil
    /// and differs from the first.
    pub(super) fn admit(&mut self, event: Event) -> Result<Event, String> {
        let Process::Client(_) = event.process else { return Ok(event) };
        let Some(key) = event.extra("key").filter(|key| **key != Value::Nil) else {
            return Ok(event);
        };
        let first = self.0.get_or_insert_with(|| key.clone());
        if first == key {
            return Ok(event);
        }
        Err(format!(
            "the field `key` is {key:#} here and {first:#} earlier, but no checker reads it; \
             remove it and write each `value` as [key, value], or for a set checker, give each key \
             its own file"
        ))
    }
}
