//! The field `key`, which no checker reads. A history that names its registers or sets there would
//! be judged as if it had only one, so it is malformed.

use crate::history::{Event, Process, Value};

/// The first value of the field in a history.
#[derive(Debug, Default)]
pub(crate) struct KeyField(Option<Value>);

impl KeyField {
    /// Returns the field among an event's `extras`, unless it is nil or the event is no client's.
    pub(crate) fn of<'a>(process: &Process, extras: &'a [(String, Value)]) -> Option<&'a Value> {
        let (_, key) = extras.iter().find(|(name, _)| name == "key")?;
        (matches!(process, Process::Client(_)) && *key != Value::Nil).then_some(key)
    }

    /// Returns the next event of the history. Fails if [`Self::observe`] does.
    pub(crate) fn admit(&mut self, event: Event) -> Result<Event, String> {
        if let Some(key) = Self::of(&event.process, &event.extras) {
            self.observe(key)?;
        }
        Ok(event)
    }

    /// Takes the next value of the field. Fails if it differs from the first.
    pub(crate) fn observe(&mut self, key: &Value) -> Result<(), String> {
        let first = self.0.get_or_insert_with(|| key.clone());
        if first == key {
            return Ok(());
        }
        Err(format!(
            "the field `key` is {key:#} here and {first:#} earlier, but no checker reads it; \
             remove it and write each `value` as [key, value], or for a set checker, give each key \
             its own file"
        ))
    }
}
